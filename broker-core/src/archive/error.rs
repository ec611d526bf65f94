//! The errors of the archive: of a store, of one member's copy, and of a request.

use super::gaps::GapReason;
use crate::admin_error::AdminError;
use crate::base::ids::{NodeId, ShardId};
use serde::{Deserialize, Serialize};
use std::fmt;

pub(super) const LEVEL_7_SHORTER_RETENTION: &str = "a shorter retention inside a wider filter";
pub(crate) const LEVEL_7_PARTIAL_IMPORT: &str = "an import that does not reach every copy";
pub(crate) const LEVEL_7_MEASURED_DELETION: &str =
    "a deletion by measured time (--arrival-time works meanwhile)";
pub(super) const LEVEL_7_KEPT_RETENTION: &str = "keeping the retention of a removed filter";

/// Why a store has failed a job. The variant order is part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StoreError {
    /// The file is not in the state in which it was written.
    #[error("the file is damaged ({0})")]
    Damaged(String),
    /// The file was deleted or replaced while it was open.
    #[error("the file was moved, replaced or deleted")]
    Moved,
    /// An earlier job has failed, and the file has not been opened since.
    #[error("the file is closed")]
    Closed,
    /// Any other problem, with its remedy.
    #[error("{0}")]
    Other(String),
}

/// Why one member has not done its part. The variant order is part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum CopyError {
    #[error("the node is unreachable")]
    Unreachable,
    #[error("one of the two nodes runs an older version; finish the upgrade")]
    Outdated,
    #[error("no response within {0} s")]
    Timeout(u64),
    #[error("the node has sent a malformed message")]
    Malformed,
    #[error("the node is not a holder")]
    NotHolder,
    #[error("the node has no copy of the archive")]
    NoCopy,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the archive's disk does not respond")]
    StoreStalled,
    #[error("the file has been reopened")]
    Reopened,
    #[error("the archive has reached its disk budget; see `quorate archive`")]
    OverBudget,
    #[error("the settings cannot be read: {0}")]
    Settings(AdminError),
    #[error("the settings cannot be read, so the cluster may lack a quorum")]
    SettingsTimeout,
    #[error("shard {0}: {1}")]
    Shard(ShardId, AdminError),
    #[error("a shard does not respond, so the cluster may lack a quorum")]
    ShardTimeout,
    #[error("the copy is not connected to its queue")]
    NotConnected,
    #[error("{0}")]
    ConnectionClosed(String),
    #[error("a subscription is refused: {0}")]
    SubscriptionRefused(String),
    #[error("the copy has reconnected to its queue")]
    Reconnected,
    #[error("the copy's queue has been deleted")]
    QueueDeleted,
    #[error("the copy is still storing its queue")]
    QueueBacklog,
    #[error("a deletion is in progress")]
    Deleting,
    #[error("it has not learned of the latest import")]
    UnknownImport,
    #[error("the archive is busy with {0} queries; try again later, or raise `archive.queries_max`")]
    Busy(u16),
    #[error("the query has ended, because its node restarted or its client paused for too long")]
    QueryEnded,
    #[error("{0}")]
    QueryFailed(String),
}

impl CopyError {
    /// The error for a failed read of the settings.
    pub(crate) fn of_settings(error: AdminError) -> Self {
        if error == AdminError::Undecided { CopyError::SettingsTimeout } else { CopyError::Settings(error) }
    }
}

/// The readings that an answer may lack, beyond the gaps that it reports. The variant order is part of the peer
/// protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Incompleteness {
    /// The copy has a gap that another copy may be able to fill.
    Fetching(GapReason),
    /// The copy cannot pass a barrier.
    Unconfirmed {
        /// The time of its last barrier, or 0.
        synced_ms: i64,
        /// The error of the barrier.
        cause: CopyError,
    },
}

/// Why a holder's copy may lack readings that another one has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyProblem {
    /// The file cannot be opened or written.
    Unusable(StoreError),
    /// The copy is stopped, or has reached its budget.
    OverBudget,
    /// The copy has no subscriptions, with the error of its last connection.
    Disconnected(Option<CopyError>),
    /// The copy has not passed a barrier recently, with the error of the last one.
    Lagging(Option<CopyError>),
    /// The copy has an open gap, with the error of the last repair.
    Fetching(GapReason, Option<(NodeId, CopyError)>),
}

impl fmt::Display for CopyProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let with = |f: &mut fmt::Formatter<'_>, text, cause: &Option<CopyError>| match cause {
            Some(cause) => write!(f, "{text} ({cause})"),
            None => f.write_str(text),
        };
        match self {
            CopyProblem::Unusable(error) => write!(f, "it cannot use its file ({error})"),
            CopyProblem::OverBudget => f.write_str("it has reached its disk budget"),
            CopyProblem::Disconnected(cause) => with(f, "it is not connected to its queue", cause),
            CopyProblem::Lagging(cause) => with(f, "it lags behind its queue", cause),
            CopyProblem::Fetching(reason, cause) => {
                write!(f, "it is fetching history, because {reason}")?;
                cause.iter().try_for_each(|(node, error)| write!(f, " (node {node}: {error})"))
            }
        }
    }
}

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ArchiveError {
    #[error(
        "a federated architecture cannot keep an archive, because its nodes share no queues; use `quorate \
         recorder`, or the architecture `ownership`"
    )]
    Federated,
    #[error("the cluster does not serve yet; start a majority of the members")]
    NotServing,
    #[error("the cluster has no archive; start one with `quorate archive add FILTER`")]
    NoArchive,
    #[error("this node cannot decode the archive's policy; upgrade it")]
    UnreadablePolicy,
    #[error("{0} needs feature level 7, which the cluster has not reached; upgrade and start all members")]
    NeedsUpgrade(&'static str),
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error("the archive has {0} filters already; combine some with wildcards")]
    TooManyFilters(usize),
    #[error(
        "the archive keeps the readings of {0} removed filters already; wait until those of one have expired, or \
         add one again with a short `--keep`"
    )]
    TooManyRemovedFilters(usize),
    #[error(
        "the archive remembers {0} deletions already; when all members run, forget one with `quorate archive \
         undelete FILTER`"
    )]
    TooManyDeletions(usize),
    #[error("`quorate archive` does not list this filter")]
    UnknownFilter,
    #[error("`quorate archive` lists no such deletion; give its filter exactly as listed")]
    UnknownDeletion,
    #[error("several deletions have this filter; choose one by the ID that `quorate archive` lists")]
    AmbiguousDeletion,
    #[error("`since_ms` must be earlier than `until_ms`")]
    EmptyPeriod,
    #[error("a time is before 1970 or after 9999")]
    InvalidTime,
    #[error("no archived reading matches this filter and period")]
    NothingMatches,
    #[error("the filter is stored, but no copy records it yet; `quorate archive` shows the cause")]
    NotRecording,
    #[error("no copy of the archive can answer ({}); see `quorate archive`", list(.0))]
    NoCopyAnswers(Vec<(NodeId, CopyError)>),
    #[error("no copy can store the readings ({})", list(.0))]
    NoCopyStores(Vec<(NodeId, CopyError)>),
    #[error("no copy has stored all readings")]
    ImportIncomplete,
    #[error("no copy of the archive is complete")]
    Incomplete(Incompleteness),
    #[error("node {0}: {1}")]
    AtNode(NodeId, CopyError),
}

fn list(errors: &[(NodeId, CopyError)]) -> String {
    Vec::from_iter(errors.iter().map(|(node, error)| format!("node {node}: {error}"))).join("; ")
}
