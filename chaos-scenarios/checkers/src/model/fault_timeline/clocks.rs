//! The clock errors of a run, which make timers fire early or late.

use super::FaultTimeline;
use crate::model::availability::NEVER;
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use sim::history::History;
use sim::scenario::{Architecture, FaultKind, Scenario};

/// How long a node must be up after its wall clock was set, so that it surely noticed and recorded
/// the change. A node with nothing else to do checks its clock every four seconds.
const NOTICED_AFTER: Duration = Duration::from_secs(6);

/// The same for a member of a healthy cluster, which checks its clock at every heartbeat.
const NOTICED_BY_MEMBER_AFTER: Duration = Duration::from_secs(3);

/// A node ignores a step of its wall clock that is smaller than this.
const STEP_MS: u64 = 100;

/// A new leader keeps its own estimate of shard time if the majority's differs by at most this much.
const TOLERANCE_MS: u64 = 10_000;

/// The clock faults and the pauses of a run.
#[derive(Debug, Default)]
pub(super) struct ClockErrors {
    /// The start, the end and the deviation in parts per million of each wrong clock rate.
    drifts: Vec<(Instant, Instant, u32)>,
    /// For each node, by how much its wall clock's initial skew can shift expiry times.
    skews: Vec<(NodeId, Duration)>,
    steps: Vec<ClockJump>,
    pauses: Vec<(Instant, Instant)>,
    /// The forward jumps on restarted nodes, which may count as corrections of a downtime.
    corrections: Vec<(Instant, Duration)>,
}

/// A jump of a wall clock.
#[derive(Debug)]
struct ClockJump {
    node: NodeId,
    at: Instant,
    /// By how much the jump can shift expiry times.
    error: Duration,
    /// The time until which the other replicas outvote the clock, and the error that remains.
    outvoted: (Instant, Duration),
}

impl ClockErrors {
    pub(super) fn new(faults: &FaultTimeline<'_>, history: &History, scenario: &Scenario) -> Self {
        let mut errors = ClockErrors { skews: skews(faults, history, scenario), ..ClockErrors::default() };
        for window in &faults.windows {
            match *window.kind {
                FaultKind::WallJump { node, by_ms } => {
                    let (at, size) = (window.from, |limit_ms: u64| {
                        Duration::from_millis(by_ms.unsigned_abs().min(limit_ms))
                    });
                    let outvoted_until = outvoted_until(faults, history, scenario, node, at);
                    let error = size(if is_noticed(faults, history, node, at) { STEP_MS } else { u64::MAX });
                    // In a bare majority, a slow clock can hide the time since the last entry.
                    let remainder =
                        size(TOLERANCE_MS + if by_ms > 0 { 0 } else { faults.last_at.as_millis() });
                    if by_ms > 0
                        && outvoted_until < NEVER
                        && !faults.is_up_throughout(node, Instant::ZERO, at)
                    {
                        errors.corrections.push((at.max(outvoted_until), size(u64::MAX)));
                    }
                    errors.steps.push(ClockJump {
                        node,
                        at,
                        error,
                        outvoted: (outvoted_until, remainder.min(error)),
                    });
                }
                FaultKind::ClockRate { ppm, .. } => {
                    errors.drifts.push((window.from, window.until, ppm.unsigned_abs()));
                }
                FaultKind::Pause { .. } => errors.pauses.push((window.from, window.until)),
                _ => {}
            }
        }
        errors
    }

    /// The drift of all monotonic clocks between two times.
    pub(super) fn drift(&self, from: Instant, until: Instant) -> Duration {
        let active = self.drifts.iter().filter(|(begin, end, _)| *begin <= until && from <= *end);
        let drifts = active.map(|&(begin, end, ppm)| {
            end.min(until).saturating_since(begin.max(from)) * ppm / 1_000_000 + Duration::from_millis(1)
        });
        drifts.sum()
    }

    /// The error of a time that is derived from a wall clock at or before `until`.
    pub(super) fn with_wall_clocks(&self, until: Instant) -> Duration {
        self.with_steps(until, |_, _| true)
    }

    /// Like [`Self::with_wall_clocks`], but a jump counts only if `is_read` holds for its node and time.
    pub(super) fn with_steps(&self, until: Instant, is_read: impl Fn(NodeId, Instant) -> bool) -> Duration {
        let steps = self.steps.iter().filter(|step| step.at <= until && is_read(step.node, step.at));
        let errors = steps.map(|step| if until < step.outvoted.0 { step.outvoted.1 } else { step.error });
        let skews = self.skews.iter().filter(|(node, _)| is_read(*node, Instant::ZERO));
        skews.map(|(_, skew)| *skew).max().unwrap_or_default()
            + errors.sum::<Duration>()
            + self.drift(Instant::ZERO, until)
    }

    /// The sum of the possible corrections of downtimes up to `until`.
    pub(super) fn corrections(&self, until: Instant) -> Duration {
        self.corrections.iter().filter(|(at, _)| *at <= until).map(|(_, step)| *step).sum()
    }

    /// The total length of the pauses that overlap an interval, from its start on. A paused node acts late, although its clock
    /// keeps running.
    pub(super) fn paused(&self, from: Instant, until: Instant) -> Duration {
        let pauses = self.pauses.iter().filter(|(begin, end)| *begin <= until && from <= *end);
        pauses.map(|(begin, end)| end.saturating_since(from.max(*begin))).sum()
    }
}

/// The initial skew of each node's wall clock, as far as it can shift expiry times. The skew matters after all
/// replicas of a shard were down, because the next leader then reads its own wall clock. Once a node has recorded
/// its offset from the shard's clock, at most `STEP_MS` of the skew remains.
fn skews(faults: &FaultTimeline<'_>, history: &History, scenario: &Scenario) -> Vec<(NodeId, Duration)> {
    let nodes = &scenario.topology.nodes;
    let walls = nodes.iter().map(|node| node.wall_ms);
    let apart_ms = walls.clone().max().unwrap_or(0) - walls.min().unwrap_or(0);
    let is_new_member = |kind: &FaultKind| {
        matches!(kind, FaultKind::Join { .. } | FaultKind::Replace { .. } | FaultKind::Wipe { .. })
    };
    let has_new_member = faults.windows.iter().any(|window| is_new_member(window.kind));
    let skew = |node| {
        let is_recorded =
            apart_ms == 0 || !has_new_member && is_noticed(faults, history, node, Instant::ZERO);
        Duration::from_millis(if is_recorded { apart_ms.min(STEP_MS) } else { apart_ms })
    };
    nodes.iter().map(|spec| (spec.node, skew(spec.node))).collect()
}

/// The time until which the other replicas of every shard are a majority with reliable clocks, after that of
/// `node` has jumped at `at`.
fn outvoted_until(
    faults: &FaultTimeline<'_>,
    history: &History,
    scenario: &Scenario,
    node: NodeId,
    at: Instant,
) -> Instant {
    let nodes: Vec<_> = scenario
        .topology
        .nodes
        .iter()
        .filter(|spec| !spec.joins && scenario.site_of(spec.node) == scenario.site_of(node))
        .collect();
    let is_replicated = matches!(scenario.architecture, Architecture::Ownership { replicas: 3.., .. });
    // The jump has no effect before a process or a new replica reads the clock.
    let mut restarts = faults.outages.iter().filter(|(whose, _, up)| *whose == node && at <= *up);
    let read_at = match restarts.next() {
        Some((_, down, _)) if !faults.may_have_new_replica(*down) => at.max(*down),
        _ => at,
    };
    let has_started = |member| serves_from(history, member).is_some_and(|from| from <= read_at);
    if !is_replicated || nodes.len() < 3 || !nodes.iter().all(|spec| has_started(spec.node)) {
        return Instant::ZERO;
    }
    let weakening = faults.windows.iter().filter(|window| match *window.kind {
        FaultKind::WallJump { node: other, by_ms } => other != node && by_ms > 0,
        FaultKind::Wipe { .. } | FaultKind::SetReplicas { .. } => true,
        _ => false,
    });
    weakening.map(|window| window.from).fold(NEVER, Instant::min)
}

/// Whether the node was up and able to write for long enough after `at` to notice that its wall
/// clock was set.
fn is_noticed(faults: &FaultTimeline<'_>, history: &History, node: NodeId, at: Instant) -> bool {
    let serves_from = if faults.is_cluster() { serves_from(history, node) } else { Some(at) };
    let Some(able_at) = serves_from.map(|from| from.max(at)) else { return false };
    let soon = able_at + NOTICED_BY_MEMBER_AFTER;
    let is_impaired =
        |kind: &FaultKind| kind.client().is_none() && !matches!(kind, FaultKind::WallJump { .. });
    let is_healthy = faults.scenario.has_leaders()
        && faults.scenario.site_of(node) == 0
        && !faults.windows.iter().any(|window| window.overlaps(at, soon) && is_impaired(window.kind));
    let until = if is_healthy { soon } else { able_at + NOTICED_AFTER };
    let hindered = faults.windows.iter().any(|window| {
        let hinders = matches!(
            window.kind,
            FaultKind::Pause { node: whose }
            | FaultKind::DiskFull { node: whose }
            | FaultKind::FailWrite { node: whose }
            | FaultKind::FailSync { node: whose } if *whose == node
        );
        hinders && window.from <= until && at <= window.until
    });
    !hindered && faults.is_up_throughout(node, at, until)
}

/// When the member `node` first learned that its cluster serves clients.
fn serves_from(history: &History, node: NodeId) -> Option<Instant> {
    let risen = history.events().find(|(_, whose, event)| {
        *whose == node
            && matches!(event, Event::LevelRisen { level } if *level >= FeatureLevel::OLDEST_SERVED)
    });
    risen.map(|(at, ..)| at)
}
