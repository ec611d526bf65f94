//! Discovers existing members for a joining node, by DNS or multicast DNS.
//!
//! Discovered addresses are only candidates. A responder must prove that it knows the cluster
//! secret, and then supplies the member list. The node connects to those members, and is admitted
//! once an operator has added it to the cluster.

mod listeners;
mod mdns;

pub use listeners::announce_listener;
pub use mdns::MdnsAnnouncement;

use crate::admin_client::{AdminError, request_from_any_node};
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::membership::ClusterMetadata;
use mdns::MdnsBrowser;
use quorate_common::address::Address;
use quorate_common::config::{ClusterOptions, DiscoveryMethod};
use quorate_common::secret::Secret;
use quorate_node::node::SharedNode;
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse};
use quorate_node::peer::handshake::{Identity, OPERATOR};
use quorate_node::transport::Net;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::sleep;

/// Retry interval while no member has responded.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Refresh interval while the node waits to be added, since member addresses may change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The reason why an attempt found no member.
#[derive(Debug, thiserror::Error)]
enum DiscoveryError {
    #[error("the DNS lookup failed: {0}")]
    Resolve(std::io::Error),
    #[error("no address was discovered")]
    NoCandidates,
    #[error("{0}: the response contains no member list")]
    NoDirectory(SocketAddr),
    #[error("{0}: {1}")]
    Request(SocketAddr, AdminError),
}

/// Periodically passes the members' addresses to `node`, until it has been added to the cluster.
pub async fn discover<N: Net>(net: N, cluster: ClusterOptions, secret: Secret, node: SharedNode<N::Stream>) {
    let identity = Identity { cluster: cluster.handshake_name(), node: OPERATOR, boot_epoch: 0, secret };
    let mut browser = match &cluster.discover {
        DiscoveryMethod::Listed => return,
        DiscoveryMethod::Dns(_) => None,
        DiscoveryMethod::Multicast => match MdnsBrowser::start(&cluster) {
            Ok(browser) => Some(browser),
            Err(error) => {
                tracing::error!(name: "cannot_discover", target: "peers", %error, "cannot start mDNS discovery; list some members in `cluster.members`");
                return;
            }
        },
    };
    if browser.is_some() {
        // Give the members time to answer the mDNS query.
        sleep(RETRY_INTERVAL).await;
    }
    // The previous outcome of discovery. An outcome is logged only if it differs from the previous
    // one.
    let mut was_found = None;
    while !node.borrow().knows_members() {
        let found = match (&cluster.discover, &mut browser) {
            (DiscoveryMethod::Dns(name), _) => resolve(&net, name).await,
            (_, Some(browser)) => Ok(browser.found()),
            _ => return,
        };
        let fetched = match found {
            Ok(found) => fetch_directory(&net, &identity, found).await,
            Err(error) => Err(error),
        };
        match fetched {
            Ok(metadata) => {
                if was_found.replace(true) != Some(true) {
                    let members = metadata.members().len();
                    tracing::info!(
                        name: "cluster_found", target: "peers",
                        members,
                        "found the cluster; waiting to be added with `quorate members join`"
                    );
                }
                node.borrow_mut().dial_discovered(addresses(&metadata));
                sleep(REFRESH_INTERVAL).await;
            }
            Err(error) => {
                if was_found.replace(false) != Some(false) {
                    let by = cluster.discover.to_string();
                    tracing::warn!(name: "cluster_not_found", target: "peers", by, "discovery found no reachable member: {error}; retrying");
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// A candidate member: its address, possibly with a host name, and a socket address that it
/// resolves to.
type CandidateMember = (Address, SocketAddr);

async fn resolve<N: Net>(net: &N, name: &Address) -> Result<Vec<CandidateMember>, DiscoveryError> {
    let resolved = net.look_up(name).await.map_err(DiscoveryError::Resolve)?;
    Ok(resolved.into_iter().map(|socket_addr| (name.clone(), socket_addr)).collect())
}

/// Returns the cluster metadata from the first candidate that responds and is a member. The
/// candidates may include this node.
async fn fetch_directory<N: Net>(
    net: &N,
    identity: &Identity,
    candidates: Vec<CandidateMember>,
) -> Result<ClusterMetadata, DiscoveryError> {
    let mut last_error = DiscoveryError::NoCandidates;
    for (address, socket_addr) in candidates {
        match request_from_any_node(net, identity, &address, socket_addr, &AdminRequest::Members).await {
            Ok(AdminResponse::Members(metadata)) => return Ok(*metadata),
            Ok(_) => last_error = DiscoveryError::NoDirectory(socket_addr),
            Err(error) => last_error = DiscoveryError::Request(socket_addr, error),
        }
    }
    Err(last_error)
}

fn addresses(metadata: &ClusterMetadata) -> BTreeMap<NodeId, Address> {
    let members = metadata.members().iter();
    members.filter_map(|(node, member)| Some((*node, member.address.parse().ok()?))).collect_btree()
}
