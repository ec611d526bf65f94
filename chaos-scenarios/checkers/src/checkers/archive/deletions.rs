//! Checks that deleted readings stay deleted, that no others are purged, and that the policy obeys the operator.

use super::clocks::WallClocks;
use super::conditions::{LOST_LOG, may_lose_log};
use super::owed::{Reading, owed_from};
use super::removal::may_be_removed;
use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::model::Model;
use crate::model::archive::{IssuedCommand, covers, key_of};
use broker_core::internal::archive::ArchivePolicy;
use sim::history::{ArchiveAnswer, HEALTH_SAMPLE_PERIOD, RowChange};
use sim::scenario::ArchiveCommand;

pub(super) fn first_violation(model: &Model<'_>) -> Option<Violation> {
    wrong_purge(model).or_else(|| {
        if may_lose_log(model) {
            model.cases.exempt_run(LOST_LOG);
            return None;
        }
        model
            .archive
            .commands
            .iter()
            .find_map(|it| returned_reading(model, it).or_else(|| wrong_policy(model, it)))
    })
}

fn wrong_purge(model: &Model<'_>) -> Option<Violation> {
    let clocks = WallClocks::new(model);
    for (key, changes) in &model.archive.rows {
        // A later purge has every cause that the first one had.
        let Some(&(index, node, _)) = changes.iter().find(|it| it.2 == RowChange::Purged) else { continue };
        let reading = Reading::of(*key);
        model.cases.judged("purged rows");
        if !may_be_removed(model, &clocks, reading, (0, index)) {
            let policy = model.archive.policies.iter().rfind(|it| it.0 < index).map(|it| it.0);
            let last = model.archive.commands.iter().rfind(|it| {
                it.submitted < index
                    && matches!(it.command, ArchiveCommand::Delete { .. } | ArchiveCommand::AddFilter { .. })
            });
            let after = last.map_or_else(String::new, |command| format!(" after {command}"));
            let what = format!("node {node} purged {reading}{after}, but it was neither deleted nor expired");
            let causes = policy.into_iter().chain(last.map(|it| it.submitted)).chain([changes[0].0]);
            return Some(Violation::at(model, index, what).about(reading.tag).after(causes));
        }
    }
    None
}

/// A reading that `delete` has deleted, in a later export.
fn returned_reading(model: &Model<'_>, delete: &IssuedCommand<'_>) -> Option<Violation> {
    let (deleted, ArchiveAnswer::Deleted(deletion)) = delete.success()? else { return None };
    let log = &model.archive;
    for export in log.exports().into_iter().filter(|it| deleted < it.command.submitted) {
        let may_be_withdrawn = log.commands.iter().any(|it| {
            it.undeletes(&deletion.filter) && it.may_act_between(delete.submitted, export.answered)
        });
        if !is_judged!(model, "exports after a deletion",
            export.is_backup || export.output.is_partial => "a backup or a partial export",
            may_be_withdrawn => "the deletion may be withdrawn",
        ) {
            continue;
        }
        let returned = export.output.readings.iter().find(|row| {
            let message =
                row.message.and_then(|tag| model.published.get(&tag)).filter(|it| it.sent.len() == 1);
            let is_earlier = |index| index < delete.submitted;
            covers(&deletion.filter, &row.topic)
                && (deletion.since_ms..deletion.until_ms).contains(&row.arrived_ms)
                && (log.first_stored(key_of(row)).is_some_and(is_earlier)
                    || message.and_then(|it| owed_from(model, it)).is_some_and(is_earlier))
        });
        if let Some(row) = returned {
            let reading = Reading::of(key_of(row));
            let what =
                format!("{reading} was deleted by {delete}, but is in the output of {}", export.command);
            let causes = [delete.submitted, deleted, export.command.submitted];
            return Some(Violation::at(model, export.answered, what).about(row.message).after(causes));
        }
    }
    None
}

/// A policy that lacks the effect of the successful `command`, although no other command can have undone it.
fn wrong_policy(model: &Model<'_>, command: &IssuedCommand<'_>) -> Option<Violation> {
    let ((answered, answer), log) = (command.success()?, &model.archive);
    let due = model.index_at(model.at(answered) + HEALTH_SAMPLE_PERIOD);
    let current = log.policies.partition_point(|it| it.0 < due).saturating_sub(1);
    let rivals = Vec::from_iter(log.commands.iter().filter(|it| may_undo(it, command)));
    for &(index, policy) in &log.policies[current..] {
        let is_reflected = reflects(policy, command.command, answer)?;
        if rivals.iter().any(|it| it.may_act_between(command.submitted, index.max(due))) {
            break;
        }
        model.cases.judged("policies after a command");
        if !is_reflected {
            let what = format!("{command} succeeded, but the policy lacks its effect: {policy:?}");
            return Some(Violation::at(model, index.max(answered), what).after([
                command.submitted,
                answered,
                index,
            ]));
        }
    }
    None
}

/// Whether `policy` has the effect of `command`. `None` for a command that leaves no such effect.
fn reflects(policy: &ArchivePolicy, command: &ArchiveCommand, answer: &ArchiveAnswer) -> Option<bool> {
    match (command, answer) {
        (ArchiveCommand::AddFilter { filter, keep_s }, _) => {
            Some(policy.filters.iter().any(|it| it.filter == *filter && it.keep_s == *keep_s))
        }
        (ArchiveCommand::RemoveFilter(filter), _) => {
            Some(policy.filters.iter().all(|it| it.filter != *filter))
        }
        (ArchiveCommand::Delete { filter, .. }, ArchiveAnswer::Deleted(deletion)) => {
            Some(deletion.filter == *filter && policy.deletions.contains(deletion))
        }
        _ => None,
    }
}

fn may_undo(other: &IssuedCommand<'_>, command: &IssuedCommand<'_>) -> bool {
    match command.command {
        ArchiveCommand::AddFilter { filter, .. } | ArchiveCommand::RemoveFilter(filter) => {
            let adds =
                matches!(other.command, ArchiveCommand::AddFilter { filter: added, .. } if added == filter);
            other.command != command.command && (adds || other.removes(filter))
        }
        ArchiveCommand::Delete { filter, .. } => other.undeletes(filter),
        _ => false,
    }
}
