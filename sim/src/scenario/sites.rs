//! Divides a scenario's nodes into sites: separate clusters that MQTT bridges connect.

use super::{FaultKind, NodeSpec, Scenario};
use crate::history::{ClientNo, Version};
use broker_core::TopicName;
use broker_core::codec::QoS;
use broker_core::ids::NodeId;
use broker_core::internal::bridge::{BridgeConfig, Protocol, Rule};
use broker_core::time::Duration;

/// The separate clusters (sites) and MQTT bridges that a scenario's [`FaultKind::BridgedSites`] faults
/// create.
#[derive(Clone, Debug)]
pub(crate) struct Sites<'a> {
    /// The nodes of each separate cluster (site). Bridges connect the first site to each of the others.
    pub(crate) nodes: Vec<&'a [NodeSpec]>,
    pub(crate) bridges: Vec<SiteBridge>,
}

/// An MQTT bridge that the cluster with index `from` runs, and that connects to the cluster with index `to`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SiteBridge {
    from: usize,
    pub(crate) to: usize,
    pub(crate) client: ClientNo,
    is_outgoing_only: bool,
}

impl Sites<'_> {
    /// The index of the bridged cluster (site) that `node` belongs to.
    pub(crate) fn of(&self, node: NodeId) -> usize {
        self.nodes.iter().position(|site| site.iter().any(|spec| spec.node == node)).unwrap_or(0)
    }

    /// The MQTT bridges that the cluster with index `site` runs, in the order of its configuration.
    pub(crate) fn bridges_of(&self, site: usize) -> impl Iterator<Item = SiteBridge> {
        self.bridges.iter().copied().filter(move |bridge| bridge.from == site)
    }
}

impl Scenario {
    pub(crate) fn sites(&self) -> Option<Sites<'_>> {
        let mut sites = Sites { nodes: vec![&self.topology.nodes], bridges: Vec::new() };
        for fault in &self.faults {
            let (hub, remote) = (sites.nodes[0], sites.nodes.len());
            if let FaultKind::BridgedSites { remote_nodes, client, both_dial } = fault.kind
                && hub.len() > 1
                && self.has_leaders()
            {
                let (hub, nodes) =
                    hub.split_at(hub.len() - usize::from(remote_nodes).clamp(1, hub.len() - 1));
                sites.nodes[0] = hub;
                sites.nodes.push(nodes);
                let bridge = |from, to| SiteBridge { from, to, client, is_outgoing_only: both_dial };
                sites.bridges.push(bridge(0, remote));
                sites.bridges.extend(both_dial.then(|| bridge(remote, 0)));
            }
        }
        (!sites.bridges.is_empty()).then_some(sites)
    }

    /// The number of bridges.
    #[doc(hidden)]
    pub fn bridge_count(&self) -> usize {
        self.sites().map_or(0, |sites| sites.bridges.len())
    }

    /// The MQTT bridges in the configuration of `node`. Each lists the nodes of the remote cluster as
    /// addresses.
    pub(crate) fn bridges(&self, node: NodeId) -> Vec<BridgeConfig> {
        let Some(sites) = self.sites() else { return Vec::new() };
        let config = |SiteBridge { from, to, client, is_outgoing_only }| {
            let spec = &self.clients[client.index()];
            let addresses = sites.nodes[to].iter().map(|spec| format!("node {}", spec.node)).collect();
            let rule = Rule::new("#", QoS::ExactlyOnce, "", "").expect("the filter is valid");
            // Give each bridge a name that is unique across all the bridged clusters.
            let name = if from > 1 { format!("site1-{from}") } else { format!("site{}", to + 1) };
            BridgeConfig {
                protocol: if spec.version == Version::V5 { Protocol::V5 } else { Protocol::V311 },
                incoming: if is_outgoing_only { Vec::new() } else { vec![rule.clone()] },
                outgoing: vec![rule],
                user: Some("bridge".into()),
                local_status_topic: TopicName::parse(format!("$SYS/broker/connection/{name}/state").into())
                    .ok(),
                keep_alive_s: spec.keep_alive_s.max(2),
                backoff_min: Duration::from_millis(spec.conduct.backoff.first_ms.max(1)),
                backoff_max: Duration::from_millis(spec.conduct.backoff.max_ms.max(1)),
                ..BridgeConfig::new(name, addresses)
            }
        };
        sites.bridges_of(sites.of(node)).map(config).collect()
    }
}
