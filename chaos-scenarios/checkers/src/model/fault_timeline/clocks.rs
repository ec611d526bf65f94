//! The clock errors of a run, which make timers fire early or late.

use super::FaultTimeline;
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use sim::history::History;
use sim::scenario::{FaultKind, Scenario};

/// How long a node must be up after its wall clock was set, so that it surely noticed and recorded
/// the change. A node with nothing else to do checks its clock every four seconds.
const NOTICED_AFTER: Duration = Duration::from_secs(6);

/// A node ignores a step of its wall clock that is smaller than this.
const STEP_MS: u64 = 100;

/// The clock faults and the pauses of a run.
#[derive(Debug, Default)]
pub(super) struct ClockErrors {
    /// The start, the end and the deviation in parts per million of each wrong clock rate.
    drifts: Vec<(Instant, Instant, u32)>,
    /// When each wall clock jump or initial skew occurred, and by how much it can shift expiry times.
    steps: Vec<(Instant, Duration)>,
    pauses: Vec<(Instant, Instant)>,
}

impl ClockErrors {
    pub(super) fn new(ground: &FaultTimeline<'_>, history: &History, scenario: &Scenario) -> Self {
        let initial_skew = (Instant::ZERO, Duration::from_millis(apart_ms(ground, history, scenario)));
        let mut errors = ClockErrors { steps: vec![initial_skew], ..ClockErrors::default() };
        for window in &ground.windows {
            match *window.kind {
                FaultKind::WallJump { node, by_ms } => {
                    let limit_ms =
                        if is_noticed(ground, history, node, window.from) { STEP_MS } else { u64::MAX };
                    errors
                        .steps
                        .push((window.from, Duration::from_millis(by_ms.unsigned_abs().min(limit_ms))));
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
        let steps = self.steps.iter().filter(|(at, _)| *at <= until).map(|(_, step)| *step);
        steps.sum::<Duration>() + self.drift(Instant::ZERO, until)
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
    let risen = history.events().find(|(_, whose, event)| {
        *whose == node
            && matches!(event, Event::LevelRisen { level } if *level >= FeatureLevel::OWNED_SESSIONS)
    });
    risen.map(|(risen_at, ..)| risen_at.max(at))
}
