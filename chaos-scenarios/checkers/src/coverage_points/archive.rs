//! Coverage points of the archive.

use crate::model::Model;
use sim::history::ArchiveExport;
use sim::scenario::ArchiveCommand;

/// The successful commands that `is_wanted` accepts.
pub(super) fn commands(model: &Model<'_>, is_wanted: fn(&ArchiveCommand) -> bool) -> usize {
    model.archive.commands.iter().filter(|it| it.success().is_some() && is_wanted(it.command)).count()
}

/// The successful exports that `is_wanted` accepts.
pub(super) fn exports(model: &Model<'_>, is_wanted: fn(&ArchiveExport) -> bool) -> usize {
    model.archive.exports().iter().filter(|it| !it.is_backup && is_wanted(it.output)).count()
}

/// The successful restores of a backup that has readings.
pub(super) fn restores(model: &Model<'_>) -> usize {
    let exports = model.archive.exports();
    let Some(backup) = exports.iter().find(|it| it.is_backup && !it.output.readings.is_empty()) else {
        return 0;
    };
    let later = model.archive.commands.iter().filter(|it| it.submitted > backup.answered);
    later.filter(|it| *it.command == ArchiveCommand::Restore && it.success().is_some()).count()
}
