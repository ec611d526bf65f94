//! The faults under which architectures are compared.

use super::layout::Experiment;
use broker_core::ids::{NodeId, ShardId};
use serde::Deserialize;
use sim::scenario::{Architecture, FaultKind};

/// The extra latency of a slow link.
const SLOW_MS: u64 = 300;
/// The length of the liveness phase after a permanent fault, in which clients may retry without end.
const PERMANENT_LIVENESS_MS: u64 = 20_000;

/// The fault of a site file. A fault that scenario files have too has the same name there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FaultClass {
    /// No fault.
    None,
    /// A node loses its power.
    #[serde(rename = "power-loss", alias = "crash")]
    Crash,
    /// The node that leads the first shard loses its power. Where no node leads, the first node does.
    #[serde(rename = "crash-leader", alias = "leader-crash")]
    LeaderCrash,
    /// A node is cut off from the others; clients still reach it.
    #[serde(rename = "isolate", alias = "partition")]
    Partition,
    /// Everything that a node sends to other nodes takes 300 ms longer.
    #[serde(rename = "peer-latency", alias = "slow-link")]
    SlowLink,
    /// Nodes are stopped cleanly and started again, one after the other.
    RollingRestart,
    /// A node and its disk are lost permanently.
    #[serde(rename = "permanent-failure", alias = "node-lost")]
    NodeLost,
    /// Two nodes and their disks are lost permanently, at the same time. Shards have up to five
    /// replicas.
    TwoNodesLost,
    /// All links of a site are down. Its clients reach only its own nodes.
    SiteCut,
}

impl FaultClass {
    /// The name in a deployment file.
    pub(crate) fn name(self) -> &'static str {
        match self {
            FaultClass::None => "none",
            FaultClass::Crash => "power-loss",
            FaultClass::LeaderCrash => "crash-leader",
            FaultClass::Partition => "isolate",
            FaultClass::SlowLink => "peer-latency",
            FaultClass::RollingRestart => "rolling-restart",
            FaultClass::NodeLost => "permanent-failure",
            FaultClass::TwoNodesLost => "two-nodes-lost",
            FaultClass::SiteCut => "site-cut",
        }
    }

    /// A short description.
    pub(crate) fn words(self) -> &'static str {
        match self {
            FaultClass::None => "nothing happens",
            FaultClass::Crash => "a node loses power",
            FaultClass::LeaderCrash => "a leader loses power",
            FaultClass::Partition => "a node is cut off",
            FaultClass::SlowLink => "a slow link",
            FaultClass::RollingRestart => "all are restarted",
            FaultClass::NodeLost => "a node is lost",
            FaultClass::TwoNodesLost => "two nodes are lost",
            FaultClass::SiteCut => "a site is cut off",
        }
    }
}

/// The place of a fault.
pub(crate) struct FaultTarget {
    /// All nodes, in the order in which they fail. Empty if the fault is at a site without a node.
    pub(crate) nodes: Vec<NodeId>,
    /// The site that is cut off.
    pub(crate) site: usize,
}

impl Experiment {
    /// Injects `fault` between `from_ms` and `until_ms`. A rolling restart lasts until the workload ends.
    pub(crate) fn inject(&mut self, fault: FaultClass, target: &FaultTarget, from_ms: u64, until_ms: u64) {
        if fault == FaultClass::SiteCut {
            return self.cut_off(target.site, from_ms, until_ms);
        }
        let (scenario, nodes, end_ms) = (&mut self.scenario, target.nodes.clone(), self.end_ms);
        let Some(&node) = nodes.first() else { return };
        match fault {
            FaultClass::None | FaultClass::SiteCut => {}
            FaultClass::NodeLost | FaultClass::TwoNodesLost => {
                let lost = if fault == FaultClass::NodeLost { 1 } else { 2 };
                // Without a surviving node, nothing more can be delivered.
                scenario.phases.liveness_ms = if lost < nodes.len() { PERMANENT_LIVENESS_MS } else { 0 };
                if let Architecture::Ownership { replicas, .. } = &mut scenario.architecture
                    && fault == FaultClass::TwoNodesLost
                {
                    *replicas = 5;
                }
                for node in nodes.into_iter().take(lost) {
                    scenario.fault(from_ms, until_ms, FaultKind::PermanentFailure { node });
                }
            }
            FaultClass::Crash => {
                scenario.fault(from_ms, until_ms, FaultKind::PowerLoss { node });
            }
            FaultClass::LeaderCrash => {
                let kind = FaultKind::CrashLeader { shard: ShardId(0), otherwise: node, power: true };
                scenario.fault(from_ms, until_ms, kind);
            }
            FaultClass::Partition => {
                scenario.fault(from_ms, until_ms, FaultKind::Isolate { node });
            }
            FaultClass::SlowLink => {
                for to in nodes.iter().copied().filter(|to| *to != node) {
                    let kind = FaultKind::PeerLatency { from: node, to, extra_ms: SLOW_MS };
                    scenario.fault(from_ms, until_ms, kind);
                }
            }
            FaultClass::RollingRestart => {
                let each_ms = (end_ms - from_ms) / nodes.len() as u64;
                for (index, node) in nodes.into_iter().enumerate() {
                    let from_ms = from_ms + index as u64 * each_ms;
                    scenario.fault(from_ms, from_ms + each_ms.min(1_000), FaultKind::Stop { node });
                }
            }
        }
    }

    fn cut_off(&mut self, site: usize, from_ms: u64, until_ms: u64) {
        for other in (0..self.map.names.len()).filter(|other| *other != site) {
            self.cut_link((site, other), &(from_ms..until_ms));
        }
        let (cut, rest): (Vec<NodeId>, Vec<NodeId>) =
            self.map.nodes().partition(|node| self.map.site_of(*node) == site);
        if !cut.is_empty() && !rest.is_empty() {
            self.fault(from_ms, until_ms, FaultKind::Partition { groups: vec![cut, rest] });
        }
    }
}
