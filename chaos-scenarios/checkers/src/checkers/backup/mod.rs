//! The invariants of a backup and its restore. They compare the packets that clients exchanged with the
//! original cluster (the source) and with the restored one (the target), and never read the backup's file.

mod evidence;
mod extras;
mod losses;
mod salvage;

use super::{Checker, Verdict, Violation, if_durable};
use crate::checkers::liveness;
use crate::model::{Model, RecordIndex};
use evidence::BackupHistories;
use sim::history::{BackupEvent, ClientIndex, DownReason, EventKind, History, RestoreRun, SalvageReport};

/// Exemptions:
/// - A run that ends before all faults have ended.
/// - A salvage without a usable directory, if the directories are damaged or have no log yet.
/// - A client whose session was replaced by a CONNECT that was unanswered when the backup ended, so that its
///   open exchanges never end.
/// - A salvage may miss queued messages if it reports stale shards, and one of its members has received a snapshot.
pub(super) const RESTORE_COMPLETES: Checker = Checker {
    number: 73,
    name: "RestoreCompletes",
    statement: "after the faults have ended, a backup and its restore complete, also a restore that is \
                killed and repeated; no restored node panics or violates an invariant of its internal \
                state, and the clients of the restored cluster finish their exchanges; a salvage \
                reports a loss only for a missing or damaged directory",
    clause: "ours",
    check: |model| Verdict::first(salvage::unjustified_report(model).or_else(|| incomplete(model))),
};

/// Exemptions:
/// - Sessions that may have ended, expire within an hour, or share their client identifier.
/// - Messages that the subscriber acknowledged before the backup ended, that may have expired, or that the
///   original cluster dropped with a recorded drop reason, for the session or its shared subscription.
/// - Shared messages that may wait for an absent member, or may have gone with QoS 2 to a member that is not
///   restored. \[MQTT-4.8.2-5\]
/// - The shards that a salvage reports, and as many items as it reports lost.
/// - A message that was unacknowledged at a salvage, if the queue limits are lowered. With `"drop_oldest"`, a
///   salvage may lack any message of a queue that has overflowed.
pub(super) const RESTORE_LOSES_NOTHING: Checker = Checker {
    number: 74,
    name: "RestoreLosesNothing",
    statement: "the restored cluster has the durable sessions, their owners and subscriptions, and the \
                settings, wills, retained messages and undelivered messages that were acknowledged before \
                the backup began, and delivers the publishes that clients resend to it; a salvage loses \
                only the data that it reports",
    clause: "ours",
    check: |model| {
        BackupHistories::read(model).map_or(Verdict::Holds, |it| if_durable(model, || losses::find(&it)))
    },
};

/// Exemptions:
/// - The sessions that `RestoreLosesNothing` exempts, except for altered or invented messages.
/// - The number and order of the copies of a message that matches several subscriptions of a session.
/// - A message without a matching subscription, after a salvage that reports lost records.
/// - The order of a resent message that a full queue may have refused.
/// - The order of a locked message. The messages that count as possibly sent in a backup precede it.
/// - The messages that a restore can deliver again, which `docs/guide/backup.md` lists.
///   A QoS 1 acknowledgement counts as committed after one second, if no fault has begun by then.
pub(super) const RESTORE_ADDS_NOTHING: Checker = Checker {
    number: 75,
    name: "RestoreAddsNothing",
    statement: "the restored cluster ends expired sessions, and delivers only matching, unaltered \
                messages, in order, with the options of their subscription and their remaining lifetime, \
                and none whose acknowledgement was committed before the backup began; with the same \
                shards, clients that were silent during the backup get each QoS 2 message once",
    clause: "ours",
    check: |model| {
        BackupHistories::read(model).map_or(Verdict::Holds, |it| if_durable(model, || extras::find(&it)))
    },
};

/// The backup events of `history`, with their record indexes.
pub(crate) fn events(history: &History) -> impl Iterator<Item = (RecordIndex, &BackupEvent)> {
    history.records.iter().enumerate().filter_map(|(index, record)| match &record.kind {
        EventKind::Backup(event) => Some((index, event)),
        _ => None,
    })
}

/// The report of the run's salvage, with its record index.
pub(crate) fn salvage_report(history: &History) -> Option<(RecordIndex, &SalvageReport)> {
    events(history).find_map(|(index, event)| match event {
        BackupEvent::Salvaged(report) => Some((index, &**report)),
        _ => None,
    })
}

/// The number of messages that a session had to receive, and that only the restored cluster delivered.
pub(crate) fn rescued_messages(model: &Model<'_>) -> usize {
    BackupHistories::read(model).map_or(0, |evidence| losses::expected(&evidence).count())
}

/// The number of QoS 2 messages that the original cluster delivered and the restored one retransmitted, and
/// that the subscriber recognized as duplicates by their packet identifiers.
pub(crate) fn continued_exchanges(model: &Model<'_>) -> usize {
    let sessions = BackupHistories::read(model).map(|evidence| evidence.sessions).unwrap_or_default();
    let receipts = sessions.iter().flat_map(|session| session.receipts.values());
    receipts.filter(|receipt| receipt.is_retransmitted).count()
}

fn incomplete(model: &Model<'_>) -> Option<Violation> {
    let (index, last) = events(model.history).last()?;
    model.cases.judged("backups");
    let message = match last {
        BackupEvent::Restored(run) => target_failure(model, run)?,
        // `unjustified_report` judges each refusal.
        BackupEvent::Failed(_)
            if salvage_report(model.history)
                .is_some_and(|(_, it)| it.refused.len() == it.directories.len()) =>
        {
            return None;
        }
        BackupEvent::Failed(why) => format!("the backup failed: {why}"),
        // No restore followed, because the original cluster panicked. The run reports that separately.
        BackupEvent::Completed => return None,
        _ if model.faults.last_at < model.scenario.phases.end_at() => return None,
        last => format!("the backup did not complete; its last event: {last}"),
    };
    Some(Violation::at(model, index, message))
}

fn target_failure(source: &Model<'_>, target: &RestoreRun) -> Option<String> {
    let mut is_restored = false;
    target.history.records.iter().find_map(|record| match &record.kind {
        EventKind::Backup(BackupEvent::Completed) => {
            is_restored = true;
            None
        }
        EventKind::Backup(BackupEvent::Failed(why)) => Some(format!("the restore failed: {why}")),
        EventKind::Opened { .. } if !is_restored => Some("the restore did not complete in time".to_owned()),
        EventKind::StateViolation(violation) => {
            Some(format!("the restored cluster violates {:?}: {}", violation.invariant, violation.message))
        }
        EventKind::NodeDown { node, why: DownReason::Panicked(message) } => {
            Some(format!("node {node} of the restored cluster panicked: {message}"))
        }
        EventKind::NodeRefused { node, why } => Some(format!("restored node {node} refuses to start: {why}")),
        EventKind::Undecodable { client, why, .. } => {
            Some(format!("the restored cluster sent {client} invalid bytes: {why}"))
        }
        EventKind::End { restless } => {
            let is_exempt =
                |client: ClientIndex| target.clients_keep_state && is_replaced_unseen(source, client);
            let unfinished = restless.iter().find(|client| !is_exempt(**client));
            unfinished.map(|client| format!("{client} has unfinished work at the restored cluster"))
        }
        _ => None,
    })
}

/// Whether the backup may hold a newer session than the client knows: after the client's last CONNACK, its
/// session ended, and it sent a CONNECT that was unanswered when the backup ended. The restored cluster then
/// sets Session Present, so the client keeps the exchanges of the old session. The original cluster may
/// already have sent such a CONNACK.
fn is_replaced_unseen(source: &Model<'_>, client: ClientIndex) -> bool {
    let completed = events(source.history).find(|(_, event)| matches!(event, BackupEvent::Completed));
    let Some((until, _)) = completed else { return false };
    if liveness::is_replaced_unseen(source, client, until) {
        return true;
    }
    let own = || source.conns.values().filter(move |conn| conn.client == client);
    let accepted = own().filter_map(|conn| conn.accepted()).filter(|index| *index < until).max();
    let Some(from) = accepted else { return false };
    own().any(|conn| {
        let Some((sent, _, connect)) = conn.connect else { return false };
        let is_unanswered = conn.unanswered() || conn.connack.is_some_and(|(index, ..)| index > until);
        let has_ended = source.session_ended_within(conn, from..until);
        (from..until).contains(&sent) && is_unanswered && (connect.clean_start || has_ended)
    })
}
