//! The records of the archive: the operator's commands with their results, and the events in each node's store.

use super::MessageId;
use crate::scenario::ArchiveCommand;
use broker_core::ids::NodeId;
use broker_core::internal::archive::{ArchiveGap, ArchivePolicy, Deletion};
use serde::Serialize;
use std::fmt;
use std::ops::{Range, RangeInclusive};

/// An event of the archive. All times in its fields are Unix milliseconds.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum ArchiveEvent {
    /// The operator has issued `command` at the running `node`, whose clock shows `wall_ms`. `id` counts the commands
    /// of the run. An import adds the readings `imported`.
    Submitted { id: u32, node: NodeId, wall_ms: i64, command: ArchiveCommand, imported: Vec<ArchivedReading> },
    /// The command `id` has ended, or its node has. A change that has failed may still have taken effect.
    Answered { id: u32, result: Result<ArchiveAnswer, String> },
    /// `quorate archive` at `node` shows this state of its copy from now on. It is sampled, so it can be out of date
    /// by [`HEALTH_SAMPLE_PERIOD`](super::HEALTH_SAMPLE_PERIOD). `None` if the node is no holder.
    Status { node: NodeId, status: Option<ArchiveCopyStatus> },
    /// The policy in a newer revision of the settings, as the first node has applied it. Only changes are recorded.
    Policy(Box<ArchivePolicy>),
    /// The store of `node` has gained or lost `readings`. No operator can see this.
    Stored { node: NodeId, change: RowChange, readings: Vec<ArchivedReading> },
    /// The store of `node` has committed another `claim`, after the rows of the same commit.
    Claimed { node: NodeId, claim: FileClaim },
    /// The alerts of `node` have evaluated its value rules.
    Values { node: NodeId, findings: ValueFindings },
}

/// The result of one evaluation of a node's value rules.
#[derive(Clone, Debug, Serialize)]
pub struct ValueFindings {
    /// The rules in the node's settings.
    pub rules: Vec<WatchRule>,
    /// Whether the node would resolve each alert that `current` lacks.
    pub is_decided: bool,
    /// The excursions whose alerts must fire.
    pub current: Vec<ReportedExcursion>,
    /// The excursions that have ended recently.
    pub past: Vec<ReportedExcursion>,
}

/// The rule that an [`ArchiveCommand::Watch`] has created.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct WatchRule {
    /// The topic filter.
    pub filter: String,
    /// The seconds for which a violation must last.
    pub for_s: u32,
    /// The time of the command.
    pub created_ms: i64,
}

/// A period in which the readings of one topic have violated a rule.
#[derive(Clone, Debug, Serialize)]
pub struct ReportedExcursion {
    /// The name of the alert.
    pub alert: &'static str,
    /// The rule.
    pub rule: WatchRule,
    /// The topic.
    pub topic: String,
    /// The arrival times of the first and the last bad reading.
    pub arrivals: RangeInclusive<i64>,
}

/// The readings that a file vouches for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FileClaim {
    /// The file has the readings that were acknowledged before this time.
    pub synced_ms: i64,
    /// The periods that it lacks.
    pub gaps: Vec<ArchiveGap>,
}

/// The result of a successful command.
#[derive(Clone, Debug, Serialize)]
pub enum ArchiveAnswer {
    /// The command has no result.
    Done,
    /// The deletion as the policy has it.
    Deleted(Deletion),
    /// A whole export.
    Exported(ArchiveExport),
    /// The content of the backup, with the time up to which it claims to be complete as the end of its period.
    BackedUp(ArchiveExport),
}

/// The readings that the operator has received.
#[derive(Clone, Debug, Serialize)]
pub struct ArchiveExport {
    /// The requested arrival times.
    pub period: Range<i64>,
    /// The readings, in the order of the output. For a backup, in the order that an export would have.
    pub readings: Vec<ArchivedReading>,
    /// The reported gaps.
    pub gaps: Vec<ArchiveGap>,
    /// Whether the operator was warned that further readings may be missing.
    pub is_partial: bool,
    /// The nodes whose stores have produced output, the last one at the end. No operator can see this.
    pub sources: Vec<NodeId>,
}

/// A row of the archive.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ArchivedReading {
    /// The arrival time. Exports are sorted by this field and the next two.
    pub arrived_ms: i64,
    /// The offset in the topic's shard, or a negative number for an imported reading.
    pub id: i64,
    /// The topic.
    pub topic: String,
    /// The tag in the payload. Imported readings and empty payloads have none.
    pub message: Option<MessageId>,
}

/// The state of a holder's copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ArchiveCopyStatus {
    /// `None` if the copy is called complete.
    pub problem: Option<String>,
    /// The gaps that the copy reports.
    pub gaps: Vec<ArchiveGap>,
}

/// The way in which a store has gained or lost rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum RowChange {
    /// A commit has added them from the queue.
    Recorded,
    /// A repair or an import has added them.
    Inserted,
    /// The return of an older file has brought them back.
    Returned,
    /// A purge has deleted them.
    Purged,
    /// A fault has changed them, so that a read fails.
    Damaged,
    /// A fault hides them from all reads, until a verification notices that.
    Hidden,
    /// A salvage has dropped them, or they were lost with the file or with an unsynced commit.
    Lost,
}

impl fmt::Display for ArchiveEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ArchiveEvent::Submitted { id, node, command, .. } => {
                write!(f, "node {node} receives the archive command {id}: {command}")
            }
            ArchiveEvent::Answered { id, result: Err(error) } => {
                write!(f, "archive command {id} fails: {error}")
            }
            ArchiveEvent::Answered { id, result: Ok(answer) } => {
                write!(f, "archive command {id} ")?;
                match answer {
                    ArchiveAnswer::Done => f.write_str("succeeds"),
                    ArchiveAnswer::Deleted(Deletion { filter, since_ms, until_ms, .. }) => {
                        write!(f, "has deleted '{filter}' from {since_ms} to before {until_ms}")
                    }
                    ArchiveAnswer::Exported(export) => write!(f, "has exported {export}"),
                    ArchiveAnswer::BackedUp(export) => write!(f, "leaves a backup of {export}"),
                }
            }
            ArchiveEvent::Status { node, status: None } => {
                write!(f, "node {node} reports no copy of the archive")
            }
            ArchiveEvent::Status { node, status: Some(ArchiveCopyStatus { problem, gaps }) } => {
                let state = problem.as_deref().unwrap_or("complete");
                write!(f, "node {node} reports its copy of the archive: {state}")?;
                write_gaps(f, gaps)
            }
            ArchiveEvent::Claimed { node, claim: FileClaim { synced_ms, gaps } } => {
                write!(f, "the file of node {node} vouches for the readings before {synced_ms}")?;
                write_gaps(f, gaps)
            }
            ArchiveEvent::Values { node, findings: ValueFindings { is_decided, current, past, .. } } => {
                let topics =
                    |all: &[ReportedExcursion]| Vec::from_iter(all.iter().map(|it| it.topic.clone()));
                let doubt = if *is_decided { "" } else { ", and may miss others" };
                write!(
                    f,
                    "node {node} finds bad values on {:?}, past ones on {:?}{doubt}",
                    topics(current),
                    topics(past)
                )
            }
            ArchiveEvent::Policy(policy) => write!(
                f,
                "the archive has the holders {:?}, {} filters, {} deletions and {} imports",
                policy.holders,
                policy.filters.len(),
                policy.deletions.len(),
                policy.imports.len()
            ),
            ArchiveEvent::Stored { node, change, readings } => {
                let verb = match change {
                    RowChange::Recorded => "records",
                    RowChange::Inserted => "inserts",
                    RowChange::Returned => "gets back",
                    RowChange::Purged => "purges",
                    RowChange::Damaged => "damages",
                    RowChange::Hidden => "hides",
                    RowChange::Lost => "loses",
                };
                write!(f, "the store of node {node} {verb} {} readings", readings.len())
            }
        }
    }
}

impl fmt::Display for ArchiveExport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (readings, gaps) = (self.readings.len(), self.gaps.len());
        let sources: Vec<String> = self.sources.iter().map(|node| format!("node {node}")).collect();
        let partial = if self.is_partial { " (partial)" } else { "" };
        write!(f, "{readings} readings and {gaps} gaps{partial} from {}", sources.join(", then "))
    }
}

fn write_gaps(f: &mut fmt::Formatter<'_>, gaps: &[ArchiveGap]) -> fmt::Result {
    gaps.iter().try_for_each(|it| write!(f, "; a gap from {} to {} ({:?})", it.from_ms, it.to_ms, it.reason))
}
