//! Discovers existing members for a joining node, by DNS or multicast DNS.
//!
//! Discovered addresses are only candidates. A responder must prove that it knows the cluster
//! secret, and then supplies the member list. The node connects to those members, and is admitted
//! once an operator has added it to the cluster.

mod mdns;

pub(crate) use mdns::Announcement;

use crate::admin_client::request_from_any_node;
use crate::config::{ClusterOptions, Discovery};
use crate::node::SharedNode;
use crate::peer::Secret;
use crate::peer::admin_protocol::{AdminRequest, AdminResponse};
use crate::peer::handshake::{Identity, OPERATOR};
use crate::transport::Net;
use crate::util::address::Address;
use broker_core::ids::NodeId;
use broker_core::membership::Directory;
use mdns::Browser;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::sleep;

/// Retry interval while no member has responded.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Refresh interval while the node waits to be added, since member addresses may change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Periodically passes the members' addresses to `node`, until it has been added to the cluster.
pub(crate) async fn discover<N: Net>(
    net: N,
    cluster: ClusterOptions,
    secret: Secret,
    node: SharedNode<N::Stream>,
) {
    let identity = Identity { cluster: cluster.handshake_name(), node: OPERATOR, life: 0, secret };
    let mut browser = match &cluster.discover {
        Discovery::Listed => return,
        Discovery::Dns(_) => None,
        Discovery::Multicast => match Browser::start(&cluster) {
            Ok(browser) => Some(browser),
            Err(error) => {
                tracing::error!(name: "cannot_discover", target: "peers", %error, "cannot look for members on the local network; list some in `cluster.members`");
                return;
            }
        },
    };
    if browser.is_some() {
        // Give the members time to answer the mDNS query.
        sleep(LOOK_EVERY).await;
    }
    let mut told = "";
    while !node.borrow().knows_members() {
        let found = match (&cluster.discover, &mut browser) {
            (Discovery::Dns(name), _) => look_up(&net, name).await,
            (_, Some(browser)) => Ok(browser.found()),
            _ => return,
        };
        let asked = match found {
            Ok(found) => fetch_directory(&net, &identity, found).await,
            Err(why) => Err(why),
        };
        match asked {
            Ok(directory) => {
                if told != "found" {
                    told = "found";
                    let members = directory.members().len();
                    tracing::info!(
                        name: "cluster_found", target: "peers",
                        members,
                        "found the cluster; waiting to be taken in with `quorate members join`"
                    );
                }
                node.borrow_mut().meet(addresses(&directory));
                sleep(REFRESH_INTERVAL).await;
            }
            Err(why) => {
                if told != "lost" {
                    told = "lost";
                    let by = cluster.discover.to_string();
                    tracing::warn!(name: "cluster_not_found", target: "peers", by, "found no member that answers: {why}; looking again");
                }
                sleep(LOOK_EVERY).await;
            }
        }
    }
}

/// A candidate member: its address, possibly with a host name, and a socket address that it
/// resolves to.
type Place = (Address, SocketAddr);

async fn look_up<N: Net>(net: &N, name: &Address) -> Result<Vec<Place>, String> {
    let numbers = net.look_up(name).await.map_err(|error| error.to_string())?;
    Ok(numbers.into_iter().map(|number| (name.clone(), number)).collect())
}

/// Returns the cluster directory from the first candidate that responds and is a member. The
/// candidates may include this node.
async fn fetch_directory<N: Net>(
    net: &N,
    identity: &Identity,
    places: Vec<Place>,
) -> Result<Directory, String> {
    let mut why = "there is none".to_owned();
    for (address, number) in places {
        match request_from_any_node(net, identity, &address, number, &AdminRequest::Members).await {
            Ok(AdminResponse::Members(directory)) => return Ok(*directory),
            Ok(_) => why = format!("{number}: it does not say who the members are"),
            Err(trouble) => why = format!("{number}: {trouble}"),
        }
    }
    Err(why)
}

fn addresses(directory: &Directory) -> BTreeMap<NodeId, Address> {
    let members = directory.members().iter();
    members.filter_map(|(node, member)| Some((*node, member.address.parse().ok()?))).collect()
}
