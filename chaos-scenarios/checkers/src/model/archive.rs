//! The archive's records, indexed: the operator's commands, the policies, and the rows of each store.

use super::RecordIndex;
use broker_core::ids::NodeId;
use broker_core::internal::archive::ArchivePolicy;
use broker_core::time::Instant;
use sim::history::{
    ArchiveAnswer, ArchiveCopyStatus, ArchiveEvent, ArchiveExport, ArchivedReading, EventKind, FileClaim,
    History, MessageId, RowChange, ValueFindings,
};
use sim::scenario::{ArchiveCommand, FaultKind, Scenario, StoreFault};
use std::collections::BTreeMap;
use std::fmt;

/// The tag, the topic and the arrival time of a reading. An import may change its `id`.
pub(crate) type ReadingKey<'a> = (Option<MessageId>, &'a str, i64);

pub(crate) fn key_of(reading: &ArchivedReading) -> ReadingKey<'_> {
    (reading.message, &reading.topic, reading.arrived_ms)
}

/// Whether the filter `wide` matches the topic `narrow`, or every topic of the filter `narrow`.
pub(crate) fn covers(wide: &str, narrow: &str) -> bool {
    if narrow.starts_with('$') && wide.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = narrow.split('/');
    for level in wide.split('/') {
        if level == "#" {
            return true;
        }
        if levels.next().is_none_or(|it| it == "#" || (level != "+" && level != it)) {
            return false;
        }
    }
    levels.next().is_none()
}

/// A command of the operator, with its outcome.
#[derive(Debug)]
pub(crate) struct IssuedCommand<'a> {
    id: u32,
    pub(crate) node: NodeId,
    pub(crate) wall_ms: i64,
    pub(crate) command: &'a ArchiveCommand,
    pub(crate) imported: &'a [ArchivedReading],
    pub(crate) submitted: RecordIndex,
    pub(crate) answer: Option<(RecordIndex, &'a Result<ArchiveAnswer, String>)>,
}

impl<'a> IssuedCommand<'a> {
    /// The record and the result of the command's success.
    pub(crate) fn success(&self) -> Option<(RecordIndex, &'a ArchiveAnswer)> {
        let (index, result) = self.answer?;
        Some((index, result.as_ref().ok()?))
    }

    pub(crate) fn has_succeeded_before(&self, index: RecordIndex) -> bool {
        self.success().is_some_and(|(answered, _)| answered < index)
    }

    /// Whether the command can have taken effect between two records. One that has failed can at any later time.
    pub(crate) fn may_act_between(&self, from: RecordIndex, until: RecordIndex) -> bool {
        self.submitted < until && !self.has_succeeded_before(from)
    }

    pub(crate) fn removes(&self, filter: &str) -> bool {
        matches!(self.command, ArchiveCommand::RemoveFilter(removed) if removed == filter)
    }

    pub(crate) fn undeletes(&self, filter: &str) -> bool {
        matches!(self.command, ArchiveCommand::Undelete(withdrawn) if withdrawn == filter)
    }
}

impl fmt::Display for IssuedCommand<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "archive command {} ({:?}) at node {}", self.id, self.command, self.node)
    }
}

/// A successful export or backup.
#[derive(Clone, Copy)]
pub(crate) struct FinishedExport<'m, 'a> {
    pub(crate) command: &'m IssuedCommand<'a>,
    pub(crate) answered: RecordIndex,
    pub(crate) output: &'a ArchiveExport,
    pub(crate) is_backup: bool,
}

/// A fault of a node's store, and the time during which it was active.
#[derive(Debug)]
pub(crate) struct StoreFaultWindow {
    pub(crate) node: NodeId,
    pub(crate) fault: StoreFault,
    pub(crate) from: Instant,
    pub(crate) until: Instant,
}

/// The archive's part of a history. All lists are in chronological order, and empty without an archive.
#[derive(Debug, Default)]
pub(crate) struct ArchiveLog<'a> {
    pub(crate) commands: Vec<IssuedCommand<'a>>,
    pub(crate) policies: Vec<(RecordIndex, &'a ArchivePolicy)>,
    pub(crate) statuses: Vec<(RecordIndex, NodeId, Option<&'a ArchiveCopyStatus>)>,
    /// The changes of each reading in all stores.
    pub(crate) rows: BTreeMap<ReadingKey<'a>, Vec<(RecordIndex, NodeId, RowChange)>>,
    pub(crate) claims: Vec<(RecordIndex, NodeId, &'a FileClaim)>,
    pub(crate) values: Vec<(RecordIndex, NodeId, &'a ValueFindings)>,
    pub(crate) store_faults: Vec<StoreFaultWindow>,
}

impl<'a> ArchiveLog<'a> {
    pub(super) fn new(scenario: &Scenario, history: &'a History) -> Self {
        let mut log = ArchiveLog::default();
        if !scenario.has_archive() {
            return log;
        }
        for (index, record) in history.records.iter().enumerate() {
            match &record.kind {
                EventKind::Archive(event) => log.read(index, event),
                EventKind::FaultStarted { fault: id } => {
                    let kind = scenario.faults.iter().find(|it| it.id == *id).map(|it| &it.kind);
                    let Some(&FaultKind::ArchiveStore { node, fault }) = kind else { continue };
                    let later = &history.records[index..];
                    let end = later
                        .iter()
                        .find(|it| matches!(it.kind, EventKind::FaultEnded { fault } if fault == *id));
                    let until = end.or(later.last()).map_or(record.at, |it| it.at);
                    log.store_faults.push(StoreFaultWindow { node, fault, from: record.at, until });
                }
                _ => {}
            }
        }
        log
    }

    fn read(&mut self, index: RecordIndex, event: &'a ArchiveEvent) {
        match event {
            ArchiveEvent::Submitted { id, node, wall_ms, command, imported } => {
                self.commands.push(IssuedCommand {
                    id: *id,
                    node: *node,
                    wall_ms: *wall_ms,
                    command,
                    imported,
                    submitted: index,
                    answer: None,
                });
            }
            ArchiveEvent::Answered { id, result } => {
                if let Some(command) = self.commands.iter_mut().rfind(|it| it.id == *id) {
                    command.answer = Some((index, result));
                }
            }
            ArchiveEvent::Status { node, status } => self.statuses.push((index, *node, status.as_ref())),
            ArchiveEvent::Claimed { node, claim } => self.claims.push((index, *node, claim)),
            ArchiveEvent::Values { node, findings } => self.values.push((index, *node, findings)),
            ArchiveEvent::Policy(policy) => self.policies.push((index, &**policy)),
            ArchiveEvent::Stored { node, change, readings } => {
                for reading in readings {
                    self.rows.entry(key_of(reading)).or_default().push((index, *node, *change));
                }
            }
        }
    }

    /// The successful exports and backups, in the order of their submission.
    pub(crate) fn exports(&self) -> Vec<FinishedExport<'_, 'a>> {
        let exports = self.commands.iter().filter_map(|command| {
            let (answered, output, is_backup) = match command.success()? {
                (answered, ArchiveAnswer::Exported(output)) => (answered, output, false),
                (answered, ArchiveAnswer::BackedUp(output)) => (answered, output, true),
                _ => return None,
            };
            Some(FinishedExport { command, answered, output, is_backup })
        });
        exports.collect()
    }

    /// The first record in which a store has this reading.
    pub(crate) fn first_stored(&self, key: ReadingKey<'a>) -> Option<RecordIndex> {
        Some(self.rows.get(&key)?.first()?.0)
    }

    /// Whether the archive's queues may have taken messages on `topic` at some time.
    pub(crate) fn may_record(&self, topic: &str) -> bool {
        self.commands
            .iter()
            .any(|it| matches!(it.command, ArchiveCommand::AddFilter { filter, .. } if covers(filter, topic)))
    }

    /// Whether a copy may have stopped for lack of space by `at`.
    pub(crate) fn may_have_stopped(&self, at: Instant) -> bool {
        self.store_faults.iter().any(|it| matches!(it.fault, StoreFault::Fill { .. }) && it.from <= at)
    }
}
