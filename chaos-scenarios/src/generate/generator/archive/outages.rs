//! The ingredients that take holders away, or change the members.

use super::builder::{ArchiveBuilder, FIRST_FILTER};
use super::commands::{add_filter, import};
use crate::generate::generator::cluster::{self, members, upgrades};
use sim::scenario::{ArchiveCommand, FaultKind};

/// Takes a node away, while the operator issues commands at the others.
pub(super) fn absence(builder: &mut ArchiveBuilder<'_>) {
    let (node, from_ms) = (builder.any_node(), builder.any_time(2_500));
    let kinds = [
        FaultKind::Kill { node },
        FaultKind::PowerLoss { node },
        FaultKind::Stop { node },
        FaultKind::Pause { node },
        FaultKind::Isolate { node },
    ];
    let kind = builder.pick(if builder.is_cluster() { &kinds[..] } else { &kinds[..4] });
    let length_ms = builder.pick::<u64>(&[100, 1_000, 3_000, 4_500]).min(builder.period.max - 200 - from_ms);
    builder.fault(from_ms, length_ms, kind);
    if !builder.is_cluster() || length_ms < 1_000 {
        return;
    }
    let members = builder.nodes.clone();
    builder.nodes.retain(|other| *other != node);
    // The others may first have to elect a leader.
    miss_commands(builder, from_ms + length_ms / 2, from_ms + length_ms - 150);
    builder.nodes = members;
}

fn miss_commands(builder: &mut ArchiveBuilder<'_>, first_ms: u64, last_ms: u64) {
    if builder.rng.chance(1, 2) {
        let filter = builder.pick(&["hall/#", "yard/+", "#"]).to_owned();
        add_filter(builder, first_ms, filter.clone());
        if builder.rng.chance(1, 2) {
            builder.command(last_ms, ArchiveCommand::RemoveFilter(filter));
        }
    }
    if builder.rng.chance(1, 3) {
        let filter = builder.pick(&["lab/a", FIRST_FILTER]).to_owned();
        builder.command(first_ms, ArchiveCommand::Delete { filter: filter.clone(), age_max_ms: None });
        if builder.rng.chance(1, 3) {
            builder.command(last_ms, ArchiveCommand::Undelete(filter));
        }
    }
    for _ in 0..builder.pick(&[0, 0, 0, 1, 3]) {
        let at_ms = builder.rng.between(first_ms, last_ms);
        import(builder, at_ms);
    }
}

/// Ends a holder before it has acknowledged the readings that it has just deleted, so that its queue repeats them.
pub(super) fn crash_after_deletion(builder: &mut ArchiveBuilder<'_>) {
    let (node, at_ms) = (builder.any_node(), builder.any_time(2_500));
    builder.command(at_ms, ArchiveCommand::Delete { filter: FIRST_FILTER.to_owned(), age_max_ms: None });
    let kind = builder.pick(&[FaultKind::Kill { node }, FaultKind::PowerLoss { node }]);
    let delay_ms = builder.rng.between(10, 150);
    builder.fault(at_ms + delay_ms, 100, kind);
}

pub(super) fn partition(builder: &mut ArchiveBuilder<'_>) {
    if builder.is_cluster() {
        let kind = cluster::split(&mut builder.rng, &builder.nodes);
        let (from_ms, length_ms) = (builder.any_time(1_000), builder.pick(&[300, 1_500, 3_500]));
        builder.fault(from_ms, length_ms, kind);
    }
}

pub(super) fn blackout(builder: &mut ArchiveBuilder<'_>) {
    let at_ms = builder.any_time(1_500);
    for (from_ms, until_ms, kind) in cluster::blackout(&mut builder.rng, &builder.nodes, at_ms) {
        builder.fault(from_ms, until_ms - from_ms, kind);
    }
}

pub(super) fn rolling_upgrade(builder: &mut ArchiveBuilder<'_>) {
    if builder.is_cluster() {
        let mut old = cluster::shuffled(&mut builder.rng, &builder.nodes);
        old.truncate(builder.pick(&[1, 2, usize::MAX]));
        let span = (builder.period.min + 1_000, builder.period.max - builder.pick::<u64>(&[200, 2_500]));
        upgrades::roll(builder.scenario, &mut builder.rng, &old, span);
    }
}

/// Drains, adds, removes or replaces a member.
pub(super) fn membership_change(builder: &mut ArchiveBuilder<'_>) {
    if !builder.is_cluster() {
        return;
    }
    let (node, at_ms) = (builder.any_node(), builder.any_time(2_500));
    match builder.rng.below(6) {
        0 => builder.fault(at_ms, 3_000, FaultKind::Drain { node }),
        1 => {
            builder.fault(at_ms, 50, FaultKind::Wipe { node });
            members::replace(builder.scenario, at_ms + builder.rng.between(500, 2_000), node, true);
        }
        _ => members::change(builder.scenario, &mut builder.rng),
    }
}
