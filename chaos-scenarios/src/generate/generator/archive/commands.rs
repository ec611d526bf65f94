//! The ingredients that consist of the operator's commands.

use super::builder::{ArchiveBuilder, FIRST_FILTER, TOPICS};
use sim::scenario::ArchiveCommand;

const YEAR_S: u32 = 365 * 86_400;

/// Starts the archive. A swarm may take a node down that early, so its operator repeats the command.
pub(super) fn first_filter(builder: &mut ArchiveBuilder<'_>) {
    let at_ms = builder.period.min + builder.rng.between(20, 300);
    let keep_s = builder.pick(&[None, None, Some(YEAR_S)]);
    let command = ArchiveCommand::AddFilter { filter: FIRST_FILTER.to_owned(), keep_s };
    if builder.is_light {
        builder.command(at_ms + 800, command.clone());
    }
    builder.command(at_ms, command);
}

pub(super) fn further_filters(builder: &mut ArchiveBuilder<'_>) {
    for _ in 0..builder.repetitions(3) {
        let at_ms = builder.rng.between(builder.period.min + 300, builder.period.max - 2_000);
        let filter = builder.any_filter();
        add_filter(builder, at_ms, filter);
    }
}

pub(super) fn retention_changes(builder: &mut ArchiveBuilder<'_>) {
    for _ in 0..builder.repetitions(3) {
        let at_ms = builder.any_time(500);
        add_filter(builder, at_ms, FIRST_FILTER.to_owned());
    }
}

/// Removes a filter, and mostly adds it again.
pub(super) fn removal(builder: &mut ArchiveBuilder<'_>) {
    let (at_ms, filter) = (builder.any_time(2_000), builder.any_filter());
    if filter != FIRST_FILTER {
        add_filter(builder, at_ms - 1_000, filter.clone());
    }
    builder.command(at_ms, ArchiveCommand::RemoveFilter(filter.clone()));
    if builder.rng.chance(2, 3) {
        let pause_ms = builder.pick(&[20, 400, 1_500]);
        add_filter(builder, at_ms + pause_ms, filter);
    }
}

/// Deletes readings, and withdraws some of the deletions.
pub(super) fn deletions(builder: &mut ArchiveBuilder<'_>) {
    for _ in 0..builder.repetitions(3) {
        let at_ms = builder.any_time(500);
        let filter = builder.pick(&["lab/a", "lab/a", "lab/b", "+/a", FIRST_FILTER]).to_owned();
        let age_max_ms = builder.rng.chance(1, 3).then(|| builder.rng.between(500, 3_000));
        builder.command(at_ms, ArchiveCommand::Delete { filter: filter.clone(), age_max_ms });
        if builder.rng.chance(1, 3) {
            let pause_ms = builder.pick(&[50, 500, 2_000]);
            builder.command(at_ms + pause_ms, ArchiveCommand::Undelete(filter));
        }
    }
}

pub(super) fn imports(builder: &mut ArchiveBuilder<'_>) {
    for _ in 0..builder.repetitions(4) {
        let at_ms = builder.any_time(500);
        import(builder, at_ms);
    }
}

/// Updates the backup, and sometimes imports it although nothing is lost.
pub(super) fn backups(builder: &mut ArchiveBuilder<'_>) {
    let mut at_ms = builder.any_time(3_000);
    for _ in 0..builder.repetitions(3) {
        builder.command(at_ms, ArchiveCommand::Backup);
        at_ms += builder.rng.between(300, 1_200);
    }
    if builder.rng.chance(1, 2) {
        builder.command(at_ms, ArchiveCommand::Restore);
    }
}

/// Exports at random times. Three exports at once make copies busy.
pub(super) fn exports(builder: &mut ArchiveBuilder<'_>) {
    for _ in 0..1 + builder.repetitions(5) {
        let at_ms = builder.any_time(100);
        let count = if !builder.is_light && builder.rng.chance(1, 8) { 3 } else { 1 };
        for _ in 0..count {
            let node = builder.any_node();
            builder.export_at(at_ms, node);
        }
    }
}

/// Adds a filter whose readings stay for ever, outlast the run, or expire during it.
pub(super) fn add_filter(builder: &mut ArchiveBuilder<'_>, at_ms: u64, filter: String) {
    let short_s = builder.pick(&[2, 3, 4, 6]);
    let keep_s = builder.pick(&[None, None, None, Some(YEAR_S), Some(3_600), Some(short_s), Some(short_s)]);
    builder.command(at_ms, ArchiveCommand::AddFilter { filter, keep_s });
}

/// Imports readings that end about now, span the start of an hour, or are hours old.
pub(super) fn import(builder: &mut ArchiveBuilder<'_>, at_ms: u64) {
    let topic = builder.pick(if builder.is_light { &TOPICS[..3] } else { &TOPICS[..] }).to_owned();
    let readings: u16 = builder.pick(&[1, 5, 12, 30]);
    let age_s = u32::from(readings) + builder.pick::<u32>(&[0, 0, 60, 3_597, 5 * 3_600]);
    builder.command(at_ms, ArchiveCommand::Import { topic, readings, age_s });
}
