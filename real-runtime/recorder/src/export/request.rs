//! The validated options of an export, from the command line or from a URL.

use super::fields::FieldSelection;
use super::table::{TableFormat, TableLayout};
use super::time::{TimeRange, parse_zone};
use broker_core::{TopicFilter, TopicName};
use quorate_common::admin_types::archive::{ExportFormat, ExportQuery};
use quorate_common::error::Failure;
use std::path::PathBuf;
use std::time::SystemTime;

/// The messages to export, and their presentation.
#[derive(Clone, Debug)]
pub struct ExportRequest {
    /// The recorder's database, or an archive's file.
    pub database: PathBuf,
    /// A topic must match one of these filters. An empty list selects every topic.
    pub filters: Vec<TopicFilter>,
    /// A topic must match none of these filters.
    pub exceptions: Vec<TopicFilter>,
    /// The arrival times to export.
    pub range: TimeRange,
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
        Ok(ExportRequest {
            database,
            filters: parse_filters(&selection.filter)?,
            exceptions: parse_filters(&selection.except)?,
            range: TimeRange::parse(selection.since.as_deref(), selection.until.as_deref(), &zone, now)?,
            fields,
            layout: TableLayout {
                format: format(query)?,
                zone,
                has_properties: query.properties,
                is_raw: query.raw,
                reads_decimal_commas: query.read_decimal_commas,
                text_columns: names(&query.keep_text),
            },
        })
    }

    /// Whether the filters and the exceptions select `topic`.
    pub(super) fn selects(&self, topic: &str) -> bool {
        // An imported topic can be invalid. No filter matches it.
        let topic = TopicName::parse(topic.into()).ok();
        let matches = |filter: &TopicFilter| topic.as_ref().is_some_and(|topic| filter.matches(topic));
        (self.filters.is_empty() || self.filters.iter().any(matches)) && !self.exceptions.iter().any(matches)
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
            Err(Failure::usage("--excel and --semicolon apply only to CSV; omit them for JSON"))
        }
        ExportFormat::Json => Ok(TableFormat::JsonArray),
        ExportFormat::Jsonl => Ok(TableFormat::JsonLines),
    }
}
