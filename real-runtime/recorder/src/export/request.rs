//! The validated options of an export, from the command line or from a URL.

use super::fields::FieldSelection;
use super::scan::{ScanOrder, ScanRequest};
use super::steps::StepLength;
use super::table::{TableFormat, TableLayout};
use super::time::{TimeRange, parse_zone};
use broker_core::TopicFilter;
use quorate_common::admin_types::archive::{ExportFormat, ExportQuery};
use quorate_common::error::Failure;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

pub(super) const PARQUET_IS_BINARY: &str = "a Parquet file is binary; write it to a file with -o";

/// The messages to export, and their presentation.
#[derive(Clone, Debug)]
pub struct ExportRequest {
    /// The recorder's database, or an archive's file.
    pub database: PathBuf,
    /// A topic must match one of these filters. An empty list selects every topic.
    pub filters: Vec<TopicFilter>,
    /// A topic must match none of these filters.
    pub exceptions: Vec<TopicFilter>,
    /// The times to export.
    pub range: TimeRange,
    /// The time of the request, at which the latest step ends.
    pub now_ms: i64,
    /// The length of the steps of a summary.
    pub every: Option<StepLength>,
    /// Whether each topic and field has a column.
    pub is_wide: bool,
    /// The JSON fields that become columns.
    pub fields: FieldSelection,
    /// The presentation of the rows.
    pub layout: TableLayout,
}

impl ExportRequest {
    /// Validates `query`. Its ages count back from `now`.
    ///
    /// # Errors
    /// If an option is invalid, or two contradict each other.
    pub fn new(database: PathBuf, query: &ExportQuery, now: SystemTime) -> Result<Self, Failure> {
        let selection = &query.selection;
        let zone = parse_zone(selection.time_zone.as_deref().unwrap_or("UTC"))?;
        let names =
            |lists: &[String]| lists.iter().flat_map(|list| list.split(',')).map(str::to_owned).collect();
        let fields = match (query.expand_arrays, query.all_fields) {
            (false, false) => FieldSelection::Named(names(&query.fields)),
            _ if !query.fields.is_empty() => {
                return Err(Failure::usage("name some fields, or ask for all of them"));
            }
            (true, _) => FieldSelection::AllWithElements,
            (false, true) => FieldSelection::All,
        };
        if (query.every.is_some() || query.wide) && (query.properties || query.expand_arrays) {
            return Err(Failure::usage(
                "--every and --wide have no rows for messages; omit --properties and --expand-arrays",
            ));
        }
        Ok(ExportRequest {
            now_ms: now.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64,
            every: query.every.as_deref().map(StepLength::parse).transpose()?,
            is_wide: query.wide,
            database,
            filters: parse_filters(&selection.filter)?,
            exceptions: parse_filters(&selection.except)?,
            range: TimeRange::parse(selection.since.as_deref(), selection.until.as_deref(), &zone, now)?,
            fields,
            layout: TableLayout {
                format: format(query)?,
                zone,
                has_arrival_times: selection.arrival_time,
                has_properties: query.properties,
                is_raw: query.raw,
                reads_decimal_commas: query.read_decimal_commas,
                text_columns: names(&query.keep_text),
            },
        })
    }

    /// The messages to read. A batch gives several of them if the table `has_samples`.
    pub(super) fn scan(&self, has_samples: bool) -> ScanRequest<'_> {
        let order = match (self.layout.has_arrival_times, has_samples) {
            (true, _) => ScanOrder::Arrival,
            (false, false) => ScanOrder::Measurement,
            (false, true) => ScanOrder::Parts,
        };
        ScanRequest { filters: &self.filters, exceptions: &self.exceptions, range: self.range, order }
    }
}

fn parse_filters(texts: &[String]) -> Result<Vec<TopicFilter>, Failure> {
    let invalid = |text, error| Failure::usage(format!("{text:?} is not a topic filter: {error}"));
    texts
        .iter()
        .map(|text| TopicFilter::parse(&text.as_str().into()).map_err(|it| invalid(text, it)))
        .collect()
}

fn format(query: &ExportQuery) -> Result<TableFormat, Failure> {
    let is_for_spreadsheet = query.excel || query.semicolon;
    match query.format {
        _ if is_for_spreadsheet && query.raw => {
            Err(Failure::usage("--raw is unsafe in a spreadsheet; omit it"))
        }
        ExportFormat::Csv => {
            Ok(TableFormat::Csv { is_for_excel: query.excel, has_semicolons: query.semicolon })
        }
        _ if is_for_spreadsheet => {
            Err(Failure::usage("--excel and --semicolon apply only to CSV; omit them for this format"))
        }
        ExportFormat::Json => Ok(TableFormat::JsonArray),
        ExportFormat::Jsonl => Ok(TableFormat::JsonLines),
        ExportFormat::Parquet if query.terminal => Err(Failure::usage(PARQUET_IS_BINARY)),
        ExportFormat::Parquet => Ok(TableFormat::Parquet),
    }
}
