//! The invariants of a backup and its restore. They compare the packets that clients exchanged with the
//! original cluster (the source) and with the restored one (the target), and never read the backup's file.

mod evidence;
mod extras;
mod losses;

use super::{Checker, Verdict, Violation, if_durable};
use crate::checkers::cases;
use crate::model::{Model, RecordIndex};
use evidence::Evidence;
use sim::history::{BackupEvent, History, NodeDown, What};

/// Exemptions:
/// - A run that ends before all faults have ended.
pub(super) const RESTORE_COMPLETES: Checker = Checker {
    number: 73,
    name: "RestoreCompletes",
    statement: "after the faults have ended, a backup and its restore complete, also a restore that is \
                killed and repeated; no restored node panics or violates an invariant of its internal \
                state, and the clients of the restored cluster finish their exchanges",
    clause: "ours",
    check: |model| Verdict::first(incomplete(model)),
};

/// Exemptions:
/// - Sessions that may have ended, expire within an hour, share their client identifier, or use a shared
///   subscription or Retain As Published. Runs with access rules.
/// - Messages that the subscriber acknowledged before the backup ended, that have an expiry, or that the
///   original cluster dropped with a recorded drop reason.
/// - Will messages with a Will Delay Interval.
pub(super) const RESTORE_LOSES_NOTHING: Checker = Checker {
    number: 74,
    name: "RestoreLosesNothing",
    statement: "the restored cluster has the durable sessions, subscriptions, wills, retained messages and undelivered messages that were acknowledged before the backup began, and delivers the publishes that clients resend to it",
    clause: "ours",
    check: |model| Evidence::read(model).map_or(Verdict::Holds, |it| if_durable(model, || losses::find(&it))),
};

/// Exemptions:
/// - The sessions that `RestoreLosesNothing` exempts, and sessions with several subscriptions.
/// - The messages that a restore can deliver again, which `docs/guide/backup.md` lists.
///   A QoS 1 acknowledgement counts as committed after one second, if no fault has begun by then.
pub(super) const RESTORE_ADDS_NOTHING: Checker = Checker {
    number: 75,
    name: "RestoreAddsNothing",
    statement: "the restored cluster delivers only matching messages, in order, and none whose acknowledgement was committed before the backup began; with the same number of shards, clients that were silent during the backup get each QoS 2 message once",
    clause: "ours",
    check: |model| Evidence::read(model).map_or(Verdict::Holds, |it| if_durable(model, || extras::find(&it))),
};

/// The backup events of `history`, with their record indexes.
pub(crate) fn events(history: &History) -> impl Iterator<Item = (RecordIndex, &BackupEvent)> {
    history.records.iter().enumerate().filter_map(|(index, record)| match &record.what {
        What::Backup(event) => Some((index, event)),
        _ => None,
    })
}

/// The number of messages that a session had to receive, and that only the restored cluster delivered.
pub(crate) fn rescued_messages(model: &Model<'_>) -> usize {
    Evidence::read(model).map_or(0, |evidence| losses::owed(&evidence).count())
}

/// The number of QoS 2 messages that the original cluster delivered and the restored one retransmitted, and
/// that the subscriber recognized as duplicates by their packet identifiers.
pub(crate) fn continued_exchanges(model: &Model<'_>) -> usize {
    let sessions = Evidence::read(model).map(|evidence| evidence.sessions).unwrap_or_default();
    let receipts = sessions.iter().flat_map(|session| session.receipts.values());
    receipts.filter(|receipt| receipt.is_retransmitted).count()
}

fn incomplete(model: &Model<'_>) -> Option<Violation> {
    let (index, last) = events(model.history).last()?;
    cases::judged("backups");
    let message = match last {
        BackupEvent::Restored(run) => target_failure(&run.history)?,
        BackupEvent::Failed(why) => format!("the backup failed: {why}"),
        // No restore followed, because the original cluster panicked. The run reports that separately.
        BackupEvent::Completed => return None,
        _ if model.ground.last_at < model.scenario.phases.end_at() => return None,
        last => format!("the backup did not complete; its last event: {last}"),
    };
    Some(Violation::at(model, index, message))
}

fn target_failure(history: &History) -> Option<String> {
    let mut is_restored = false;
    history.records.iter().find_map(|record| match &record.what {
        What::Backup(BackupEvent::Completed) => {
            is_restored = true;
            None
        }
        What::Backup(BackupEvent::Failed(why)) => Some(format!("the restore failed: {why}")),
        What::Opened { .. } if !is_restored => Some("the restore did not complete in time".to_owned()),
        What::StateViolation(violation) => {
            Some(format!("the restored cluster violates {:?}: {}", violation.invariant, violation.message))
        }
        What::NodeDown { node, why: NodeDown::Panicked(message) } => {
            Some(format!("node {node} of the restored cluster panicked: {message}"))
        }
        What::NodeRefused { node, why } => Some(format!("restored node {node} refuses to start: {why}")),
        What::Undecodable { client, why, .. } => {
            Some(format!("the restored cluster sent {client} invalid bytes: {why}"))
        }
        What::End { restless } => {
            restless.first().map(|client| format!("{client} has unfinished work at the restored cluster"))
        }
        _ => None,
    })
}
