//! The workload of the alerts: conditions that come and go, and faults at the moments of their notifications.

use super::cluster;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use sim::scenario::{ALERT_DEADLINE_S, ALERT_SECOND, AlertFault, FaultKind, RandomRange, Scenario};

const SECOND_MS: u64 = ALERT_SECOND.as_millis() as u64;

struct AlertBuilder<'a> {
    scenario: &'a mut Scenario,
    rng: &'a mut Rng,
    /// The founding members.
    nodes: Vec<NodeId>,
    end_ms: u64,
}

/// Adds conditions within `period`. Each of their changes is followed by a fault of the nodes with a chance of
/// `outage_percent`, and independently by a fault of the destinations with a chance of `failure_percent`.
/// With the first chance, the run instead has only the race between a resolution and the next occurrence.
pub(crate) fn add(
    scenario: &mut Scenario,
    rng: &mut Rng,
    period: RandomRange,
    [outage_percent, failure_percent]: [u64; 2],
) {
    scenario.phases.liveness_ms += 2 * u64::from(ALERT_DEADLINE_S) * SECOND_MS;
    let nodes = scenario.topology.nodes.iter().filter(|spec| !spec.joins).map(|spec| spec.node).collect();
    let mut builder = AlertBuilder { scenario, rng, nodes, end_ms: period.max };
    if builder.rng.chance(outage_percent, 100) {
        return builder.stale_resolution(period.min + 10 * SECOND_MS);
    }
    let mut subjects = vec![Some(0)];
    subjects.extend([Some(1), None].into_iter().filter(|_| builder.rng.chance(1, 2)));
    for subject in subjects {
        let (owner, mut from_ms) = (builder.any_node(), period.min + builder.rng.below(30 * SECOND_MS));
        while from_ms < period.max {
            let until_ms = from_ms + builder.seconds(&[6, 20, 40, 90]);
            // A resolution follows its cause's end by 10 to 16 s, and can then meet the next occurrence.
            let next_ms = until_ms + builder.seconds(&[5, 14, 17, 20, 30, 90]);
            let is_permanent = next_ms >= period.max && builder.rng.chance(1, 2);
            let observers = match subject {
                None => vec![owner],
                Some(_) if builder.rng.chance(1, 3) => builder.nodes.clone(),
                Some(_) => vec![builder.any_node()],
            };
            for &node in &observers {
                builder.fault(
                    from_ms,
                    until_ms,
                    FaultKind::Alert { node, fault: AlertFault::Cause { subject, is_permanent } },
                );
            }
            for notified_ms in [from_ms, until_ms + 10 * SECOND_MS] {
                let node =
                    if builder.rng.chance(2, 3) { *builder.rng.pick(&observers) } else { builder.any_node() };
                if builder.rng.chance(failure_percent, 100) {
                    builder.destination_fault(notified_ms, node);
                }
                if builder.rng.chance(outage_percent, 100) {
                    let at_ms = notified_ms + builder.rng.below(8 * SECOND_MS);
                    builder.outage(at_ms, node);
                }
            }
            from_ms = next_ms;
        }
    }
}

impl AlertBuilder<'_> {
    /// A member is cut off while its resolution is on the way, and another one then observes the condition.
    fn stale_resolution(&mut self, from_ms: u64) {
        let order = cluster::shuffled(self.rng, &self.nodes);
        let [node, successor, ..] = order[..] else { return };
        let cause = AlertFault::Cause { subject: Some(2), is_permanent: false };
        let ended_ms = from_ms + self.seconds(&[25]);
        self.fault(from_ms, ended_ms, FaultKind::Alert { node, fault: cause });
        let slow = AlertFault::DestinationSlow { extra_ms: self.seconds(&[16]) };
        let cut_ms = ended_ms + self.seconds(&[0, 12, 15]);
        self.fault(ended_ms, cut_ms + 4 * SECOND_MS, FaultKind::Alert { node, fault: slow });
        let kind =
            if self.rng.chance(3, 4) { FaultKind::Isolate { node } } else { FaultKind::Pause { node } };
        let until_ms = cut_ms + self.seconds(&[30, 90, 90]);
        self.fault(cut_ms, until_ms, kind);
        self.fault(cut_ms, self.end_ms, FaultKind::Alert { node: successor, fault: cause });
    }

    fn any_node(&mut self) -> NodeId {
        *self.rng.pick(&self.nodes)
    }

    /// About one of these numbers of seconds, in milliseconds.
    fn seconds(&mut self, choices: &[u64]) -> u64 {
        self.rng.pick(choices) * SECOND_MS + self.rng.below(3 * SECOND_MS)
    }

    fn fault(&mut self, from_ms: u64, until_ms: u64, kind: FaultKind) {
        if from_ms < self.end_ms {
            self.scenario.fault(from_ms, until_ms.min(self.end_ms), kind);
        }
    }

    fn destination_fault(&mut self, from_ms: u64, node: NodeId) {
        let slow = AlertFault::DestinationSlow { extra_ms: self.seconds(&[2, 8, 16]) };
        let fault = *self.rng.pick(&[slow, slow, AlertFault::DestinationDown, AlertFault::LostReply]);
        let until_ms =
            from_ms + self.seconds(if fault == AlertFault::DestinationDown { &[8, 30, 90] } else { &[8] });
        for node in if self.rng.chance(1, 3) { self.nodes.clone() } else { vec![node] } {
            self.fault(from_ms, until_ms, FaultKind::Alert { node, fault });
        }
    }

    fn outage(&mut self, from_ms: u64, node: NodeId) {
        let until_ms = from_ms + self.seconds(&[0, 5, 30, 100, 100]);
        let kind = match self.rng.below(if self.nodes.len() > 1 { 9 } else { 5 }) {
            0 => FaultKind::Kill { node },
            1 => FaultKind::PowerLoss { node },
            2 => FaultKind::Pause { node },
            3 => FaultKind::SlowSync { node, extra_ms: self.seconds(&[1, 5]) },
            4 => {
                for (from_ms, until_ms, kind) in cluster::blackout(self.rng, &self.nodes, from_ms) {
                    self.fault(from_ms, until_ms, kind);
                }
                return;
            }
            5 | 6 => FaultKind::Isolate { node },
            _ => cluster::split(self.rng, &self.nodes),
        };
        self.fault(from_ms, until_ms, kind);
    }
}
