//! The readings that the archive must have: acknowledged publishes on its topics, and finished imports.

use super::clocks::WallClocks;
use crate::model::archive::{IssuedCommand, ReadingKey, covers, key_of};
use crate::model::{Model, Publication, RecordIndex};
use broker_core::auth::Action;
use broker_core::event::DropReason;
use sim::history::{ArchiveAnswer, ArchivedReading, MessageId};
use sim::scenario::ArchiveCommand;
use std::fmt;

/// A reading whose arrival time may be known only roughly.
#[derive(Clone, Copy)]
pub(super) struct Reading<'a> {
    pub(super) tag: Option<MessageId>,
    pub(super) topic: &'a str,
    pub(super) earliest_ms: i64,
    pub(super) latest_ms: i64,
}

impl<'a> Reading<'a> {
    pub(super) fn of((tag, topic, arrived_ms): ReadingKey<'a>) -> Self {
        Reading { tag, topic, earliest_ms: arrived_ms, latest_ms: arrived_ms }
    }
}

/// The report of a violation finds an untagged reading by this wording.
impl fmt::Display for Reading<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tag {
            Some(tag) => write!(f, "the reading {tag}")?,
            None => write!(f, "the untagged reading")?,
        }
        match self.earliest_ms == self.latest_ms {
            true => write!(f, " on '{}' (arrival {})", self.topic, self.earliest_ms),
            false => write!(f, " on '{}' (arrival {} to {})", self.topic, self.earliest_ms, self.latest_ms),
        }
    }
}

pub(super) struct OwedReading<'a> {
    pub(super) reading: Reading<'a>,
    /// The record of the first PUBLISH, or of the import's submission.
    pub(super) sent: RecordIndex,
    /// The record of the acknowledgement, or of the import's success.
    pub(super) confirmed: RecordIndex,
    pub(super) is_imported: bool,
}

pub(super) fn all<'m>(model: &'m Model<'_>, clocks: &WallClocks) -> Vec<OwedReading<'m>> {
    let mut owed = Vec::new();
    for message in model.published.values() {
        let Some(confirmed) = owed_from(model, message) else { continue };
        let (sent, tag, topic) = (message.first().index, Some(message.tag), message.topic.as_str());
        // Any transmission of a resent message can be the acknowledged one.
        let mut stored = model.archive.rows.range((tag, topic, i64::MIN)..=(tag, topic, i64::MAX));
        let reading = match stored.next() {
            Some((key, _)) if message.sent.len() == 1 => Reading::of(*key),
            _ => Reading {
                tag,
                topic,
                earliest_ms: clocks.earliest_ms(model.at(sent), model.at(confirmed)),
                latest_ms: clocks.latest_ms(model.at(confirmed)),
            },
        };
        owed.push(OwedReading { reading, sent, confirmed, is_imported: false });
    }
    for command in &model.archive.commands {
        let Some((confirmed, _)) = command.success() else { continue };
        for row in restored(model, command, confirmed).unwrap_or(command.imported) {
            let reading = Reading::of(key_of(row));
            owed.push(OwedReading { reading, sent: command.submitted, confirmed, is_imported: true });
        }
    }
    owed
}

/// The record from which the archive owes `message`.
pub(super) fn owed_from(model: &Model<'_>, message: &Publication<'_>) -> Option<RecordIndex> {
    let (acknowledged, topic) = (message.acknowledged?, message.topic.as_str());
    // MQTT 3.1.1 also acknowledges a publish that the broker discards. `NoSilentDrop` verifies the reasons.
    let mut conns = message.sent.iter().map(|sending| &model.conns[&sending.conn]);
    let mut drops = model.drops.get(&(None, message.tag)).into_iter().flatten();
    let is_owed = has_filter(model, message, acknowledged)
        && conns.all(|conn| {
            model.scenario.site_of(conn.node) == 0
                && model.allowed(conn, Action::Publish, topic) == Some(true)
        })
        && !drops.any(|(_, reason)| match reason {
            DropReason::RetainedFull => !model.is_delivered_unretained(message),
            reason => matches!(reason, DropReason::NotAuthorized | DropReason::DiskFull),
        });
    is_owed.then_some(acknowledged)
}

/// Whether a filter for `message` was in effect from its first PUBLISH to the record `until`.
pub(super) fn has_filter(model: &Model<'_>, message: &Publication<'_>, until: RecordIndex) -> bool {
    let commands = &model.archive.commands;
    commands.iter().any(|added| {
        let ArchiveCommand::AddFilter { filter, .. } = added.command else { return false };
        added.has_succeeded_before(message.first().index)
            && covers(filter, message.topic.as_str())
            && !commands.iter().any(|it| it.removes(filter) && it.may_act_between(added.submitted, until))
    })
}

/// The content of the backup, if `command` is a restore and no unfinished backup can have changed it.
fn restored<'a>(
    model: &Model<'a>,
    command: &IssuedCommand<'_>,
    answered: RecordIndex,
) -> Option<&'a [ArchivedReading]> {
    if *command.command != ArchiveCommand::Restore {
        return None;
    }
    let mut commands = model.archive.commands.iter();
    let backup = commands.rfind(|it| *it.command == ArchiveCommand::Backup && it.submitted < answered)?;
    match backup.success()? {
        (finished, ArchiveAnswer::BackedUp(output)) if finished < command.submitted => Some(&output.readings),
        _ => None,
    }
}
