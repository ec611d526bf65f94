//! Finds the members that a joining node contacts. A token lists the founders, which may have been replaced.

use crate::commands::invitation::token::InvitationToken;
use crate::commands::members::member_addresses;
use quorate_admin::admin_client::request_from_any_node;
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
                let listed = token.member_addresses();
                return Ok(member_addresses(&metadata, &listed).map(|(node, it)| (node.0, it)).collect());
            }
        }
    }
    Ok(token.members.clone())
}
