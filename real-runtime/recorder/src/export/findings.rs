//! Counts the values that were repaired or that could mislead, and keeps the first example of each kind.

use super::discovery::FIELDS_MAX;
use super::scan::{Message, MessageSelection};
use super::time;
use jiff::tz::TimeZone;
use quorate_common::escape::plain;
use std::collections::{BTreeMap, BTreeSet};

/// The most bytes of a value that a warning quotes.
const EXAMPLE_BYTES_MAX: usize = 80;
/// The most columns that a warning lists, or that get a warning of their own.
const COLUMNS_MAX: usize = 10;
/// Excel's limits. The rows include the header, and a cell's length is in UTF-16 code units.
pub(super) const SHEET_ROWS_MAX: u64 = 1_048_576;
pub(super) const CELL_LEN_MAX: usize = 32_767;

/// The warnings appear in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ExportWarning {
    Repaired,
    Normalized,
    Binary,
    UnrepairedInRaw,
    LenientJson,
    JsonAsString,
    UnreadableJson,
    WithoutFields,
    ConflictingValues,
    Array,
    RepeatedMeasurement,
    OmittedFields,
    ConvertedNumber,
    Comma,
    NumberWithUnit,
    PaddedInteger,
    DateAsText,
    MixedPayloads,
    LongInteger,
    RepeatedTime,
    LongCell,
    ExcessRow,
}

impl ExportWarning {
    /// The problem, and its remedy.
    fn describe(self, count: u64) -> (String, &'static str) {
        const EXACT_BYTES: &str = "payload_base64 has the exact bytes";
        const EXACT_TEXT: &str = "the column payload has the original text";
        let (problem, unit, remedy) = match self {
            ExportWarning::Repaired => (
                "a byte order mark, trailing NUL bytes or Latin-1 text had to be repaired",
                "payloads",
                EXACT_BYTES,
            ),
            ExportWarning::Normalized => {
                ("white space, a plus sign or leading zeros were normalized", "payloads", EXACT_BYTES)
            }
            ExportWarning::Binary => (
                "the column payload is empty",
                "rows, because the payload is not UTF-8 or has a control character such as NUL",
                EXACT_BYTES,
            ),
            ExportWarning::UnrepairedInRaw => (
                "the column payload is empty",
                "rows, because the payload ends with NUL bytes or has Latin-1 text",
                "payload_base64 has the exact bytes, and an export without --raw has the text",
            ),
            ExportWarning::LenientJson => {
                ("invalid JSON was corrected to read the fields", "payloads", EXACT_TEXT)
            }
            ExportWarning::JsonAsString => (
                "invalid JSON was written as a string",
                "payloads",
                "--all-fields reads its fields if they are unambiguous",
            ),
            ExportWarning::UnreadableJson => (
                "the fields are empty",
                "rows, because the payload's JSON is incomplete, ambiguous or nested too deeply",
                "statistics of the fields omit these rows",
            ),
            ExportWarning::WithoutFields => (
                "the fields are empty",
                "rows, because the payload is not a JSON object or array like others of its topic",
                "statistics of the fields omit these rows",
            ),
            ExportWarning::ConflictingValues => (
                "a JSON field has several values",
                "payloads",
                "its column has only one of them, and the column payload has all",
            ),
            ExportWarning::Array => (
                "the elements of a JSON array have no columns of their own",
                "rows",
                "--expand-arrays adds them",
            ),
            ExportWarning::RepeatedMeasurement => (
                "a SenML name has several records",
                "payloads",
                "the first is in the column NAME, and the others are in NAME.1, NAME.2 and so on",
            ),
            ExportWarning::OmittedFields => {
                let problem = format!(
                    "there are too many JSON fields for the limit of {FIELDS_MAX} columns, so some have no \
                     column in {count} of the rows"
                );
                return (problem, "exclude such topics with --except, or choose fields with --fields");
            }
            ExportWarning::ConvertedNumber => (
                "text was written as a number",
                "cells",
                "if a column has identifiers or versions such as 1.10, name it in --keep-text",
            ),
            ExportWarning::Comma => (
                "digits with a comma stay text",
                "cells",
                "if the comma is a decimal separator, add --read-decimal-commas",
            ),
            ExportWarning::NumberWithUnit => {
                ("a number with a unit stays text", "cells", "a spreadsheet omits text from its statistics")
            }
            ExportWarning::PaddedInteger => (
                "an integer with leading zeros stays text",
                "cells",
                "a spreadsheet omits text from its statistics; if a column has identifiers, name it in --keep-text",
            ),
            ExportWarning::DateAsText => (
                "a date stays text",
                "cells",
                "only valid dates in ISO 8601 are converted, such as 2027-01-31T08:00:00",
            ),
            ExportWarning::MixedPayloads => (
                "the payload is not a number",
                "rows whose topic also has numbers",
                "statistics of the column payload may omit these rows",
            ),
            ExportWarning::LongInteger => (
                "an integer has more than 15 digits",
                "cells",
                "a spreadsheet rounds it, unless you import its column as text",
            ),
            ExportWarning::RepeatedTime => (
                "the local time is ambiguous",
                "rows, because the clocks were set back",
                "--time-zone with an offset such as +01:00 avoids this",
            ),
            ExportWarning::LongCell => (
                "the text exceeds Excel's limit of 32,767 characters",
                "cells",
                "Excel cannot load it whole, so exclude its topic with --except",
            ),
            ExportWarning::ExcessRow => {
                let problem =
                    format!("a spreadsheet holds at most 1,048,576 rows, and will not load the last {count}");
                return (problem, "split the export with --since and --until, or select fewer topics");
            }
        };
        (format!("{problem} in {count} of the {unit}"), remedy)
    }
}

#[derive(Clone)]
struct WarningExample {
    time_ms: i64,
    topic_index: usize,
    /// The start of the value, which is safe to print.
    value: Box<str>,
}

#[derive(Clone, Default)]
struct WarningTally {
    count: u64,
    first: Option<WarningExample>,
}

impl WarningTally {
    fn add(&mut self, message: &Message<'_>, value: &[u8]) {
        self.count += 1;
        self.first.get_or_insert_with(|| WarningExample {
            time_ms: message.time_ms,
            topic_index: message.topic_index,
            value: excerpt(value).into(),
        });
    }
}

/// The values of a column or a topic. Unexpected values matter only if there are also expected ones.
#[derive(Clone, Default)]
pub(super) struct UnexpectedValueTally {
    has_expected: bool,
    unexpected: WarningTally,
}

impl UnexpectedValueTally {
    pub(super) fn add(&mut self, is_expected: bool, message: &Message<'_>, value: &[u8]) {
        if is_expected {
            self.has_expected = true;
        } else {
            self.unexpected.add(message, value);
        }
    }

    fn exceptions(&self) -> Option<&WarningTally> {
        (self.has_expected && self.unexpected.count > 0).then_some(&self.unexpected)
    }
}

pub(super) struct ExportWarnings {
    tallies: BTreeMap<ExportWarning, WarningTally>,
    /// The columns in which each finding occurs.
    columns: BTreeMap<ExportWarning, BTreeSet<String>>,
    /// For each field, whether its values are numbers.
    pub(super) numeric_fields: Vec<UnexpectedValueTally>,
    /// For each topic, whether its payloads are numbers.
    pub(super) numeric_payloads: Vec<UnexpectedValueTally>,
    /// For each topic, whether its payloads are JSON objects or arrays.
    pub(super) json_payloads: Vec<UnexpectedValueTally>,
}

impl ExportWarnings {
    pub(super) fn new(topics: usize, fields: usize) -> Self {
        ExportWarnings {
            tallies: BTreeMap::new(),
            columns: BTreeMap::new(),
            numeric_fields: vec![UnexpectedValueTally::default(); fields],
            numeric_payloads: vec![UnexpectedValueTally::default(); topics],
            json_payloads: vec![UnexpectedValueTally::default(); topics],
        }
    }

    pub(super) fn add(&mut self, finding: ExportWarning, message: &Message<'_>, value: &[u8]) {
        self.tallies.entry(finding).or_default().add(message, value);
    }

    pub(super) fn add_cell(
        &mut self,
        finding: ExportWarning,
        message: &Message<'_>,
        column: &str,
        value: &str,
    ) {
        self.add(finding, message, value.as_bytes());
        let columns = self.columns.entry(finding).or_default();
        if !columns.contains(column) {
            columns.insert(column.to_owned());
        }
    }

    pub(super) fn warnings(
        &self,
        fields: &[String],
        selection: &MessageSelection,
        zone: &TimeZone,
    ) -> Vec<String> {
        let ExportWarnings { tallies, columns, numeric_fields, numeric_payloads, json_payloads } = self;
        let mut tallies = tallies.clone();
        for (finding, topics) in
            [(ExportWarning::MixedPayloads, numeric_payloads), (ExportWarning::WithoutFields, json_payloads)]
        {
            for tally in topics.iter().filter_map(UnexpectedValueTally::exceptions) {
                let total = tallies.entry(finding).or_default();
                total.count += tally.count;
                total.first =
                    total.first.take().into_iter().chain(tally.first.clone()).min_by_key(|it| it.time_ms);
            }
        }
        let example = |tally: &WarningTally| {
            let WarningExample { time_ms, topic_index, value } =
                tally.first.as_ref().expect("the count is positive");
            let (topic, time) = (&selection.topics[*topic_index].name, time::describe(*time_ms, zone));
            format!("first `{value}` on the topic {topic:?} at {time}")
        };
        let mut warnings = Vec::new();
        for (finding, tally) in &tallies {
            let (problem, remedy) = finding.describe(tally.count);
            let columns =
                columns.get(finding).map(|names| format!(" of {}", list(names))).unwrap_or_default();
            warnings.push(format!("{problem}{columns} ({}); {remedy}", example(tally)));
        }
        let mut mixed =
            fields.iter().zip(numeric_fields).filter_map(|(name, series)| Some((name, series.exceptions()?)));
        warnings.extend(mixed.by_ref().take(COLUMNS_MAX).map(|(name, tally)| {
            format!(
                "the field {} has numbers, but another kind of value in {} of the rows ({}); its statistics may \
                 omit these rows",
                quote(name),
                tally.count,
                example(tally)
            )
        }));
        let further: BTreeSet<String> = mixed.map(|(name, _)| name.clone()).collect();
        if !further.is_empty() {
            warnings.push(format!("numbers are also mixed with other values in {}", list(&further)));
        }
        warnings
    }
}

fn list(columns: &BTreeSet<String>) -> String {
    let names = Vec::from_iter(columns.iter().take(COLUMNS_MAX).map(|name| quote(name))).join(", ");
    match columns.len() {
        1 => format!("the column {names}"),
        ..=COLUMNS_MAX => format!("the columns {names}"),
        count => format!("the columns {names} and {} more", count - COLUMNS_MAX),
    }
}

fn quote(name: &str) -> String {
    format!("\"{}\"", excerpt(name.as_bytes()))
}

/// The start of `value`, with escapes for control characters and for bytes that are not UTF-8.
fn excerpt(value: &[u8]) -> String {
    let is_boundary = |end: &usize| value.get(*end).is_none_or(|byte| byte & 0xc0 != 0x80);
    let limit = value.len().min(EXAMPLE_BYTES_MAX);
    let end = (limit.saturating_sub(3)..=limit).rev().find(is_boundary).unwrap_or(limit);
    let mut text = String::new();
    for chunk in value[..end].utf8_chunks() {
        text.extend([plain(chunk.valid()), chunk.invalid().escape_ascii().to_string().into()]);
    }
    if end < value.len() { text + "..." } else { text }
}
