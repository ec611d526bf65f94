//! The targets of a fault: its node or client from the [fault table](super::table), and the links that it
//! cuts.

use super::FaultKind;
use crate::history::ClientIndex;
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use sans_io_sim::Node;

impl FaultKind {
    /// The newest feature level of the old binary, if the fault is an upgrade.
    pub const fn upgrades_from(&self) -> Option<FeatureLevel> {
        match self {
            FaultKind::UpgradeFrom { level, .. } if level.number() > FeatureLevel::OLDEST_SERVED.number() => {
                Some(*level)
            }
            FaultKind::Upgrade { .. } | FaultKind::UpgradeFrom { .. } => Some(FeatureLevel::OLDEST_SERVED),
            _ => None,
        }
    }

    /// A warning for the user, if the fault names a feature level that no node can run.
    pub fn level_warning(&self) -> Option<String> {
        let oldest = FeatureLevel::OLDEST_SERVED;
        match *self {
            FaultKind::UpgradeFrom { node, level, .. } if level < oldest => Some(format!(
                "feature level {level} is no longer supported; node {node} runs level {oldest} until its upgrade"
            )),
            _ => None,
        }
    }

    /// The same fault for another node. A fault that concerns no single node stays as it is.
    #[must_use]
    pub fn at_node(mut self, other: NodeId) -> Self {
        if let Some(node) = self.node_field_mut() {
            *node = other;
        }
        self
    }

    /// The same fault for another client. A fault that concerns no client stays as it is.
    #[must_use]
    pub fn at_client(mut self, other: ClientIndex) -> Self {
        let client = match &mut self {
            FaultKind::Admin { command, .. } => command.client_mut(),
            kind => kind.client_field_mut(),
        };
        if let Some(client) = client {
            *client = other;
        }
        self
    }

    /// Restricts the fault to a cluster of `nodes`. `None` if it targets a node outside that
    /// cluster.
    pub fn among(mut self, nodes: &[NodeId]) -> Option<Self> {
        let has_node = self.node_field_mut().is_none_or(|node| nodes.contains(node));
        (has_node && self.restrict_fixed_nodes(nodes)).then_some(self)
    }

    /// Whether the fault concerns the traffic between nodes.
    pub const fn is_between_nodes(&self) -> bool {
        self.row().flags.between_nodes
    }

    /// Whether the fault changes the members or the replicas of a cluster.
    pub const fn changes_membership(&self) -> bool {
        self.row().flags.changes_membership
    }

    /// Whether the end of the fault has no effect.
    pub const fn is_instantaneous(&self) -> bool {
        self.row().flags.instantaneous
    }

    /// Whether the fault blocks all traffic from `from` to `to`. For [`FaultKind::Flap`], this
    /// holds while the link is cut. [`FaultKind::IsolateLeader`] is not covered, because its target
    /// depends on the run.
    pub fn cuts(&self, from: NodeId, to: NodeId) -> bool {
        let engine_node = |node: NodeId| Node(usize::try_from(node.0).expect("a usize has 32 bits or more"));
        self.to_engine(engine_node).cuts(engine_node(from), engine_node(to))
    }

    /// The two nodes whose link the fault resets when it begins. A flapping link is reset at every cut.
    pub(crate) const fn resets(&self) -> Option<(NodeId, NodeId)> {
        match *self {
            FaultKind::PeerReset { a, b } | FaultKind::Flap { a, b, .. } => Some((a, b)),
            _ => None,
        }
    }

    /// The client that the fault concerns, if there is one.
    pub const fn client(&self) -> Option<ClientIndex> {
        match self {
            FaultKind::Admin { command, .. } => command.client(),
            kind => kind.client_field(),
        }
    }
}
