//! Checks the claims that each file stores beside its rows. A repair, a backup of stopped nodes and an import of the
//! file all rely on them.

use super::clocks::WallClocks;
use super::conditions::{LOST_LOG, may_lose_log};
use super::owed::{self, Reading};
use super::removal::may_be_removed;
use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::model::Model;
use broker_core::internal::archive::GapReason;
use sim::history::RowChange;
use sim::scenario::{ArchiveCommand, BrokerOption, StoreFault};

/// A reading from before a file's last barrier, which is neither in its rows nor in its gaps.
pub(super) fn first_missing(model: &Model<'_>) -> Option<Violation> {
    let clocks = WallClocks::new(model);
    is_judged!(model, "runs with files", may_lose_log(model) => LOST_LOG).then_some(())?;
    let claims = Vec::from_iter(model.archive.claims.iter().filter(|(index, ..)| {
        is_judged!(model, "claims", WallClocks::until(model, model.at(*index)).spread_ms() > 0 => "the clocks have differed")
    }));
    owed::all(model, &clocks).iter().filter(|it| !it.is_imported).find_map(|owed| {
        let Reading { tag, topic, earliest_ms, .. } = owed.reading;
        let confirmed_ms = clocks.latest_ms(model.at(owed.confirmed));
        let rows = model.archive.rows.range((tag, topic, i64::MIN)..=(tag, topic, i64::MAX));
        let (index, node, _) = claims.iter().find(|(index, node, claim)| {
            let has_row = || {
                let mut last = rows.clone().filter_map(|(_, it)| it.iter().rfind(|it| it.1 == *node && it.0 < *index));
                last.any(|it| !matches!(it.2, RowChange::Lost | RowChange::Purged))
            };
            confirmed_ms < claim.synced_ms
                && !has_row()
                && !claim.gaps.iter().any(|gap| gap.from_ms <= confirmed_ms && earliest_ms - clocks.error_ms() <= gap.to_ms)
                && !may_be_removed(model, &clocks, owed.reading, (owed.sent, *index))
        })?;
        let what = format!(
            "{} was acknowledged before the last barrier of the file at node {node}, which has neither the reading nor a gap that covers it",
            owed.reading
        );
        Some(Violation::at(model, *index, what).about(tag).after([owed.sent, owed.confirmed]))
    })
}

/// A gap whose reason names an event that no fault or command has caused.
pub(super) fn first_without_cause(model: &Model<'_>) -> Option<Violation> {
    let log = &model.archive;
    let has_fault = |is_cause: fn(StoreFault) -> bool| log.store_faults.iter().any(|it| is_cause(it.fault));
    let has_command =
        |is_cause: fn(&ArchiveCommand) -> bool| log.commands.iter().any(|it| is_cause(it.command));
    let has_cause = |reason| match reason {
        GapReason::Damaged => {
            has_fault(|it| matches!(it, StoreFault::DamageRows(_) | StoreFault::HideRows(_)))
        }
        GapReason::DiskBudget => has_fault(|it| matches!(it, StoreFault::Fill { .. })),
        GapReason::MissedImport => {
            has_command(|it| matches!(it, ArchiveCommand::Import { .. } | ArchiveCommand::Restore))
        }
        // A queue that drops its oldest messages skips positions, as it does for an older file.
        GapReason::Restored => {
            has_fault(|it| matches!(it, StoreFault::OlderCopy | StoreFault::LoseSyncs))
                || has_command(|it| *it == ArchiveCommand::Restore)
                || model
                    .scenario
                    .topology
                    .nodes
                    .iter()
                    .any(|it| super::conditions::is_damaged(model, it.node))
                || model.scenario.has_option(BrokerOption::DropOldest)
        }
        _ => true,
    };
    log.claims.iter().find_map(|(index, node, claim)| {
        model.cases.judged("claims of files");
        let gap = claim.gaps.iter().find(|gap| !has_cause(gap.reason))?;
        let what =
            format!("the file at node {node} has a gap because {}, but that has not happened", gap.reason);
        Some(Violation::at(model, *index, what))
    })
}
