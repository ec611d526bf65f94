//! The jobs of the store that keeps a node's copy. [`conformance`](super::conformance) tests this contract.
//!
//! A store keeps rows and one [`CopyState`], and decides nothing. It runs [`StoreJob::Open`] and [`StoreJob::Write`]
//! one at a time, in the order of their submission. Each write is durable before its reply, and an `Append` is atomic.
//! After a failed write, all jobs fail with [`StoreError::Closed`] until the next `Open`. A [`StoreJob::Read`] may run beside
//! the writes, and sees at least those that were answered before its submission.

use super::budget::DiskSample;
use super::copy_state::CopyState;
use super::counts::ReadingCount;
use super::error::StoreError;
use super::exclusions::RowExclusions;
use super::inventory::HourDigests;
use super::row::{Row, RowPage, RowRange};
use super::tail::{TailPage, TailRequest};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

/// The outcome of a [`StoreJob`].
pub type StoreResult = Result<StoreReply, StoreError>;

/// A request to the store.
#[derive(Clone, Debug)]
pub enum StoreJob {
    /// Closes the current file, and opens one. Results in [`StoreReply::Opened`] or [`StoreReply::Absent`].
    Open(OpenRequest),
    /// Changes the file. Results in [`StoreReply::Written`]. Fails with [`StoreError::Moved`] unless the change is
    /// in the file that the next `Open` would find.
    Write(WriteJob),
    /// Reads the open file. It does not see staged rows.
    Read(ReadJob),
}

/// The file to open. A store replaces a damaged file with one that has its intact rows, and the state that
/// [`CopyState::salvaged`] returns. If its disk lacks the space for that, the job fails, and the next one continues.
#[derive(Clone, Debug)]
pub struct OpenRequest {
    /// The ID of the data set, which names the file.
    pub data_set: String,
    /// Whether to create a missing file.
    pub create: bool,
    /// Whether a job has found the file damaged.
    pub is_damaged: bool,
    /// The time of the salvage.
    pub now_ms: i64,
    /// See [`WriteJob::Compact`].
    pub may_compress: bool,
}

/// A change of the file. A row whose key exists changes nothing.
#[derive(Clone, Debug)]
pub enum WriteJob {
    /// Replaces the state, and adds `rows`. The store may *stage* these until the next job of another kind.
    Append {
        /// The rows, in any order.
        rows: Vec<Row>,
        /// The state that accounts for them.
        state: Box<CopyState>,
    },
    /// Adds `rows`, and counts the new ones.
    Insert {
        /// The rows, mostly in the order of their keys.
        rows: Vec<Row>,
        /// Whether a row with a negative ID is skipped if another row has its topic, time and payload, and an ID
        /// that is not negative.
        skips_recorded: bool,
    },
    /// Only merges the staged rows.
    Merge,
    /// One step of a pass that compresses the rows of past days, returns free space, and erases the remains of deleted
    /// rows. It changes no reading, and is small enough for a full disk.
    Compact {
        /// The system time.
        now_ms: i64,
        /// Whether the file may change to a format that versions before feature level 7 cannot open.
        may_compress: bool,
    },
    /// Deletes some excluded rows. The step is small enough for a full disk.
    Purge {
        /// The rows to delete.
        exclusions: Arc<RowExclusions>,
        /// 0, or the [`WriteReply::purge_from`] of the previous step.
        from: u64,
    },
    /// Deletes the damaged file that a salvage has left, if there is one.
    RemoveDamaged,
}

/// A read of the file. One that meets a wrong checksum fails with [`StoreError::Damaged`], except for a query.
#[derive(Clone, Debug)]
pub enum ReadJob {
    /// Results in [`StoreReply::Page`].
    Page(RowRange),
    /// Results in [`StoreReply::Tails`].
    Tails(TailRequest),
    /// Compares the rows of these hours with their digests, and so also notices missing rows. Results in
    /// [`StoreReply::Done`].
    Verify(Range<i64>),
    /// Results in [`StoreReply::Count`], which is a lower bound if counting takes too long.
    Count {
        /// The rows to count.
        excluded: RowExclusions,
        /// The rows to leave out.
        except: RowExclusions,
    },
    /// Starts a query. Its output reports at least the gaps that the file has before the first row is read. Results
    /// in [`StoreReply::Done`].
    StartQuery {
        /// Identifies the query until its `EndQuery`.
        query: u64,
        /// The selection and the format, which only drivers understand.
        request: Bytes,
    },
    /// Results in [`StoreReply::Chunk`]. A query has at most one such job at a time.
    NextChunk(u64),
    /// Ends a query, also if it has not finished or not started. Results in [`StoreReply::Done`].
    EndQuery(u64),
}

/// The result of a successful job.
#[derive(Clone, Debug, PartialEq)]
pub enum StoreReply {
    /// The file does not exist, and was not to be created.
    Absent,
    /// The file is open. A new one has the default state.
    Opened(Box<CopyState>, StoreUsage),
    /// The change is durable.
    Written(WriteReply),
    /// The next rows of a range, in the order of their keys.
    Page(RowPage),
    /// The latest rows of the next topics.
    Tails(TailPage),
    /// The number of some rows.
    Count(ReadingCount),
    /// The next part of a query's output.
    Chunk(QueryChunk),
    /// The job has no result.
    Done,
}

/// The result of a [`WriteJob`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WriteReply {
    /// The figures after the job.
    pub usage: StoreUsage,
    /// The number of rows that an `Insert` has added.
    pub added: u64,
    /// The position at which a `Purge` continues, unless it has finished.
    pub purge_from: Option<u64>,
    /// Whether the pass of a `Compact` is unfinished.
    pub has_next_step: bool,
}

/// The figures of an open file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoreUsage {
    /// The digests of the merged rows.
    pub hours: Arc<HourDigests>,
    /// The number of staged rows.
    pub staged_rows: u64,
    /// The earliest arrival time among them.
    pub first_staged_ms: Option<i64>,
    /// The size of the file, without its free pages.
    pub bytes: u64,
    /// `None` if the file's format has no compression.
    pub sealed: Option<SealedUsage>,
    /// The file's disk.
    pub disk: DiskSample,
}

/// The figures of the *sealed* rows, which the store has compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SealedUsage {
    /// Their number.
    pub rows: u64,
    /// Their space in the file.
    pub bytes: u64,
    /// The most space that the rest of the file has taken recently. That part grows and shrinks each day.
    pub unsealed_peak_bytes: u64,
}

impl StoreUsage {
    /// The number of rows that have arrived in these `hours`, and of all staged rows.
    pub fn readings(&self, hours: Range<i64>) -> u64 {
        self.hours.range(hours).map(|(_, digest)| digest.0.max(0) as u64).sum::<u64>() + self.staged_rows
    }
}

/// A part of a query's output. The variant order is part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryChunk {
    /// The next bytes. Only these are followed by another chunk.
    Data(Bytes),
    /// The output is whole, and has these warnings.
    End(Vec<String>),
    /// The query has failed, with this message.
    Failed(String),
}
