//! The ingredients that set thresholds, limits and clocks.

use super::builder::ArchiveBuilder;
use sim::scenario::{FaultKind, Threshold};

pub(super) fn short_interval(builder: &mut ArchiveBuilder<'_>) {
    let min_ms = if builder.is_light { 2_000 } else { 900 };
    builder.lower(Threshold::ArchiveIntervalMs, min_ms, 4_000);
}

pub(super) fn few_listed_imports(builder: &mut ArchiveBuilder<'_>) {
    builder.lower(Threshold::ArchiveImports, 1, 2);
}

/// Lets an hour end while the sensors publish. By default, a run begins with an hour.
pub(super) fn end_of_an_hour(builder: &mut ArchiveBuilder<'_>) {
    let founding_ms = if builder.is_cluster() { 3_000 } else { 0 };
    let early_ms = founding_ms + builder.rng.between(1_000, 5_000);
    builder.scenario.topology.nodes.iter_mut().for_each(|node| node.wall_ms -= early_ms);
}

/// Makes one clock wrong from the start, or lets it jump. Half of the errors are corrected.
pub(super) fn wrong_clocks(builder: &mut ArchiveBuilder<'_>) {
    let (node, at_ms) = (builder.any_node(), builder.any_time(2_000));
    let error_ms: i64 = builder.pick(&[700, 2_500, 10_000, 3_600_000, 30 * 86_400_000]);
    let by_ms = builder.pick(&[error_ms, -error_ms]);
    if builder.rng.chance(1, 2) {
        builder.fault(at_ms, 0, FaultKind::WallJump { node, by_ms });
    } else {
        for spec in builder.scenario.topology.nodes.iter_mut().filter(|spec| spec.node == node) {
            spec.wall_ms = spec.wall_ms.saturating_add_signed(by_ms);
        }
    }
    if builder.rng.chance(1, 2) {
        builder.fault(at_ms + 1_500, 0, FaultKind::WallJump { node, by_ms: -by_ms });
    }
}

/// Makes the queue of an absent holder overflow.
pub(super) fn short_queues(builder: &mut ArchiveBuilder<'_>) {
    let messages_max = builder.pick(&[4, 8, 20]);
    builder.scenario.topology.nodes.iter_mut().for_each(|node| node.limits.queue_messages_max = messages_max);
}

/// Lets the members delete an absent holder's queue. That also needs a backlog near its budget, which other
/// traits provide in a swarm.
pub(super) fn deletable_queues(builder: &mut ArchiveBuilder<'_>) {
    builder.lower(Threshold::ArchiveQueueBytes, 200, 2_000);
    if !builder.is_light {
        builder.lower(Threshold::MessageSegmentBytes, 100, 400);
        builder.lower(Threshold::BacklogMemoryBytes, 1_000, 6_000);
    }
}
