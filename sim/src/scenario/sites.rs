//! Divides a scenario's nodes into sites: separate clusters that MQTT bridges connect.

use super::{BridgeCommand, FaultKind, NodeSpec, Scenario};
use crate::history::{ClientIndex, Version};
use broker_core::TopicName;
use broker_core::codec::QoS;
use broker_core::ids::NodeId;
use broker_core::internal::bridge::{BridgeConfig, BridgeProtocol, Rule};
use broker_core::time::Duration;

/// The separate clusters (sites) and MQTT bridges that a scenario's [`FaultKind::BridgedSites`] faults
/// create.
#[derive(Clone, Debug)]
pub(crate) struct BridgedSites<'a> {
    /// The nodes of each separate cluster (site). Bridges connect the first site to each of the others.
    pub(crate) nodes: Vec<&'a [NodeSpec]>,
    pub(crate) bridges: Vec<SiteBridge>,
    /// Whether the scenario has a [`FaultKind::BridgeRules`].
    pub(crate) has_rules: bool,
}

/// An MQTT bridge that the cluster with index `from` runs, and that connects to the cluster with index `to`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SiteBridge {
    from: usize,
    pub(crate) to: usize,
    pub(crate) client: ClientIndex,
    is_outgoing_only: bool,
}

impl BridgedSites<'_> {
    /// The index of the bridged cluster (site) that `node` belongs to.
    pub(crate) fn of(&self, node: NodeId) -> usize {
        self.nodes.iter().position(|site| site.iter().any(|spec| spec.node == node)).unwrap_or(0)
    }

    /// Lets the other end of each bridge run it.
    pub(crate) fn reverse_bridges(&mut self) {
        self.bridges.iter_mut().for_each(|bridge| (bridge.from, bridge.to) = (bridge.to, bridge.from));
    }

    /// The MQTT bridges that the cluster with index `site` runs, in the order of its configuration.
    pub(crate) fn bridges_of(&self, site: usize) -> impl Iterator<Item = SiteBridge> {
        self.bridges.iter().copied().filter(move |bridge| bridge.from == site)
    }
}

impl Scenario {
    pub(crate) fn sites(&self) -> Option<BridgedSites<'_>> {
        let mut sites =
            BridgedSites { nodes: vec![&self.topology.nodes], bridges: Vec::new(), has_rules: false };
        for fault in &self.faults {
            sites.has_rules |= matches!(fault.kind, FaultKind::BridgeRules { .. });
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
    pub fn bridge_count(&self) -> usize {
        self.sites().map_or(0, |sites| sites.bridges.len())
    }

    /// The index of the site that `node` belongs to. 0 without bridges.
    pub fn site_of(&self, node: NodeId) -> usize {
        self.sites().map_or(0, |sites| sites.of(node))
    }

    /// The MQTT bridges in the configuration of `node` while the operator's `changes` apply. Each lists the
    /// nodes of the remote cluster as addresses.
    pub(crate) fn bridges(
        &self,
        sites: &BridgedSites<'_>,
        node: NodeId,
        changes: &[BridgeCommand],
    ) -> Vec<BridgeConfig> {
        if changes.contains(&BridgeCommand::Remove) {
            return Vec::new();
        }
        let (mut leaving, entering) = self.bridge_rules();
        if changes.contains(&BridgeCommand::Narrow) {
            leaving.pop();
        }
        let config = |SiteBridge { from, to, client, is_outgoing_only }| {
            let spec = &self.clients[client.index()];
            let addresses = sites.nodes[to].iter().map(|spec| format!("node {}", spec.node)).collect();
            // Give each bridge a name that is unique across all the bridged clusters.
            let name = if from > 1 { format!("site1-{from}") } else { format!("site{}", to + 1) };
            let state_topic =
                |end| TopicName::parse(format!("$SYS/broker/connection/{name}{end}/state").into());
            let mut config = BridgeConfig {
                protocol: if spec.version == Version::V5 { BridgeProtocol::V5 } else { BridgeProtocol::V311 },
                incoming: if is_outgoing_only { Vec::new() } else { entering.clone() },
                outgoing: if from == 0 { leaving.clone() } else { entering.clone() },
                user: Some("bridge".into()),
                local_status_topic: state_topic("").ok(),
                status_topic: state_topic("-remote").ok().filter(|_| sites.has_rules),
                keep_alive_s: spec.keep_alive_s.max(2),
                backoff_min: Duration::from_millis(spec.conduct.backoff.first_ms.max(1)),
                backoff_max: Duration::from_millis(spec.conduct.backoff.max_ms.max(1)),
                ..BridgeConfig::new(name, addresses)
            };
            if changes.contains(&BridgeCommand::LimitPackets) {
                config.packet_bytes_max = BridgeCommand::PACKET_BYTES_MAX;
            }
            config
        };
        sites.bridges_of(sites.of(node)).map(config).collect()
    }

    /// The rules for the messages that leave the first site, and for those that enter it. A filter that is
    /// invalid together with the prefix is left out.
    fn bridge_rules(&self) -> (Vec<Rule>, Vec<Rule>) {
        let rules = |filters: &[String], qos, source: &str, target: &str| -> Vec<Rule> {
            filters.iter().filter_map(|filter| Rule::new(filter, qos, source, target).ok()).collect()
        };
        for fault in &self.faults {
            if let FaultKind::BridgeRules { outgoing, incoming, remote_prefix, qos } = &fault.kind {
                let qos = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][*qos as usize];
                return (rules(outgoing, qos, "", remote_prefix), rules(incoming, qos, remote_prefix, ""));
            }
        }
        let all = rules(&["#".to_owned()], QoS::ExactlyOnce, "", "");
        (all.clone(), all)
    }
}
