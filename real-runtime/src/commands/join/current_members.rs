//! Finds the members that a joining node contacts. A token lists the founders, which may have been replaced.

use crate::commands::invitation::token::InvitationToken;
use crate::commands::members::request_from_any_node;
use broker_core::membership::{ClusterMetadata, MemberState};
use quorate_common::address::Address;
use quorate_common::config::Config;
use quorate_common::error::Failure;
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse};
use quorate_node::peer::handshake::{Identity, OPERATOR};
use quorate_node::transport::tls::TlsKeys;
use quorate_node::transport::{Net as _, SecureNet, TokioNet};

/// Fetches the current members from the first of the `contacts` that responds. If none does, returns the
/// members in the token, so that the next request reports why they are unreachable.
pub(super) async fn fetch(
    token: &InvitationToken,
    contacts: &[Address],
    config: &Config,
) -> Result<Vec<(u32, Address)>, Failure> {
    let cluster = config.cluster.as_ref().expect("a joining node has a cluster");
    let net = SecureNet::new(TokioNet, TlsKeys::load(config)?);
    let identity = Identity {
        cluster: cluster.handshake_name(),
        node: OPERATOR,
        boot_epoch: 0,
        secret: cluster.secret()?,
    };
    for address in contacts {
        for resolved in net.look_up(address).await.into_iter().flatten() {
            let response =
                request_from_any_node(&net, &identity, address, resolved, &AdminRequest::Members).await;
            if let Ok(AdminResponse::Members(metadata)) = response {
                return Ok(staying(&metadata, &token.members));
            }
        }
    }
    Ok(token.members.clone())
}

/// The members that are not leaving, with their addresses. An address in `listed` overrides the one in
/// `metadata`, as an address in the configuration file does.
fn staying(metadata: &ClusterMetadata, listed: &[(u32, Address)]) -> Vec<(u32, Address)> {
    let members = metadata.members().iter().filter(|(_, member)| member.standing != MemberState::Leaving);
    members
        .filter_map(|(node, member)| {
            let listed = listed.iter().find(|(other, _)| *other == node.0).cloned();
            listed.or_else(|| Some((node.0, member.address.parse().ok()?)))
        })
        .collect()
}
