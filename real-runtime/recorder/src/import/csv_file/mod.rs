//! Reads a CSV file for an import: one of `quorate export`, or any other with a time column.
//!
//! A first pass learns the order of day and month, and the decimal mark. A second pass converts and validates every
//! row. Only then are the rows sent, sorted like a recorder's, so that each import gives them the same IDs.

mod exported;
mod records;
mod sorter;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod values;

use super::{ImportedFile, send_foreign_rows};
use crate::archive::intact_rows::has_block;
use crate::export::describe_utc;
use broker_core::TopicName;
use broker_core::internal::archive::{ArrivalPeriod, DAY_MS, Row};
use encoding_rs::WINDOWS_1252;
use exported::ExportParser;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use records::{Record, TextFile};
use serde::Serialize;
use sorter::RowSorter;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use table::{Columns, Table};
use time::{TimeParser, Timeline};
use values::ValueParser;

/// Bounds the memory. More topics suggest that `--topic` names a column of values.
const TOPICS_MAX: usize = 100_000;
const SAMPLES_MAX: usize = 5;
/// The number of characters that a message or a sample shows of a text.
const SHOWN_CHARS_MAX: usize = 120;

/// The user's choices about a CSV file.
#[derive(Clone, Debug, Default)]
pub struct CsvOptions {
    /// The topic, in which `{NAME}` stands for a column. By default, the column `topic`.
    pub topic: Option<String>,
    /// The columns that together have the time. By default, they are found by their names.
    pub time_columns: Vec<String>,
    /// The format of the times, as for `strptime`.
    pub time_format: Option<String>,
    /// The zone of the times that have none.
    pub zone: Option<TimeZone>,
    /// Whether the times of a repeated hour mean its first occurrence. By default, the order of the rows decides.
    pub is_first_occurrence: Option<bool>,
    /// `.` or `,`. By default, the file's numbers decide.
    pub decimal_mark: Option<char>,
    /// Whether the file is from `quorate export --raw`.
    pub is_raw: bool,
}

/// Describes how a CSV file is read.
#[derive(Debug, Default, Serialize)]
pub struct CsvSummary {
    /// The name of the text encoding.
    pub encoding: &'static str,
    /// The character between cells.
    pub separator: char,
    /// The decimal mark, if the file's values have exactly one.
    pub decimal_mark: Option<char>,
    /// The line of the first header, from 1.
    pub header_line: u64,
    /// The columns of the time.
    pub time_columns: Vec<String>,
    /// Whether some times have no zone of their own.
    pub has_local_times: bool,
    /// The number of readings of each topic.
    pub topics: BTreeMap<String, u64>,
    /// The earliest and the latest time.
    pub period: Option<ArrivalPeriod>,
    /// The time, the topic and the start of the payload of the first readings.
    pub samples: Vec<[String; 3]>,
    /// Assumptions, and rows that were left out.
    pub warnings: Vec<String>,
}

/// The validated readings of a CSV file.
pub struct CsvSource {
    /// How the file was read.
    pub summary: CsvSummary,
    rows: RowSorter,
}

impl CsvSource {
    /// Whether `path` is to be read as CSV, because neither its name nor its content is that of a database.
    pub fn accepts(path: &Path) -> bool {
        let is_database = |file: File| {
            let mut magic = [0; 16];
            file.read_exact_at(&mut magic, 0).is_ok() && magic == *b"SQLite format 3\0" || has_block(&file)
        };
        !(path.extension().is_some_and(|it| it == "db")
            || path.is_file() && File::open(path).is_ok_and(is_database))
    }

    /// Validates the whole file, and keeps none of its readings.
    ///
    /// # Errors
    /// If the file is unreadable, invalid or ambiguous.
    pub fn preview(path: &Path, options: &CsvOptions) -> Result<CsvSummary, Failure> {
        scan(path, options, &mut |_| Ok(()))
    }

    /// Validates the whole file, and keeps its readings in a temporary file.
    ///
    /// # Errors
    /// As for [`CsvSource::preview`], or if the temporary directory is full.
    pub fn open(path: &Path, options: &CsvOptions) -> Result<Self, Failure> {
        let rows = RowSorter::new()?;
        Ok(CsvSource { summary: scan(path, options, &mut |row| rows.push(row))?, rows })
    }

    /// Passes all readings to `send`, in pages.
    ///
    /// # Errors
    /// If the temporary directory is full, or `send` fails.
    pub fn read(
        &self,
        send: &mut dyn FnMut(Vec<Row>) -> Result<(), Failure>,
    ) -> Result<ImportedFile, Failure> {
        send_foreign_rows(|visit| self.rows.scan(visit), send)?;
        Ok(ImportedFile { warnings: self.summary.warnings.clone(), coverage: None })
    }
}

/// Converts the rows of one file.
struct Converter<'a> {
    options: &'a CsvOptions,
    times: TimeParser<'a>,
    values: ValueParser,
    export: ExportParser,
    timelines: BTreeMap<String, Timeline>,
    latest_ms: i64,
    empty_rows: u64,
    /// The first line with fewer cells than its header.
    short_line: Option<u64>,
}

fn scan(
    path: &Path,
    options: &CsvOptions,
    visit: &mut dyn FnMut(&Row) -> Result<(), Failure>,
) -> Result<CsvSummary, Failure> {
    let failure = |error: String| Failure::run(format!("cannot import {}: {error}", path.display()));
    let file = TextFile::open(path).map_err(|error| failure(error.to_string()))?;
    let table = Table::find(&file, options).map_err(failure)?;
    let Columns { names, time, .. } = table.columns(&table.header).map_err(failure)?;
    let mut converter = Converter::survey(&table, options).map_err(failure)?;
    let mut summary = CsvSummary {
        encoding: file.encoding.name(),
        separator: table.separator.into(),
        decimal_mark: converter.values.decimal_mark(),
        header_line: table.header.line,
        time_columns: time.iter().map(|&column| names[column].clone()).collect(),
        ..CsvSummary::default()
    };
    let converted = table.for_each_row(|columns, record| {
        let Some(row) = converter.convert(columns, record)? else { return Ok(()) };
        summary.add(&row);
        visit(&row).map_err(|error| error.to_string())
    });
    converted.map_err(failure)?;
    if file.encoding == WINDOWS_1252 {
        summary
            .warnings
            .push("read as Windows-1252; if that is wrong, save the file as \"CSV UTF-8\"".to_owned());
    }
    converter.finish(summary).map_err(failure)
}

impl<'a> Converter<'a> {
    /// Runs the first pass.
    fn survey(table: &Table<'_>, options: &'a CsvOptions) -> Result<Self, String> {
        let mut times = TimeParser::new(options);
        let mut values = ValueParser::new(table.separator, options.decimal_mark);
        table.for_each_row(|columns, record| {
            times.observe(&columns.time_text(record));
            if !columns.is_export {
                columns.values.iter().for_each(|&column| values.observe(record.text(column)));
            }
            Ok(())
        })?;
        Ok(Converter {
            options,
            times,
            values,
            export: ExportParser::new(table, options.is_raw),
            timelines: BTreeMap::new(),
            latest_ms: Timestamp::now().as_millisecond() + DAY_MS,
            empty_rows: 0,
            short_line: None,
        })
    }

    /// Returns `None` for a row without values.
    fn convert(&mut self, columns: &Columns, record: &Record) -> Result<Option<Row>, String> {
        let time = columns.time_text(record);
        let mut candidates = self.times.parse(&time)?;
        if candidates.first_ms > self.latest_ms && !columns.is_export {
            let meaning = describe_utc(candidates.first_ms);
            return Err(format!(
                "{} is in the future ({meaning}); correct it, or pass --time-format",
                quoted(&time)
            ));
        }
        if columns.values.iter().any(|&column| column >= record.cells.len()) {
            self.short_line.get_or_insert(record.line);
        }
        let row = if columns.is_export {
            self.export.message(columns, record)?
        } else if let Some(payload) = self.values.payload(columns, record)? {
            let (topic, payload) = (columns.topic(|it| record.text(it).to_owned())?.into(), payload.into());
            Row { topic, arrived_ms: 0, id: 0, qos: 0, retain: false, properties: None, payload }
        } else {
            self.empty_rows += 1;
            return Ok(None);
        };
        TopicName::parse(row.topic.clone())
            .map_err(|error| format!("the topic {} is invalid: {error}", quoted(&row.topic)))?;
        match self.options.is_first_occurrence {
            Some(true) => candidates.second_ms = candidates.first_ms,
            Some(false) => candidates.first_ms = candidates.second_ms,
            None => {}
        }
        let arrived_ms =
            self.timelines.entry(row.topic.to_string()).or_default().choose(candidates, record.line);
        if self.timelines.len() > TOPICS_MAX {
            return Err(format!(
                "the file has more than {TOPICS_MAX} topics; check --topic, or split the file"
            ));
        }
        Ok(Some(Row { arrived_ms, ..row }))
    }

    fn finish(self, mut summary: CsvSummary) -> Result<CsvSummary, String> {
        if let Some(line) = self.timelines.values().filter_map(Timeline::undecided_line).min() {
            return Err(format!(
                "line {line}: the end of summer time repeats this hour, and the order of the rows does not tell \
                 which one is meant; pass --repeated-hour first or second"
            ));
        }
        let warnings = [
            summary.topics.is_empty().then(|| "the file has no readings".to_owned()),
            (self.times.has_local_times && !self.times.has_clock).then(|| {
                "the dates count as midnight; if another column has the time of day, pass --time-column for both"
                    .to_owned()
            }),
            (self.empty_rows > 0).then(|| format!("left out {} without a value", counted(self.empty_rows, "row"))),
            self.short_line.map(|line| format!("line {line} has fewer cells than the header, and may be cut off")),
            self.export.restored_line.map(|line| {
                format!(
                    "removed the export's apostrophes or decimal commas, first in line {line}; if the file was \
                     exported with --raw, import it with --raw"
                )
            }),
        ];
        summary.warnings.extend(warnings.into_iter().flatten());
        Ok(CsvSummary { has_local_times: self.times.has_local_times, ..summary })
    }
}

impl CsvSummary {
    fn add(&mut self, row: &Row) {
        *self.topics.entry(row.topic.to_string()).or_default() += 1;
        let instant = ArrivalPeriod { from_ms: row.arrived_ms, to_ms: row.arrived_ms };
        self.period = Some(self.period.map_or(instant, |period| period.union(instant)));
        if self.samples.len() < SAMPLES_MAX {
            let payload = shortened(&String::from_utf8_lossy(&row.payload));
            self.samples.push([describe_utc(row.arrived_ms), row.topic.to_string(), payload]);
        }
    }
}

/// Formats a cell for a message.
fn quoted(text: &str) -> String {
    format!("{:?}", shortened(text))
}

fn shortened(text: &str) -> String {
    text.char_indices()
        .nth(SHOWN_CHARS_MAX)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}...", &text[..end]))
}
