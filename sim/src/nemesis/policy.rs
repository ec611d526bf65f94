//! The random fault injection parameters of one run. Each run uses few fault types and few buggify points
//! (swarm testing), because an even mix of everything rarely reaches an extreme state.

use super::action::{ACTIONS, Action, Length, Needs, log_uniform};
use crate::scenario::{Architecture, BuggifyPoint, FaultKind, Scenario};
use broker_core::RoutingPolicy;
use broker_core::internal::markers::Marker;
use broker_core::limits::GroupLimits;
use broker_core::time::Instant;
use sans_io_sim::Rng;

pub(super) struct Policy {
    /// The fault actions that this run uses, each with its usual duration.
    actions: Vec<(Action, Length)>,
    /// The approximate number of fault injections per run, not counting those chained to an earlier
    /// injection.
    pub(super) rate: u64,
    /// The maximum number of further injections.
    pub(super) budget: u64,
    /// The limit on concurrent node or link outages. An outage chained to an earlier fault may exceed it by
    /// one.
    pub(super) outages_max: usize,
    /// The coverage markers at which this run almost always injects a fault, unless the marker occurred
    /// recently.
    pub(super) focus: Vec<Marker>,
    /// The probability that an injection temporarily raises the injection rate, from the start or the end of
    /// its fault.
    pub(super) chain_percent: u64,
    /// The probability that an injected fault is combined with a second, different fault.
    pub(super) pair_percent: u64,
    /// The rate of additional power losses that follow an acknowledgement or a vote, while writes are unsynced.
    pub(super) unsynced_rate: u64,
    /// The probability of faults that make the cluster depend on the state that a node has just recovered.
    pub(super) recovery_percent: u64,
    /// Whether injections begin only when a client is connected, so that there is state to lose.
    pub(super) waits_for_client: bool,
}

impl Policy {
    pub(super) fn draw(scenario: &Scenario, rng: &mut Rng) -> Self {
        let is_met = |needs| match needs {
            Needs::Node => true,
            Needs::Links => scenario.nodes_have_links(),
            Needs::Leaders => scenario.has_leaders() && scenario.nodes_have_links(),
            Needs::Clients => !scenario.clients.is_empty(),
        };
        let allowed = ACTIONS.into_iter().filter(|(_, needs, _)| is_met(*needs));
        let lots: Vec<Action> =
            allowed.flat_map(|(action, _, weight)| (0..weight).map(move |_| action)).collect();
        let actions = (0..log_uniform(2, 8, rng)).map(|_| (*rng.pick(&lots), Length::draw(rng))).collect();
        let has_focus = rng.chance(2, 3);
        Policy {
            actions,
            rate: log_uniform(1, 8, rng),
            budget: log_uniform(6, 24, rng),
            outages_max: *rng.pick(&[1, 1, 2]),
            focus: Marker::ALL.iter().copied().filter(|_| has_focus && rng.chance(1, 12)).collect(),
            chain_percent: *rng.pick(&[0, 40, 80]),
            pair_percent: *rng.pick(&[0, 40]),
            unsynced_rate: *rng.pick(&[0, 0, 0, 1, 2]),
            recovery_percent: *rng.pick(&[20, 50, 90]),
            waits_for_client: rng.chance(15, 16),
        }
    }

    /// Randomly picks one of the run's fault actions, and a duration class for it.
    pub(super) fn action(&self, rng: &mut Rng) -> (Action, Length) {
        let (action, usual) = *rng.pick(&self.actions);
        (action, if rng.chance(3, 5) { usual } else { Length::draw(rng) })
    }
}

/// Adds conditions that last for most of a run and widen the race windows for injected faults: buggify
/// points, slow disks, a slow link and small Raft messages.
pub(super) fn add_conditions(scenario: &mut Scenario, policy: &Policy, until: Instant, rng: &mut Rng) {
    let until_ms = until.as_millis();
    let nodes: Vec<_> = scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    // The checkers do not enforce deadlines while a long-lasting fault delays requests. All such faults
    // therefore go into the same runs, so that the other runs still check deadlines.
    let has_delays = policy.unsynced_rate > 0;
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
        | BuggifyPoint::EarlyHubProgress => (scenario.has_leaders(), (1, 4)),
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
            | BuggifyPoint::EarlyHubProgress
            | BuggifyPoint::EarlyUnloggedRetry
            | BuggifyPoint::OrphanedSnapshotPiece
            | BuggifyPoint::RefuseUnloggedPublish
            | BuggifyPoint::SkipUnloggedBackoff
            | BuggifyPoint::SmallMigrationChunks
            | BuggifyPoint::SmallUnloggedBatches
    )
}
