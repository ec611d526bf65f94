//! The division of a scenario's nodes into two bridged sites.

use super::{FaultKind, NodeSpec, Scenario};
use crate::history::{ClientNo, Version};
use broker_core::codec::QoS;
use broker_core::ids::NodeId;
use broker_core::internal::bridge::{BridgeConfig, Protocol, Rule};
use broker_core::time::Duration;

/// The meaning of [`FaultKind::BridgedSites`] for one scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sites<'a> {
    pub(crate) nodes: [&'a [NodeSpec]; 2],
    pub(crate) client: ClientNo,
    both_dial: bool,
}

impl Sites<'_> {
    /// The index of the site of `node`.
    pub(crate) fn of(&self, node: NodeId) -> usize {
        usize::from(self.nodes[1].iter().any(|spec| spec.node == node))
    }
}

impl Scenario {
    pub(crate) fn sites(&self) -> Option<Sites<'_>> {
        let nodes = &self.topology.nodes;
        self.faults.iter().find_map(|fault| match fault.kind {
            FaultKind::BridgedSites { remote_nodes, client, both_dial }
                if nodes.len() > 1 && self.has_leaders() =>
            {
                let (first, second) =
                    nodes.split_at(nodes.len() - usize::from(remote_nodes).clamp(1, nodes.len() - 1));
                Some(Sites { nodes: [first, second], client, both_dial })
            }
            _ => None,
        })
    }

    /// The number of bridges. Bridge `n` runs at site `n`.
    #[doc(hidden)]
    pub fn bridge_count(&self) -> usize {
        self.sites().map_or(0, |sites| 1 + usize::from(sites.both_dial))
    }

    /// The bridge in the configuration of `node`. Its addresses are the nodes of the other site.
    pub(crate) fn bridge(&self, node: NodeId) -> Option<BridgeConfig> {
        let sites = self.sites().filter(|sites| sites.of(node) < self.bridge_count())?;
        let (site, spec) = (sites.of(node), &self.clients[sites.client.index()]);
        let addresses = sites.nodes[1 - site].iter().map(|spec| format!("node {}", spec.node)).collect();
        let rule = Rule::new("#", QoS::ExactlyOnce, "", "").expect("the filter is valid");
        Some(BridgeConfig {
            protocol: if spec.version == Version::V5 { Protocol::V5 } else { Protocol::V311 },
            incoming: if sites.both_dial { Vec::new() } else { vec![rule.clone()] },
            outgoing: vec![rule],
            user: Some("bridge".into()),
            keep_alive_s: spec.keep_alive_s.max(2),
            backoff_min: Duration::from_millis(spec.conduct.backoff.first_ms.max(1)),
            backoff_max: Duration::from_millis(spec.conduct.backoff.max_ms.max(1)),
            ..BridgeConfig::new(format!("site{}", 2 - site), addresses)
        })
    }
}
