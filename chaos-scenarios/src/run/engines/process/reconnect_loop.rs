//! Detects members that reconnect in a loop although all faults have ended.

use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use sim::scenario::{FaultKind, Scenario};
use std::collections::{BTreeMap, BTreeSet};

/// This many link losses within [`WINDOW`] are a reconnect loop. A node logs at most one loss a second for
/// each link, and mere overload loses a link only after 3 s of silence.
const LOOP_THRESHOLD: usize = 4;
const WINDOW: Duration = Duration::from_secs(6);

/// Counts the links that are lost after all faults have ended.
pub(super) struct ReconnectLoopDetector {
    heal_at: Instant,
    /// Nodes that lose their data or their membership. The others may rightly keep refusing them.
    exempt: BTreeSet<NodeId>,
    /// When each node recently lost its link to each peer.
    losses: BTreeMap<(NodeId, NodeId), Vec<Instant>>,
}

impl ReconnectLoopDetector {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let exempt = scenario.faults.iter().filter_map(|fault| match fault.kind {
            FaultKind::Wipe { node }
            | FaultKind::BitRot { node, .. }
            | FaultKind::Leave { node }
            | FaultKind::Replace { old: node, .. } => Some(node),
            _ => None,
        });
        ReconnectLoopDetector {
            heal_at: scenario.phases.heal_at(),
            exempt: exempt.collect(),
            losses: BTreeMap::new(),
        }
    }

    /// Records that `node` lost its link to `peer`. Returns a finding if the link is in a loop.
    pub(super) fn lost(&mut self, now: Instant, node: NodeId, peer: NodeId) -> Option<String> {
        if now < self.heal_at || self.exempt.contains(&node) || self.exempt.contains(&peer) {
            return None;
        }
        let losses = self.losses.entry((node, peer)).or_default();
        losses.retain(|at| now.saturating_since(*at) <= WINDOW);
        losses.push(now);
        (losses.len() >= LOOP_THRESHOLD)
            .then(|| format!("node {node} keeps losing its link to node {peer} after all faults have ended"))
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, NodeId, ReconnectLoopDetector, Scenario};

    #[test]
    fn only_repeated_losses_after_the_heal_are_a_loop() {
        let scenario = Scenario::cluster("links", 1, 3, 1, 3);
        let heal_ms = scenario.phases.safety_ms;
        let is_loop = |from_ms: u64, every_ms: u64| {
            let mut detector = ReconnectLoopDetector::new(&scenario);
            let mut times = (0..5).map(|count| Instant::from_millis(from_ms + count * every_ms));
            times.any(|now| detector.lost(now, NodeId(1), NodeId(2)).is_some())
        };
        assert!(is_loop(heal_ms, 1_000));
        assert!(!is_loop(heal_ms - 2_500, 1_000), "faults explain the first three losses");
        assert!(!is_loop(heal_ms, 3_000), "silence explains these");
    }
}
