//! The state of the cluster as its nodes report it.

use crate::scenario::{FaultKind, Scenario};
use broker_core::FeatureLevel;
use broker_core::ids::{NodeId, ShardId};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct ClusterView {
    /// The node that last reported to lead each shard.
    pub(crate) leaders: BTreeMap<ShardId, NodeId>,
    /// The feature level and the member list that each running member reports.
    pub(crate) metadata_versions: BTreeMap<NodeId, (FeatureLevel, Vec<NodeId>)>,
}

impl ClusterView {
    /// Converts a fault that targets a shard's leader into a fault of the node that leads the shard now.
    /// Other faults are returned unchanged.
    pub(crate) fn resolve(&self, kind: &FaultKind) -> FaultKind {
        let leader = |shard, otherwise: &NodeId| self.leaders.get(shard).copied().unwrap_or(*otherwise);
        match kind {
            FaultKind::IsolateLeader { shard, otherwise } => {
                FaultKind::Isolate { node: leader(shard, otherwise) }
            }
            FaultKind::CrashLeader { shard, otherwise, power: false } => {
                FaultKind::Kill { node: leader(shard, otherwise) }
            }
            FaultKind::CrashLeader { shard, otherwise, power: true } => {
                FaultKind::PowerLoss { node: leader(shard, otherwise) }
            }
            kind => kind.clone(),
        }
    }

    /// Whether all members use the newest feature level and, if the scenario requires it (`until_led`), each
    /// shard is led by its preferred leader.
    pub(crate) fn is_settled(&self, scenario: &Scenario) -> bool {
        (!scenario.phases.until_led || self.leaders == scenario.leaders())
            && self.metadata_versions.values().all(|(level, _)| *level == FeatureLevel::NEWEST)
    }
}
