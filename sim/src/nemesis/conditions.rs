//! The conditions that last for most of a run, and widen the race windows for injected faults: buggify
//! points, slow disks, a slow link and small Raft messages.

use crate::scenario::{Architecture, BuggifyPoint, FaultKind, Scenario};
use broker_core::RoutingPolicy;
use broker_core::limits::GroupLimits;
use broker_core::time::Instant;
use sans_io_sim::Rng;
use sans_io_sim::nemesis::log_uniform;

/// Adds random conditions to `scenario`. The checkers do not enforce deadlines while a long-lasting fault
/// delays requests. All such faults therefore go into the runs with `has_delays`.
pub(super) fn add_conditions(scenario: &mut Scenario, has_delays: bool, until: Instant, rng: &mut Rng) {
    let until_ms = until.as_millis();
    let nodes: Vec<_> = scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    if rng.chance(2, 3) {
        let share = rng.between(2, 5);
        // Scenarios with bridges enable the bridges' points themselves.
        for &point in BuggifyPoint::ALL.iter().filter(|point| !point.name().contains("bridge")) {
            let share = if is_seldom_passed(point) { 2 } else { share };
            let is_drawn =
                if delays_requests(point) { has_delays && rng.chance(3, 4) } else { rng.chance(1, share) };
            if let Some((min, max)) = period(point, scenario).filter(|_| is_drawn) {
                let one_in = log_uniform(min, max, rng) as u32;
                scenario.fault(0, until_ms, FaultKind::Buggify { point, node: None, one_in });
            }
        }
    }
    if has_delays {
        for &node in &nodes {
            if rng.chance(1, 2) {
                scenario.fault(0, until_ms, FaultKind::SlowSync { node, extra_ms: log_uniform(4, 64, rng) });
            }
        }
    }
    if has_delays && scenario.nodes_have_links() && rng.chance(5, 8) {
        let from = *rng.pick(&nodes);
        for &to in nodes.iter().filter(|to| **to != from) {
            if rng.chance(2, 3) {
                scenario.fault(
                    0,
                    until_ms,
                    FaultKind::PeerLatency { from, to, extra_ms: log_uniform(10, 160, rng) },
                );
            }
        }
    }
    if scenario.has_leaders() && rng.chance(1, 2) {
        let (piece_bytes, append_bytes) = (log_uniform(256, 4_096, rng), *rng.pick(&[256, 4_096, u64::MAX]));
        let append_bytes = u64::max(append_bytes, scenario.append_bytes_min());
        for GroupLimits { piece_bytes_max, append_bytes_max, .. } in
            scenario.topology.nodes.iter_mut().map(|spec| &mut spec.groups)
        {
            *piece_bytes_max = (*piece_bytes_max).min(piece_bytes as usize);
            *append_bytes_max = (*append_bytes_max).min(append_bytes);
        }
    }
}

/// The range of `one_in`, the inverse firing probability, for a buggify point that is enabled throughout a
/// run. Frequently reached points get higher values. `None` if the scenario's architecture lacks the point.
fn period(point: BuggifyPoint, scenario: &Scenario) -> Option<(u64, u64)> {
    let migrates = matches!(scenario.architecture, Architecture::Federated(federation) if federation.policy == RoutingPolicy::Routes);
    let (exists, range) = match point {
        BuggifyPoint::ReconfigureBridge | BuggifyPoint::SmallBridgeBuffer => return None,
        BuggifyPoint::EvictPages => (true, (8, 64)),
        BuggifyPoint::EarlySnapshot => (true, (50, 800)),
        BuggifyPoint::SlowSnapshotEncoding | BuggifyPoint::EarlyProgress => (true, (1, 4)),
        BuggifyPoint::SmallMigrationChunks => (migrates, (1, 8)),
        BuggifyPoint::EarlyLeadershipTransfer => (scenario.has_leaders(), (10, 80)),
        BuggifyPoint::RefuseProposal => (scenario.has_leaders(), (16, 256)),
        BuggifyPoint::ResendRequests | BuggifyPoint::DeferredSync | BuggifyPoint::RefuseUnloggedPublish => {
            (scenario.has_leaders(), (4, 32))
        }
        BuggifyPoint::AbortSnapshotTransfer | BuggifyPoint::ResendPushedItems => {
            (scenario.has_leaders(), (2, 8))
        }
        BuggifyPoint::SmallEntryBatches => (scenario.has_leaders(), (2, 8)),
        BuggifyPoint::SnapshotDuringChange => (scenario.has_leaders(), (1, 2)),
        BuggifyPoint::RefuseInternalProposal => (scenario.has_leaders(), (2, 4)),
        BuggifyPoint::EarlyCompaction
        | BuggifyPoint::EarlyOutboxRetransmit
        | BuggifyPoint::SmallOutboxWindow
        | BuggifyPoint::SmallPushFrames
        | BuggifyPoint::ConnectStorm
        | BuggifyPoint::SmallUnloggedBatches
        | BuggifyPoint::EarlyConfirmationTimeout
        | BuggifyPoint::EarlyUnloggedRetry
        | BuggifyPoint::SkipUnloggedBackoff
        | BuggifyPoint::DeclineDelegation
        | BuggifyPoint::OrphanedSnapshotPiece
        | BuggifyPoint::EarlyCleanProgress => (scenario.has_leaders(), (1, 4)),
    };
    exists.then_some(range)
}

/// Whether the buggify point delays requests without a bound.
fn delays_requests(point: BuggifyPoint) -> bool {
    matches!(
        point,
        BuggifyPoint::RefuseProposal | BuggifyPoint::RefuseInternalProposal | BuggifyPoint::SmallOutboxWindow
    )
}

/// Whether most workloads never reach the buggify point, so that it must be enabled in more runs.
fn is_seldom_passed(point: BuggifyPoint) -> bool {
    matches!(
        point,
        BuggifyPoint::AbortSnapshotTransfer
            | BuggifyPoint::DeclineDelegation
            | BuggifyPoint::EarlyCleanProgress
            | BuggifyPoint::EarlyUnloggedRetry
            | BuggifyPoint::OrphanedSnapshotPiece
            | BuggifyPoint::RefuseUnloggedPublish
            | BuggifyPoint::SkipUnloggedBackoff
            | BuggifyPoint::SmallMigrationChunks
            | BuggifyPoint::SmallUnloggedBatches
    )
}
