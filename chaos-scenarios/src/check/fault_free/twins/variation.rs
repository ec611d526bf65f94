//! Changes to a cluster that its clients must not notice: options, transitions during the script's rounds, and
//! faults during its pauses.

use super::script::{PauseBetweenRounds, Script};
use crate::generate::generator::cluster::upgrades::upgrade;
use crate::generate::generator::low_threshold_range;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use sim::scenario::{BrokerOption, BuggifyPoint, FaultKind, NodeSpec, Scenario, Threshold};

/// The length of a fault. The cluster recovers in the rest of the pause.
const FAULT_MS: u64 = 1_500;
/// The length of a transition. It ends before the faults of the next pause.
const TRANSITION_MS: u64 = 500;

pub(super) struct ScenarioVariation {
    /// The script's scenario with the changes.
    pub(super) scenario: Scenario,
    /// A description of each change.
    pub(super) changes: Vec<String>,
    /// The pauses with faults, during which a timer may fire late.
    pub(super) outages: Vec<PauseBetweenRounds>,
    rng: Rng,
    /// Whether a fault has changed the members or their versions. A run has at most one such fault.
    is_reconfigured: bool,
}

impl ScenarioVariation {
    pub(super) fn new(script: &Script) -> Self {
        let mut variation = ScenarioVariation {
            scenario: script.scenario.clone(),
            changes: Vec::new(),
            outages: Vec::new(),
            rng: Rng::from_seed(script.scenario.seed).fork("variation"),
            is_reconfigured: false,
        };
        variation.set_option();
        for &pause in &script.pauses {
            // A transition takes milliseconds, so it must begin just around the clients' actions.
            let at_ms = pause.round_ms(&mut variation.rng) + 3 - variation.rng.below(15);
            variation.begin_transition(script.spare, at_ms);
            if variation.rng.chance(1, 2) {
                let delay_ms = *variation.rng.pick(&[1, 3, 10, 100, 200]);
                variation.begin_transition(script.spare, at_ms + delay_ms);
            }
            if variation.rng.chance(2, 3) {
                variation.outages.push(pause);
                match pause.is_idle {
                    true => variation.interrupt_cluster(pause.from_ms),
                    false => variation.interrupt_node(script.spare, pause.from_ms),
                }
            }
        }
        variation
    }

    fn set_option(&mut self) {
        let option = match self.rng.below(8) {
            0 => BrokerOption::DropOldest,
            1 => BrokerOption::RefuseWhenFull,
            2 => BrokerOption::WideSubscriptions,
            3 => return self.add(0, 0, FaultKind::AnnotateMessages { defaults: true }),
            4 => {
                self.scenario.topology.nodes.iter_mut().for_each(|node| node.snapshot_log_bytes = 2 << 10);
                return self.changes.push("a snapshot after each 2 KiB of log".to_owned());
            }
            _ => return self.lower_thresholds(),
        };
        self.add(0, 0, FaultKind::Configure { option });
    }

    fn lower_thresholds(&mut self) {
        for &threshold in Threshold::ALL.iter().filter(|it| !it.limits_throughput()) {
            if let Some((min, max)) = low_threshold_range(threshold).filter(|_| self.rng.chance(1, 3)) {
                let value = self.rng.between(min, max) as u32;
                self.add(0, 0, FaultKind::LowThreshold { threshold, value });
            }
        }
    }

    /// Adds an operation that the manual calls harmless. Only `spare`, which has no clients, may stop serving.
    fn begin_transition(&mut self, spare: NodeId, at_ms: u64) {
        let nodes =
            Vec::from_iter(self.scenario.topology.nodes.iter().filter(|it| !it.joins).map(|it| it.node));
        let (node, point) = (*self.rng.pick(&nodes), BuggifyPoint::EarlyLeadershipTransfer);
        let kind = match self.rng.below(9) {
            0 if !self.is_reconfigured => return self.join(at_ms),
            1 if !self.is_reconfigured => upgrade(spare, true),
            2 if !self.is_reconfigured && nodes.len() > 3 => FaultKind::SetReplicas { replicas: 4 },
            3 => FaultKind::Drain { node: spare },
            4 => FaultKind::Stop { node: spare },
            5 => FaultKind::ChangeSettings { node, count: 2, bytes: *self.rng.pick(&[20, 9_000]) },
            6 => FaultKind::Backup { nodes: 1, shards: 1, replicas: 1 },
            _ => FaultKind::Buggify { point, node: None, one_in: 1 },
        };
        self.is_reconfigured |= matches!(kind, FaultKind::UpgradeFrom { .. } | FaultKind::SetReplicas { .. });
        self.add(at_ms, TRANSITION_MS, kind);
    }

    /// Adds a fault of `node`, which has no clients.
    fn interrupt_node(&mut self, node: NodeId, at_ms: u64) {
        let kind = match self.rng.below(8) {
            0 => FaultKind::Kill { node },
            1 => FaultKind::PowerLoss { node },
            2 => FaultKind::Stop { node },
            3 => FaultKind::Pause { node },
            4 => FaultKind::Isolate { node },
            5 if !self.is_reconfigured => return self.join(at_ms),
            _ => {
                // The other members outvote one wrong clock.
                let by_ms = *self.rng.pick(&[-3_600_000, 3_600_000]);
                self.add(at_ms, 0, FaultKind::WallJump { node, by_ms });
                self.add(at_ms + 3 * FAULT_MS, 0, FaultKind::WallJump { node, by_ms: -by_ms });
                FaultKind::Kill { node }
            }
        };
        self.add(at_ms, FAULT_MS, kind);
    }

    fn join(&mut self, at_ms: u64) {
        let nodes = &mut self.scenario.topology.nodes;
        let node = NodeId(nodes.len() as u32 + 1);
        nodes.push(NodeSpec { node, joins: true, ..nodes[0].clone() });
        self.is_reconfigured = true;
        self.add(at_ms, 0, FaultKind::Join { node });
    }

    /// Restarts or upgrades all nodes at once, while no client is connected.
    fn interrupt_cluster(&mut self, at_ms: u64) {
        let choice = self.rng.below(if self.is_reconfigured { 3 } else { 6 });
        self.is_reconfigured |= choice >= 3;
        for node in self.scenario.topology.nodes.iter().map(|spec| spec.node).collect::<Vec<_>>() {
            let kind = match choice {
                0 => FaultKind::Kill { node },
                1 => FaultKind::PowerLoss { node },
                2 => FaultKind::Stop { node },
                _ => upgrade(node, choice > 3),
            };
            self.add(at_ms, FAULT_MS, kind);
        }
    }

    fn add(&mut self, from_ms: u64, length_ms: u64, kind: FaultKind) {
        self.changes.push(format!("{kind:?} at {from_ms} ms"));
        self.scenario.fault(from_ms, from_ms + length_ms, kind);
    }
}
