//! How far the wrong clocks of a run may have shifted what expires.

use super::fault_timeline::FaultTimeline;
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use sim::history::History;
use sim::scenario::{FaultKind, Scenario};

/// How long a node must be up after its wall clock was set, so that it surely noticed and recorded
/// the change. A node with nothing else to do checks its clock every four seconds.
const NOTICED_AFTER: Duration = Duration::from_secs(6);

/// A node ignores a smaller step of its wall clock.
const STEP_MS: u64 = 100;

/// How much the nodes' clocks may be wrong over the whole run. Only errors that affect expiry
/// count.
pub(super) fn slack(ground: &FaultTimeline<'_>, history: &History, scenario: &Scenario) -> Duration {
    let slack_ms = ground.windows.iter().map(|window| {
        let lasted_ms = window.until.as_millis().saturating_sub(window.from.as_millis());
        match window.kind {
            FaultKind::WallJump { node, by_ms } if is_noticed(ground, history, *node, window.from) => {
                by_ms.unsigned_abs().min(STEP_MS)
            }
            FaultKind::WallJump { by_ms, .. } => by_ms.unsigned_abs(),
            FaultKind::ClockRate { ppm, .. } => lasted_ms * u64::from(ppm.unsigned_abs()) / 1_000_000 + 1,
            _ => 0,
        }
    });
    Duration::from_millis(slack_ms.sum::<u64>() + apart_ms(ground, history, scenario))
}

/// The total length of all pauses. A paused node acts late, although its clock keeps running.
pub(super) fn paused(ground: &FaultTimeline<'_>) -> Duration {
    let pauses = ground.windows.iter().filter(|window| matches!(window.kind, FaultKind::Pause { .. }));
    Duration::from_millis(
        pauses.map(|pause| pause.until.as_millis().saturating_sub(pause.from.as_millis())).sum(),
    )
}

/// How much the nodes' wall clocks differ at the start of the run, if that matters. After a whole
/// shard was down, its next leader goes by that leader's own clock. A leader that has been a member
/// of the shard for a while knows how far its clock is from the shard's time. If all nodes know
/// that, at most `STEP_MS` remains.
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

/// The first time at which a node that is up at `at` can record its clock. Its program must be able
/// to do that, and its cluster must have reached the level for it.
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
