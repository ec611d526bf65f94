//! The messages between the archive and the driver, which travel in `Input::Archive` and `Output::Archive`.

use super::copy_state::CopyCoverage;
use super::counts::{ImportResult, ReadingCount};
use super::error::{ArchiveError, CopyError, CopyProblem, Incompleteness};
use super::gaps::ArchiveGap;
use super::inventory::ArchiveInventory;
use super::policy::{ArrivalPeriod, Deletion, DeletionSelector, RetentionRule};
use super::row::{Row, RowPage, RowRange};
use super::store::{SealedUsage, StoreJob, StoreResult};
use crate::base::ids::NodeId;
use crate::base::time::Duration;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The outcome of an [`ArchiveRequest`].
pub type ArchiveResult = Result<ArchiveResponse, ArchiveError>;

/// An input of the archive.
#[derive(Debug)]
pub enum ArchiveInput {
    /// Declares that the driver has a store. Without this input, the node takes no part in the archive, and ignores
    /// the other inputs.
    Start(ArchiveOptions),
    /// The outcome of the [`ArchiveOutput::Job`] with this number.
    JobDone(u64, StoreResult),
    /// An operator's request, with a number that is unique since the process started.
    Request(u64, ArchiveRequest),
    /// Ends the [`ArchiveRequest::Query`] with this number before its last chunk. An open request gets no response.
    CancelQuery(u64),
}

/// An output of the archive.
#[derive(Debug)]
pub enum ArchiveOutput {
    /// Run this job, and respond with [`ArchiveInput::JobDone`].
    Job(u64, StoreJob),
    /// The outcome of the [`ArchiveInput::Request`] with this number. A node that is stopping responds no more.
    Response(u64, ArchiveResult),
    /// This node deletes the queue of a holder, to leave the space to other sessions.
    QueueDeleted {
        /// The holder, which will fetch the readings from another copy.
        holder: NodeId,
        /// The length of the queue in this node's replicas.
        messages: u64,
    },
    /// The log's files may have deleted readings. Call [`Wal::request_erasure`](crate::wal::Wal::request_erasure).
    EraseLog,
}

/// The `[archive]` section of a node.
#[derive(Clone, Debug)]
pub struct ArchiveOptions {
    /// The size beyond which the copy discards readings.
    pub size_max_bytes: Option<u64>,
    /// The number of queries that the copy serves at once.
    pub queries_max: u16,
    /// The filters with which the archive starts, if the cluster has never had one.
    pub initial_filters: Vec<String>,
}

/// The reason for a timer of the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ArchiveTimer {
    /// The file is opened again.
    Reopen,
    /// The copy connects to its queue again.
    Reconnect,
    /// The waiting readings are committed.
    Commit,
    /// A barrier begins, is repeated, or times out.
    Barrier,
    /// The file and its disk are checked.
    Maintenance,
    /// The scrub continues.
    Scrub,
    /// The copy is compared with the others.
    Repair,
    /// The holders, the time of retention and the queues are reviewed.
    Coordination,
    /// A change of the settings is repeated, or times out.
    Settings,
    /// The holders are asked again whether they have subscribed to a new filter.
    Subscription,
    /// The wait for a deletion ends.
    Deletion,
    /// The log is erased after a deletion, or the conditions for that are checked.
    Erasure,
    /// A call between members times out.
    Call,
    /// A query asks the copies again, or stops waiting.
    Query,
    /// The state of the value rules is reviewed, or loaded again.
    Values,
}

/// An operator's request, which any member accepts. Filters are valid, and [recordable](super::policy::can_record).
#[derive(Clone, Debug)]
pub enum ArchiveRequest {
    /// Describes this node's copy. Results in [`ArchiveResponse::Report`].
    Report {
        /// Whether the copy first tries to store its queue, so that it counts the latest readings.
        is_exact: bool,
    },
    /// Adds a filter, or changes its retention. Results in [`ArchiveResponse::FilterAdded`] once a copy records it.
    AddFilter {
        /// The topic filter.
        filter: String,
        /// The age in seconds at which readings are deleted, at least 1.
        keep_s: Option<u32>,
        /// Whether to change nothing, and only count.
        dry_run: bool,
    },
    /// Results in [`ArchiveResponse::FilterRemoved`].
    RemoveFilter(String),
    /// Results in [`ArchiveResponse::Deleted`].
    Delete {
        /// The readings. The node sets the time of the request.
        deletion: Deletion,
        /// Whether to change nothing, and only count.
        dry_run: bool,
    },
    /// Withdraws a deletion. Results in [`ArchiveResponse::Done`].
    Undelete(DeletionSelector),
    /// Runs a query at the best copy, and continues at another if that fails. Results in its first
    /// [`ArchiveResponse::Output`].
    Query {
        /// The arrival times that the query reads.
        period: Range<i64>,
        /// See [`ReadJob::StartQuery`](super::store::ReadJob::StartQuery).
        request: Bytes,
        /// Whether an incomplete copy may answer.
        is_partial: bool,
    },
    /// Results in the next [`ArchiveResponse::Output`] of the `Query` with this number. It must follow a response
    /// with data.
    NextOutput(u64),
    /// Results in the [`ArchiveResponse::Inventory`] of a complete copy, for a backup.
    Inventory,
    /// Reads rows of the file that has given its inventory. Results in [`ArchiveResponse::Page`].
    Page(CopyId, RowRange),
    /// Adds rows to every reachable copy. Results in [`ArchiveResponse::Imported`].
    Import(Vec<Row>),
    /// Ends an import. Results in [`ArchiveResponse::Done`].
    FinishImport(ImportCoverageRequest),
}

/// The result of a successful [`ArchiveRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum ArchiveResponse {
    /// `None` unless this node is a holder.
    Report(Option<CopyReport>),
    /// The filter is in effect, unless the request was a dry run.
    FilterAdded(FilterAddition),
    /// The filter is removed, but the queues of these holders get its readings until they respond again.
    FilterRemoved(Vec<NodeId>),
    /// The deletion is part of the policy, unless the request was a dry run.
    Deleted {
        /// The deletion as the policy has it.
        deletion: Deletion,
        /// Its readings, or the reason why no copy has counted them.
        count: Result<ReadingCount, ArchiveError>,
        /// The members that have not carried it out yet.
        unfinished: Vec<(NodeId, CopyError)>,
    },
    /// A part of a query's output, and the readings that the whole may lack.
    Output(QueryOutput, Option<Incompleteness>),
    /// The content of a copy.
    Inventory(CopyId, ArchiveInventory),
    /// Rows of a copy.
    Page(RowPage),
    /// At least one copy has stored the rows.
    Imported(ImportedPage),
    /// The request has no result.
    Done,
}

/// A part of a query's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryOutput {
    /// The next bytes, at least one.
    Data(Bytes),
    /// The output is whole, and has these warnings.
    End(Vec<String>),
}

/// The effects of [`ArchiveRequest::AddFilter`].
#[derive(Clone, Debug, PartialEq)]
pub struct FilterAddition {
    /// The filter's retention.
    pub rule: RetentionRule,
    /// The retentions of the other filters that share topics with it.
    pub other_rules: Vec<RetentionRule>,
    /// The readings that expire because of the change, or the reason why no copy has counted them.
    pub expired: Result<ReadingCount, ArchiveError>,
    /// The time from which their ages were measured.
    pub retention_ms: i64,
    /// The holders that have no disk budget left.
    pub full_holders: Vec<NodeId>,
    /// The other holders that do not record the filter yet.
    pub late_holders: Vec<NodeId>,
}

/// The state of a holder's copy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CopyReport {
    /// `None` if the copy is complete.
    pub problem: Option<CopyProblem>,
    /// The number of rows.
    pub readings: u64,
    /// The number of rows in the last 24 hours and the current one.
    pub recent_readings: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The compressed part of the file.
    pub sealed: Option<SealedUsage>,
    /// The size at which recording stops.
    pub budget_bytes: u64,
    /// The start of the first hour with rows.
    pub first_ms: Option<i64>,
    /// The gaps of which users are told.
    pub gaps: Vec<ArchiveGap>,
    /// The time of each current subscription.
    pub subscribed_ms: BTreeMap<String, i64>,
    /// A complete copy whose settled hours differ from those of this one.
    pub differs_from: Option<NodeId>,
    /// The latest gap that no copy could fill, and the time since this process has found that out.
    pub new_gap: Option<(ArchiveGap, Duration)>,
}

/// One member's file. The member may have another file once it has opened its copy again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct CopyId {
    /// The member.
    pub node: u32,
    /// A random number, which the member draws each time that it opens the file.
    pub epoch: u32,
}

/// The result of one step of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImportedPage {
    /// The counts of the copy that has lacked the fewest readings.
    pub counts: ImportResult,
    /// The copies that have stored the readings.
    pub copies: Vec<CopyId>,
}

/// The end of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportCoverageRequest {
    /// The copies that have stored all its readings.
    pub copies: Vec<CopyId>,
    /// The arrival times of its readings, if it has any.
    pub period: Option<ArrivalPeriod>,
    /// The extent of the file, if that is a whole copy of an archive.
    pub coverage: Option<CopyCoverage>,
    /// Whether the copy is from another data set, so that its gaps precede the start of this one.
    pub is_foreign: bool,
}
