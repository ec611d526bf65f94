//! Chooses an MQTT address for each node of a cluster.

use quorate_common::address::{Address, Host};
use quorate_common::admin_types::cluster::Node;
use quorate_recorder::BrokerUrl;

/// The port of the nodes from `quorate prepare`.
const PREPARED_PORT: u16 = 8883;

/// The URLs of `nodes`. A standalone node has no address of its own, and is at `admin_host`.
///
/// `choose` picks one of several listeners of a node, which are in the order of preference.
pub(super) fn urls(
    nodes: &[Node],
    admin_host: &Host,
    has_ca: bool,
    mut choose: impl FnMut(&[BrokerUrl]) -> usize,
) -> Vec<BrokerUrl> {
    let host =
        |node: &Node| node.address.parse::<Address>().map_or_else(|_| admin_host.clone(), |it| it.host());
    let reported = |node: &Node| {
        let urls = candidates(&node.report.as_ref()?.listeners, &host(node), has_ca);
        urls.get(if urls.len() > 1 { choose(&urls) } else { 0 }).cloned()
    };
    let reported: Vec<_> = nodes.iter().map(reported).collect();
    // A node that is down probably listens like the others.
    let usual = reported.iter().flatten().next().map(|url| (url.address.port(), url.uses_tls));
    let usual = usual.or(has_ca.then_some((PREPARED_PORT, true)));
    let assumed = |node| usual.map(|(port, uses_tls)| BrokerUrl { address: host(node).at(port), uses_tls });
    let mut urls = Vec::new();
    for url in nodes.iter().zip(reported).filter_map(|(node, url)| url.or_else(|| assumed(node))) {
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    urls
}

/// Prefers TLS, except on loopback when the CA is unknown.
fn candidates(listeners: &[String], host: &Host, has_ca: bool) -> Vec<BrokerUrl> {
    let reachable = listeners.iter().filter_map(|url| {
        let BrokerUrl { address: bound, uses_tls } = url.parse().ok()?;
        let at_host = host.at(bound.port());
        if bound.is_loopback() && !at_host.is_loopback() {
            return None;
        }
        // The certificate has the host's name, which also outlasts a change of its IP address.
        let uses_host = matches!(host, Host::Name(_)) || bound.socket_addr()?.ip().is_unspecified();
        Some(BrokerUrl { address: if uses_host { at_host } else { bound }, uses_tls })
    });
    let mut urls: Vec<_> = reachable.collect();
    urls.sort_by_key(|url| url.uses_tls != (has_ca || !url.address.is_loopback()));
    // A failure of TLS must not send the password over the network in the clear.
    if urls.first().is_some_and(|url| url.uses_tls) {
        urls.retain(|url| url.uses_tls || url.address.is_loopback());
    }
    urls
}

#[cfg(test)]
mod tests {
    use super::{Node, urls};
    use serde_json::json;

    #[test]
    fn each_node_gets_a_reachable_address_even_if_it_is_down() {
        let nodes = json!([
            { "address": "192.0.2.1:7", "report": { "listeners": ["mqtt://[::]:1", "mqtts://0.0.0.0:2"] } },
            { "address": "two:7", "report": { "listeners": ["mqtts://127.0.0.1:3", "mqtts://192.0.2.2:4"] } },
            { "address": "192.0.2.3:7001" },
        ]);
        let nodes: Vec<Node> = serde_json::from_str(&nodes.to_string()).expect("valid nodes");
        let found = urls(&nodes, &"localhost".parse().expect("a host"), true, |_| {
            panic!("a listener without TLS is a candidate")
        });
        let found: Vec<String> = found.into_iter().map(String::from).collect();
        assert_eq!(found, ["mqtts://192.0.2.1:2", "mqtts://two:4", "mqtts://192.0.2.3:2"]);
    }
}
