//! The archive: its policy, the state of its copies, and its queries. All times are Unix milliseconds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub use broker_core::internal::archive::{
    ArchiveFilter, ArchiveGap, ArchiveImport, ArchivePolicy, ArrivalPeriod, CopyId, Deletion,
    DeletionSelector, ExcludedPeriod, GapReason, ImportCoverageRequest, ImportResult, ImportedPage,
    LATEST_MS, ReadingCount, RetentionRule,
};

/// The HTTP trailer with the warnings of a download: a JSON array of strings, percent-encoded.
pub const WARNINGS_TRAILER: &str = "quorate-warnings";

/// Chooses between a change and its preview.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DryRun {
    /// Only counts the readings that the request would delete.
    pub dry_run: bool,
}

/// The result of adding a filter, or of changing its retention.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FilterAdded {
    /// The readings that have expired because of the change.
    pub deleted: ReadingCount,
    /// The time from which their ages were measured.
    pub retention_ms: i64,
    /// The filters whose retention the filter meets, and other consequences.
    pub warnings: Vec<String>,
}

/// The result of a deletion.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReadingsDeleted {
    /// The readings.
    pub deleted: ReadingCount,
    /// The time of the request, which identifies the deletion.
    pub requested_ms: i64,
    /// The copies that have not carried out the deletion yet.
    pub warnings: Vec<String>,
}

/// The request to add a filter, or to change its retention.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewArchiveFilter {
    /// The topic filter.
    pub filter: String,
    /// The age in seconds at which readings are deleted. By default, they are kept for ever.
    pub keep_s: Option<u32>,
}

/// Names a filter of the archive.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ArchiveFilterName {
    /// The topic filter.
    pub filter: String,
}

/// The state of one member's copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CopyStatus {
    /// Why the copy may lack readings that another one has. Null if the copy is complete.
    pub problem: Option<String>,
    /// The number of readings.
    pub readings: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The compressed part of the file. It is missing before feature level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<SealedReadings>,
    /// The size at which recording stops.
    pub budget_bytes: u64,
    /// The days until the budget is spent. Null if retention prevents that, or if too little is known.
    pub days_left: Option<u64>,
    /// The start of the first hour with a reading.
    pub first_ms: Option<i64>,
    /// The latest 100 gaps.
    pub gaps: Vec<ArchiveGap>,
    /// The time of each current subscription.
    pub subscribed_ms: BTreeMap<String, i64>,
}

/// The readings that a copy has compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SealedReadings {
    /// Their number.
    pub readings: u64,
    /// Their space in the file.
    pub bytes: u64,
}

/// One member's copy.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveCopy {
    /// The member.
    pub node: u32,
    /// Null if the member does not respond.
    pub status: Option<CopyStatus>,
}

/// The archive of a cluster.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveStatus {
    /// Null if the cluster has no archive.
    pub policy: Option<ArchivePolicy>,
    /// The copies of the holders.
    pub copies: Vec<ArchiveCopy>,
}

/// The file format of an export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ExportFormat {
    /// Comma-separated values.
    #[default]
    Csv,
    /// One JSON array.
    Json,
    /// One JSON object on each line.
    Jsonl,
    /// Apache Parquet, with typed columns.
    Parquet,
}

/// Selects readings.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReadingSelection {
    /// A topic filter, with `#` written as `%23`. It can be repeated. By default, all topics.
    pub filter: Vec<String>,
    /// Leaves out the topics of this filter. It can be repeated.
    pub except: Vec<String>,
    /// The start: an age such as `1d`, `today`, `yesterday`, `2027-01-31`, `2027-01-31T08:00:00Z` or a Unix time.
    pub since: Option<String>,
    /// The end, which is excluded.
    pub until: Option<String>,
    /// The zone of all times: a name such as `Europe/Berlin`, or an offset. By default, UTC.
    pub time_zone: Option<String>,
    /// Selects, orders and dates the readings by their arrival, and not by when they were measured.
    pub arrival_time: bool,
    /// Answers even if no copy can confirm that it has all selected readings.
    pub partial: bool,
    /// Takes the filters exactly as given. Otherwise a level that is one space means `+`, and a filter that seems to
    /// have lost its `#` is refused.
    pub verbatim: bool,
}

/// The options of `quorate export`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExportQuery {
    #[serde(flatten)]
    pub selection: ReadingSelection,
    /// The JSON fields that become columns, separated by commas.
    pub fields: Vec<String>,
    /// Adds a column for every JSON field.
    pub all_fields: bool,
    /// Like `all_fields`, with further columns for the elements of arrays.
    pub expand_arrays: bool,
    /// Gives the mean, the minimum and the maximum of each field in steps of this length, such as `1h` or `month`.
    pub every: Option<String>,
    /// Gives a column for each topic and field, instead of a row.
    pub wide: bool,
    /// Reads text such as `21,5` as a number.
    pub read_decimal_commas: bool,
    /// The fields whose text is not converted, separated by commas.
    pub keep_text: Vec<String>,
    /// Adds the columns `qos`, `retain`, `properties` and `arrived`.
    pub properties: bool,
    /// The file format.
    pub format: ExportFormat,
    /// Keeps payloads and text exactly as received.
    pub raw: bool,
    /// Writes CSV for a spreadsheet.
    pub excel: bool,
    /// Writes CSV with semicolons and decimal commas.
    pub semicolon: bool,
    /// Escapes the control characters in CSV, for a terminal.
    pub terminal: bool,
}

/// The request for a plot.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlotQuery {
    /// The topic.
    pub topic: String,
    /// A JSON field, or the empty string for the whole payload. Without it, the response only lists the fields.
    pub field: Option<String>,
    /// The start, as for an export. By default, the first reading.
    pub since: Option<String>,
    /// The end, which is excluded. By default, just after the last reading.
    pub until: Option<String>,
    /// The number of equal steps, up to 4,000. By default, 1,000.
    pub steps: Option<u16>,
    /// Plots the readings by their arrival, and not by when they were measured.
    #[serde(default)]
    pub arrival_time: bool,
}

/// One field of a topic over time.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Plot {
    /// The start of the first step.
    pub since_ms: i64,
    /// The end of the range.
    pub until_ms: i64,
    /// The length of a step.
    pub step_ms: i64,
    /// The fields that have numbers or states in the range, up to 200. Those with measured values come first.
    pub fields: Vec<String>,
    /// The unit of the numbers, or the empty string.
    pub unit: String,
    /// If the field has states, such as `OFF` and `ON`, each value is an index of this list. Otherwise it is empty.
    pub states: Vec<String>,
    /// The state that holds at the start of the range, if it is known.
    pub first_state: Option<f64>,
    /// The time at which that state was reported.
    pub first_state_ms: i64,
    /// One point for each step that has a value.
    pub points: Vec<PlotPoint>,
    /// The gaps in the range.
    pub gaps: Vec<ArchiveGap>,
    /// The parts of the range in which no filter recorded the topic, except those of the latest imports.
    pub unarchived: Vec<ArrivalPeriod>,
    /// Why readings can be missing outside the gaps, or are not plotted.
    pub warnings: Vec<String>,
    /// The limits of the value rules for this topic and field.
    #[serde(default)]
    pub limits: Vec<PlotLimit>,
}

/// A limit of a value rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PlotLimit {
    /// The limit in the plot's unit, or the index of a state.
    pub value: f64,
    /// The values that raise the alert, such as `above -70`.
    pub label: String,
}

/// The values of one step.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PlotPoint {
    /// The time of the first value.
    pub time_ms: i64,
    /// The time of the last value.
    pub last_ms: i64,
    /// The first value.
    pub first: f64,
    /// The last value.
    pub last: f64,
    /// The lowest value.
    pub min: f64,
    /// The highest value.
    pub max: f64,
    /// The mean over time, in which each value holds until the next one, or until the step ends.
    pub mean: f64,
    /// The number of values.
    pub count: u64,
}

/// The request for the gaps of a period.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ArchiveGapsQuery {
    /// The start, as for an export.
    pub since: Option<String>,
    /// The end, which is excluded.
    pub until: Option<String>,
}

/// The parts of a period whose readings can be missing.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveGaps {
    /// The gaps that overlap the period, sorted by time.
    pub gaps: Vec<ArchiveGap>,
}

/// The request for the archived topics.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ArchivedTopicsQuery {
    /// Lists only the topics that contain this text in any case, or that match it as a filter.
    pub search: String,
}

/// The archived topics that the caller may read.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ArchivedTopics {
    /// The first 1,000 topics, sorted by name.
    pub topics: Vec<String>,
    /// The number of all such topics.
    pub total: u64,
}
