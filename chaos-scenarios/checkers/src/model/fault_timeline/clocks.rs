//! The clock errors of a run, which make timers fire early or late.

use super::FaultTimeline;
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use sim::history::{History, What};
use sim::scenario::{Architecture, FaultKind, Scenario};

/// How long a node must be up after its wall clock was set, so that it surely noticed and recorded
/// the change. A node with nothing else to do checks its clock every four seconds.
const NOTICED_AFTER: Duration = Duration::from_secs(6);

/// A node ignores a step of its wall clock that is smaller than this.
const STEP_MS: u64 = 100;

/// A new leader keeps its own estimate of shard time if the majority's differs by at most this much.
const TOLERANCE_MS: u64 = 10_000;

/// The feature level from which a downtime needs the agreement of a majority.
const AGREEMENT_LEVEL: FeatureLevel = FeatureLevel::new(5);

/// The clock faults and the pauses of a run.
#[derive(Debug, Default)]
pub(super) struct ClockErrors {
    /// The start, the end and the deviation in parts per million of each wrong clock rate.
    drifts: Vec<(Instant, Instant, u32)>,
    /// By how much the initial skew between the wall clocks can shift expiry times.
    skew: Duration,
    /// The node and the time of each wall clock jump, and by how much the jump can shift expiry times.
    steps: Vec<(NodeId, Instant, Duration)>,
    pauses: Vec<(Instant, Instant)>,
    /// The forward jumps on restarted nodes, which may count as corrections of a downtime.
    corrections: Vec<(Instant, Duration)>,
}

impl ClockErrors {
    pub(super) fn new(ground: &FaultTimeline<'_>, history: &History, scenario: &Scenario) -> Self {
        let skew = Duration::from_millis(apart_ms(ground, history, scenario));
        let mut errors = ClockErrors { skew, ..ClockErrors::default() };
        for window in &ground.windows {
            match *window.kind {
                FaultKind::WallJump { node, by_ms } => {
                    let is_outvoted = is_outvoted(ground, history, scenario, node, window.from);
                    let limit_ms = match (is_noticed(ground, history, node, window.from), is_outvoted) {
                        (true, _) => STEP_MS,
                        (false, true) if by_ms > 0 => TOLERANCE_MS,
                        // In a bare majority, a slow clock can hide the time since the last entry.
                        (false, true) => TOLERANCE_MS + ground.last_at.as_millis(),
                        (false, false) => u64::MAX,
                    };
                    if by_ms > 0 && !is_outvoted && !ground.is_up_throughout(node, Instant::ZERO, window.from)
                    {
                        errors.corrections.push((window.from, Duration::from_millis(by_ms.unsigned_abs())));
                    }
                    errors.steps.push((
                        node,
                        window.from,
                        Duration::from_millis(by_ms.unsigned_abs().min(limit_ms)),
                    ));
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
        let steps = self.steps.iter().filter(|(node, at, _)| *at <= until && is_read(*node, *at));
        self.skew + steps.map(|(.., step)| *step).sum::<Duration>() + self.drift(Instant::ZERO, until)
    }

    /// The sum of the possible corrections of downtimes up to `until`.
    pub(super) fn corrections(&self, until: Instant) -> Duration {
        self.corrections.iter().filter(|(at, _)| *at <= until).map(|(_, step)| *step).sum()
    }

    /// The total length of the pauses that overlap an interval. A paused node acts late, although its clock
    /// keeps running.
    pub(super) fn paused(&self, from: Instant, until: Instant) -> Duration {
        let pauses = self.pauses.iter().filter(|(begin, end)| *begin <= until && from <= *end);
        pauses.map(|(begin, end)| end.saturating_since(*begin)).sum()
    }
}

/// The initial skew between the nodes' wall clocks, as far as it can shift expiry times. The skew matters
/// after all replicas of a shard were down, because the next leader then reads its own wall clock. Once every
/// node has recorded its offset from the shard's clock, at most `STEP_MS` of the skew remains.
fn apart_ms(ground: &FaultTimeline<'_>, history: &History, scenario: &Scenario) -> u64 {
    let nodes = &scenario.topology.nodes;
    let walls = nodes.iter().map(|node| node.wall_ms);
    let apart_ms = walls.clone().max().unwrap_or(0) - walls.min().unwrap_or(0);
    let is_new_member = |kind: &FaultKind| {
        matches!(kind, FaultKind::Join { .. } | FaultKind::Replace { .. } | FaultKind::Wipe { .. })
    };
    let all_know = !ground.windows.iter().any(|window| is_new_member(window.kind))
        && nodes.iter().all(|spec| is_noticed(ground, history, spec.node, Instant::ZERO));
    if all_know { apart_ms.min(STEP_MS) } else { apart_ms }
}

/// Whether the other replicas of every shard are a majority with reliable clocks when that of `node` jumps at
/// `at`.
fn is_outvoted(
    ground: &FaultTimeline<'_>,
    history: &History,
    scenario: &Scenario,
    node: NodeId,
    at: Instant,
) -> bool {
    let nodes: Vec<_> = scenario.topology.nodes.iter().filter(|spec| !spec.joins).collect();
    let is_replicated = matches!(scenario.architecture, Architecture::Ownership { replicas: 3.., .. });
    let weakens_majority = ground.windows.iter().any(|window| match *window.kind {
        FaultKind::WallJump { node: other, by_ms } => other != node && by_ms > 0,
        FaultKind::Wipe { .. } | FaultKind::SetReplicas { .. } => true,
        _ => false,
    });
    let mut later = history.records.iter().skip_while(|record| record.at < at);
    let has_old_member =
        later.any(|it| matches!(it.what, What::Cluster { level, .. } if level < AGREEMENT_LEVEL));
    let has_risen =
        |member| risen_at(history, member, AGREEMENT_LEVEL).is_some_and(|risen_at| risen_at <= at);
    is_replicated
        && nodes.len() >= 3
        && !weakens_majority
        && !has_old_member
        && nodes.iter().all(|spec| has_risen(spec.node))
}

/// Whether the node was up and able to write for long enough after `at` to notice that its wall
/// clock was set.
fn is_noticed(ground: &FaultTimeline<'_>, history: &History, node: NodeId, at: Instant) -> bool {
    let Some(able_at) = able_at(ground, history, node, at) else { return false };
    let until = able_at + NOTICED_AFTER;
    let hindered = ground.windows.iter().any(|window| {
        let hinders = matches!(
            window.kind,
            FaultKind::Pause { node: whose }
            | FaultKind::DiskFull { node: whose }
            | FaultKind::FailWrite { node: whose }
            | FaultKind::FailSync { node: whose } if *whose == node
        );
        hinders && window.from <= until && at <= window.until
    });
    !hindered && ground.is_up_throughout(node, at, until)
}

/// The first time, from `at` on, at which `node` can record the offset between its wall clock and a shard's
/// clock. Both the node's build and its cluster need feature level 2 for that.
fn able_at(ground: &FaultTimeline<'_>, history: &History, node: NodeId, at: Instant) -> Option<Instant> {
    if !ground.is_cluster() {
        return (ground.program(node, at) >= FeatureLevel::OWNED_SESSIONS).then_some(at);
    }
    risen_at(history, node, FeatureLevel::OWNED_SESSIONS).map(|risen_at| risen_at.max(at))
}

/// When `node` learned that its cluster has at least the feature level `least`.
fn risen_at(history: &History, node: NodeId, least: FeatureLevel) -> Option<Instant> {
    let risen = history.events().find(|(_, whose, event)| {
        *whose == node && matches!(event, Event::LevelRisen { level } if *level >= least)
    });
    risen.map(|(at, ..)| at)
}
