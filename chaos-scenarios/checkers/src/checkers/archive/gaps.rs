//! Checks that each reported gap is needed, and that complete copies give the same answer.

use super::claims;
use super::clocks::WallClocks;
use super::completeness::is_in_gap;
use super::conditions::{LOST_LOG, final_exports, founders, is_hidden, may_lose_log};
use super::owed::{Reading, has_filter, owed_from};
use super::removal::may_be_removed;
use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::model::archive::{FinishedExport, covers, key_of};
use crate::model::{Model, RecordIndex};
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::internal::archive::{ArchiveGap, ArchivePolicy, GapReason};
use broker_core::time::Instant;
use sim::history::{ArchiveCopyStatus, ArchivedReading, HEALTH_SAMPLE_PERIOD, RowChange};
use sim::scenario::{ArchiveCommand, FaultKind};
use std::collections::BTreeSet;

/// The time before an export in which a complete copy must have been reachable.
const CALM_MS: u64 = 2_000;

pub(super) fn first_violation(model: &Model<'_>) -> Option<Violation> {
    if may_lose_log(model) {
        model.cases.exempt_run(LOST_LOG);
        return None;
    }
    let (clocks, finals) = (WallClocks::new(model), final_exports(model));
    let mut exports = model.archive.exports().into_iter().filter(|it| !it.is_backup && !it.output.is_partial);
    exports
        .find_map(|export| avoidable_gap(model, export))
        .or_else(|| uncaused_gap(model, &clocks, &finals))
        .or_else(|| claims::first_without_cause(model))
        .or_else(|| disagreement(model, &clocks, &finals))
}

fn gap_violation(
    model: &Model<'_>,
    export: FinishedExport<'_, '_>,
    gap: &ArchiveGap,
    why: &str,
) -> Violation {
    let ArchiveGap { from_ms, to_ms, reason, .. } = gap;
    let what =
        format!("{} reports a gap from {from_ms} to {to_ms} ({reason:?}), although {why}", export.command);
    Violation::at(model, export.answered, what).after([export.command.submitted])
}

/// A gap that a reachable, complete copy does not have.
fn avoidable_gap(model: &Model<'_>, export: FinishedExport<'_, '_>) -> Option<Violation> {
    let (faults, log) = (&model.faults, &model.archive);
    let from = Instant::from_millis(model.at(export.command.submitted).as_millis().saturating_sub(CALM_MS));
    let until = model.at(export.answered) + HEALTH_SAMPLE_PERIOD;
    let is_faulty = !faults.are_nodes_calm(from, until)
        || log.store_faults.iter().any(|it| it.from <= until && from <= it.until);
    if !is_judged!(model, "exports",
        is_faulty => "a fault was active",
        model.supported_from(FeatureLevel::NEWEST).is_none_or(|at| at > from) => "versions may be mixed",
        until > faults.last_at => "the run ends before the next status",
    ) {
        return None;
    }
    export.output.gaps.iter().find_map(|gap| {
        let is_complete = |status: Option<&ArchiveCopyStatus>| {
            status.is_some_and(|it| {
                it.problem.is_none()
                    && it.gaps.iter().all(|own| own.to_ms < gap.from_ms || gap.to_ms < own.from_ms)
            })
        };
        model.scenario.topology.nodes.iter().find_map(|spec| {
            let statuses = || log.statuses.iter().filter(|it| it.1 == spec.node && model.at(it.0) <= until);
            let first = statuses().rfind(|it| model.at(it.0) <= from)?.0;
            let stays_complete = statuses().filter(|it| it.0 >= first).all(|it| is_complete(it.2));
            (stays_complete && faults.is_up_throughout(spec.node, from, until)).then(|| {
                let why = format!("node {} had a complete copy without it", spec.node);
                gap_violation(model, export, gap, &why).after([first])
            })
        })
    })
}

/// A gap in a final export, although one copy has worked throughout.
fn uncaused_gap(
    model: &Model<'_>,
    clocks: &WallClocks,
    finals: &[FinishedExport<'_, '_>],
) -> Option<Violation> {
    let holder = founders(model).into_iter().find(|node| {
        model.archive.policies.iter().all(|(_, policy)| policy.holders.contains(&node.0))
            && has_always_worked(model, *node)
    });
    // Such a node may not reach the working copy.
    let faulty_imports = Vec::from_iter(model.archive.commands.iter().filter(|it| {
        matches!(it.command, ArchiveCommand::Import { .. } | ArchiveCommand::Restore)
            && !has_always_worked(model, it.node)
    }));
    let has_imported_row = |gap: &ArchiveGap| {
        let mut rows = faulty_imports.iter().flat_map(|it| it.imported);
        rows.any(|row| (gap.from_ms..=gap.to_ms).contains(&row.arrived_ms))
    };
    finals.iter().find_map(|export| {
        is_judged!(model, "final exports", holder.is_none() => "each copy has had a fault").then_some(())?;
        let mut gaps = export.output.gaps.iter();
        let gap = gaps.find(|gap| match gap.reason {
            GapReason::WrongClock => clocks.spread_ms() == 0,
            GapReason::MissedImport => faulty_imports.is_empty(),
            GapReason::Damaged if has_imported_row(gap) => false,
            _ => !precedes_old_holder(model, clocks, gap),
        })?;
        let why = format!("node {} has held a copy from the start, without any fault", holder?);
        Some(gap_violation(model, *export, gap, &why))
    })
}

/// Whether `gap` lies at the start of a filter, which does not wait for the holders of another version.
fn precedes_old_holder(model: &Model<'_>, clocks: &WallClocks, gap: &ArchiveGap) -> bool {
    let upgraded_at = model.supported_from(FeatureLevel::NEWEST);
    model.archive.commands.iter().any(|added| {
        let ArchiveCommand::AddFilter { filter, .. } = added.command else { return false };
        // A filter starts when the policy says so, which can be long after its command was submitted.
        let policies = &model.archive.policies;
        let has_started = |policy: &ArchivePolicy| {
            policy.filters.iter().any(|it| it.filter == *filter && it.since_ms.is_some())
        };
        let change = policies.windows(2).find(|it| it[1].0 > added.submitted && has_started(it[1].1));
        let started = change.filter(|it| !has_started(it[0].1)).map_or(added.submitted, |it| it[1].0);
        let from = model.at(added.submitted);
        let start = clocks.on_any_clock(from, model.at(started) + HEALTH_SAMPLE_PERIOD);
        upgraded_at.is_none_or(|at| at > from) && start.contains(&gap.from_ms) && start.contains(&gap.to_ms)
    })
}

fn has_always_worked(model: &Model<'_>, node: NodeId) -> bool {
    let (log, session) = (&model.archive, format!("$archive/{node}"));
    let is_own = |kind: &FaultKind| match *kind {
        FaultKind::PeerLatency { from: a, to: b, .. }
        | FaultKind::PeerBandwidth { from: a, to: b, .. }
        | FaultKind::PacketLoss { from: a, to: b, .. }
        | FaultKind::PeerBlock { from: a, to: b }
        | FaultKind::PeerReset { a, b }
        | FaultKind::Flap { a, b, .. } => a == node || b == node,
        FaultKind::Replace { old, .. } => old == node,
        // The records of the processes show the victim of a crash, and a backup harms no node.
        FaultKind::CrashLeader { .. } | FaultKind::Backup { .. } | FaultKind::Salvage { .. } => false,
        FaultKind::IsolateLeader { .. } | FaultKind::Bridge { .. } => true,
        _ => kind.client().is_none() && kind.node().is_none_or(|it| it == node),
    };
    let has_lost_queue = model.history.events().any(|(.., event)| match event {
        Event::Dropped { client_id: Some(queue), .. }
        | Event::LimitReached { client_id: Some(queue), .. }
        | Event::BacklogDropped { client_id: queue, .. }
        | Event::SessionEnded { client_id: queue, .. }
        | Event::PublishRefused { queue } => **queue == *session,
        _ => false,
    });
    log.store_faults.iter().all(|it| it.node != node)
        && model.faults.downs.iter().all(|it| it.node != node)
        && !model.faults.windows.iter().any(|it| is_own(it.kind))
        && !has_lost_queue
}

/// A reading that one final export has, and another one lacks.
fn disagreement<'a>(
    model: &Model<'a>,
    clocks: &WallClocks,
    finals: &[FinishedExport<'_, 'a>],
) -> Option<Violation> {
    let begun = finals.first()?.command.submitted;
    for lacking in finals {
        let keys = BTreeSet::from_iter(lacking.output.readings.iter().map(key_of));
        for other in finals.iter().filter(|it| it.answered != lacking.answered) {
            for row in
                other.output.readings.iter().filter(|it| lacking.output.period.contains(&it.arrived_ms))
            {
                let (key, reading) = (key_of(row), Reading::of(key_of(row)));
                let (is_missing, stored) = (!keys.contains(&key), model.archive.first_stored(key));
                let message = row.message.and_then(|tag| model.published.get(&tag));
                let acknowledged = message.filter(|it| it.sent.len() == 1).and_then(|it| it.acknowledged);
                let Some(known) = stored.into_iter().chain(acknowledged).min().filter(|it| *it < begun)
                else {
                    continue;
                };
                let is_loss_allowed = || {
                    is_in_gap(model, clocks, reading, (row.id >= 0).then_some(known), *lacking)
                        || message.is_some_and(|it| !has_filter(model, it, known))
                };
                if is_judged!(model, "rows of final exports",
                    is_missing && may_be_removed(model, clocks, reading, (0, lacking.answered))
                        => "the reading may be deleted or expired",
                    is_missing && is_hidden(model, key, *lacking) => "a fault hides the row",
                    is_missing && was_lost_by_all(model, row) && is_loss_allowed() => "all copies had lost the reading",
                    is_missing && may_be_in_one_copy(model, row, known, begun)
                        => "its import is unfinished, or its filter was being removed",
                    is_missing && row.id >= 0 && precedes_start(model, row, known) => "its filter had not started",
                ) && is_missing
                {
                    let what = format!(
                        "{reading} is in the output of {}, but not of {}",
                        other.command, lacking.command
                    );
                    let causes = [known, other.answered, lacking.command.submitted];
                    return Some(
                        Violation::at(model, lacking.answered, what).about(row.message).after(causes),
                    );
                }
            }
        }
    }
    None
}

/// Whether `row` existed at the record `known`, before any filter for it had started, and arrived before that start.
/// The holders subscribe one after another.
fn precedes_start(model: &Model<'_>, row: &ArchivedReading, known: RecordIndex) -> bool {
    let first = model.archive.policies.iter().find_map(|(index, policy)| {
        let filters = policy.filters.iter().filter(|it| covers(&it.filter, &row.topic));
        Some((*index, filters.filter_map(|it| it.since_ms).min()?))
    });
    first.is_some_and(|(started, since_ms)| known < started && row.arrived_ms <= since_ms)
}

/// Whether no store had `row` for a time. A copy cannot know that another one has regained it, before their periodic
/// comparison.
fn was_lost_by_all<'a>(model: &Model<'a>, row: &'a ArchivedReading) -> bool {
    let mut holders = BTreeSet::new();
    let mut changes = model.archive.rows.get(&key_of(row)).into_iter().flatten();
    changes.any(|(_, node, change)| match change {
        RowChange::Recorded | RowChange::Inserted | RowChange::Returned => {
            holders.insert(*node);
            false
        }
        _ => holders.remove(node) && holders.is_empty(),
    })
}

/// Whether only a periodic comparison, which skips recent hours, would spread `row`. It exists at the record `known`,
/// and the exports have `begun` later.
fn may_be_in_one_copy(
    model: &Model<'_>,
    row: &ArchivedReading,
    known: RecordIndex,
    begun: RecordIndex,
) -> bool {
    let message = row.message.and_then(|tag| model.published.get(&tag));
    model.archive.commands.iter().filter(|it| it.submitted < begun).any(|it| match it.command {
        ArchiveCommand::Import { topic, .. } => {
            it.submitted < known && row.id < 0 && *topic == row.topic && it.success().is_none()
        }
        ArchiveCommand::Restore => it.submitted < known && it.success().is_none(),
        ArchiveCommand::RemoveFilter(filter) => {
            row.id >= 0 && covers(filter, &row.topic) && message.and_then(|it| owed_from(model, it)).is_none()
        }
        _ => false,
    })
}
