//! Announces the client listeners by multicast DNS, so that devices can find the ready nodes.

use super::mdns::{MdnsResponder, daemon};
use mdns_sd::{IfKind, ServiceInfo};
use quorate_common::config::ClusterOptions;
use quorate_node::node::SharedNode;
use quorate_node::transport::Stream;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::sleep;

/// The interval between checks of the node's readiness.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Announces a client listener by mDNS, on the listener's network interface, whenever `node` is ready.
/// `protocol` is the listener's URL scheme. WebSocket listeners have no registered service type, and are not
/// announced.
pub async fn announce_listener<S: Stream>(
    node: SharedNode<S>,
    cluster: Option<ClusterOptions>,
    protocol: &str,
    address: SocketAddr,
) {
    let service_type = match protocol {
        "mqtt" => "_mqtt._tcp.local.",
        "mqtts" => "_secure-mqtt._tcp.local.",
        _ => return,
    };
    let announce =
        async { follow_readiness(&node, address, &service(service_type, cluster, address)?).await };
    if let Err(error) = announce.await {
        tracing::warn!(
            name: "cannot_announce_listener", target: "clients",
            %address, %error, "cannot announce a listener on the local network"
        );
    }
}

fn service(
    service_type: &str,
    cluster: Option<ClusterOptions>,
    address: SocketAddr,
) -> mdns_sd::Result<ServiceInfo> {
    let node = cluster.as_ref().map_or(1, |cluster| cluster.node);
    // The suffix distinguishes the listeners of a node, and the nodes of different clusters.
    let name = format!("quorate-{node}-{:08x}", getrandom::u32().unwrap_or_default());
    let (host, port) = (format!("{name}.local."), address.port());
    let mut properties = vec![("node", node.to_string())];
    properties.extend(cluster.map(|cluster| ("cluster", cluster.name)));
    Ok(match address.ip().is_unspecified() {
        true => ServiceInfo::new(service_type, &name, &host, "", port, &properties[..])?.enable_addr_auto(),
        false => ServiceInfo::new(service_type, &name, &host, address.ip(), port, &properties[..])?,
    })
}

async fn follow_readiness<S: Stream>(
    node: &SharedNode<S>,
    address: SocketAddr,
    service: &ServiceInfo,
) -> mdns_sd::Result<()> {
    let responder = MdnsResponder(daemon(address.ip())?);
    if address.is_ipv4() {
        responder.0.disable_interface(IfKind::IPv6)?;
    }
    let mut is_announced = false;
    loop {
        let is_ready = node.borrow().health().why_unready().is_none();
        match (is_announced, is_ready) {
            (false, true) => responder.0.register(service.clone())?,
            (true, false) => drop(responder.0.unregister(service.get_fullname())?),
            _ => {}
        }
        is_announced = is_ready;
        sleep(CHECK_INTERVAL).await;
    }
}
