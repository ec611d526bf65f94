//! Exports recorded messages as CSV, JSON or Parquet, and plots them.
//!
//! ```text
//! reader -> scan -> payload -> row (with fields, conversion) -> table or parquet_table -> destination
//!               `-> summary or plot (with catalog, steps) ----'
//! ```
//!
//! A value is converted only if it has one plausible meaning. Every repair, and every value that a reader of
//! the export could overlook or misread, is counted in `findings` and reported with an example.
//!
//! An export covers the messages that were committed when it started. Its memory grows with the number of
//! selected topics and of gaps, but not with the number of messages. It holds no transaction while it writes.

mod catalog;
mod conversion;
mod database_copy;
mod destination;
mod discovery;
mod error;
mod fields;
mod findings;
mod parquet_table;
mod payload;
mod plot;
mod reader;
mod request;
mod row;
mod sample;
mod scan;
mod spreadsheet;
mod steps;
mod summary;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod warnings;

pub use database_copy::copy_archive;
pub use fields::FieldSelection;
pub use plot::plot;
pub use request::ExportRequest;
pub use sample::create_sample;
pub use steps::StepLength;
pub use table::{TableFormat, TableLayout};
pub use time::{
    TimeRange, ambiguous_age_warning, describe_utc, parse_zone, portable_zone, resolve_local_day,
};
pub use warnings::describe_gap;

use broker_core::internal::archive::{CopyState, Row};
use destination::ExportDestination;
use discovery::ColumnDiscovery;
use error::ExportError;
use fields::FieldColumns;
use parquet_table::{ColumnTypes, ParquetWriter};
use payload::PayloadDecoder;
use quorate_common::error::Failure;
use reader::DbReader;
use row::RowBuilder;
use scan::{MessageSelection, ScanOrder, ScanOutcome, ScanRequest};
use std::io::{self, Write};
use std::path::Path;
use summary::Summary;
use table::{Table, TableWriter};

/// Writes the export to the file `output`, or else to standard output. Returns warnings for the user.
///
/// # Errors
/// If the database cannot be read, or the output cannot be written. A closed pipe is not an error.
pub fn run(request: &ExportRequest, output: Option<&Path>) -> Result<Vec<String>, Failure> {
    let destination = ExportDestination::check(output, &request.database)?;
    // An existing output file is replaced only after the database has proved readable.
    let result = PreparedExport::prepare(request).and_then(|mut export| {
        let (mut output, is_terminal) = destination.open().map_err(ExportError::Create)?;
        export.write(&mut output, is_terminal)
    });
    match result {
        Err(ExportError::Write(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Vec::new()),
        result => result.map_err(|error| error.into_failure(&request.database, &destination)),
    }
}

/// Exports the topics that are `is_visible` from an archive that this process is writing. Returns warnings.
///
/// # Errors
/// If the file cannot be read, or the output cannot be written.
pub fn run_in_node(
    request: &ExportRequest,
    is_visible: &dyn Fn(&str) -> bool,
    output: &mut dyn Write,
    is_terminal: bool,
) -> Result<Vec<String>, Failure> {
    let export = DbReader::open_own(&request.database)
        .and_then(|it| PreparedExport::with_reader(request, it, is_visible));
    let result = export.and_then(|mut export| export.write(output, is_terminal));
    result.map_err(ExportError::into_node_failure)
}

/// Refuses an `output` that is a database, or part of one. `None` is standard output.
///
/// # Errors
/// In that case.
pub fn check_output(output: Option<&Path>) -> Result<(), Failure> {
    ExportDestination::check(output, Path::new("")).map(drop)
}

/// Fails unless the file at `path` is a recorder's database or an archive.
pub(crate) fn check_importable(path: &Path) -> Result<(), Failure> {
    DbReader::open(path).map(drop).map_err(|error| error.into_import_failure(path))
}

/// Passes all messages of a recorder's database to `visit`, topic by topic and without their `id`. Returns warnings.
pub(crate) fn scan_file(
    path: &Path,
    visit: &mut dyn FnMut(Row) -> Result<(), Failure>,
) -> Result<Vec<String>, Failure> {
    let mut scan = || {
        let (reader, range) = (DbReader::open(path)?, TimeRange::ALL);
        let request = ScanRequest { filters: &[], exceptions: &[], range, order: ScanOrder::Arrival };
        let selection = MessageSelection::find(&reader, request, &|_| true)?;
        let topics =
            Vec::from_iter(selection.topics.iter().map(|topic| bytestring::ByteString::from(&*topic.name)));
        let mut visit_message = |message: &scan::Message<'_>| {
            visit(Row { id: 0, ..message.reading.to_row(&topics[message.topic_index]) })
                .map_err(ExportError::Consumer)
        };
        for index in 0..topics.len() {
            selection.scan_topics(&reader, index..index + 1, &mut visit_message)?;
        }
        let gaps = warnings::gaps(&reader, range, &[], &jiff::tz::TimeZone::UTC)?;
        Ok(gaps.into_iter().chain(reader.missing_log()?).collect())
    };
    scan().map_err(|error: ExportError| error.into_import_failure(path))
}

/// An export whose topics and columns are known.
struct PreparedExport<'a> {
    request: &'a ExportRequest,
    reader: DbReader,
    /// The state of an archive before the first message was read.
    state_before: CopyState,
    selection: MessageSelection,
    rows: RowSource<'a>,
}

enum RowSource<'a> {
    Messages(RowBuilder<'a>),
    Samples(Summary<'a>),
}

impl<'a> PreparedExport<'a> {
    fn prepare(request: &'a ExportRequest) -> Result<Self, ExportError> {
        Self::with_reader(request, DbReader::open(&request.database)?, &|_| true)
    }

    fn with_reader(
        request: &'a ExportRequest,
        reader: DbReader,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> Result<Self, ExportError> {
        let state_before = warnings::archive_state(&reader)?;
        let is_summary = request.every.is_some() || request.is_wide;
        let has_samples = match &request.fields {
            FieldSelection::Named(names) => is_summary || !names.is_empty(),
            FieldSelection::All => true,
            FieldSelection::AllWithElements => false,
        };
        let selection = MessageSelection::find(&reader, request.scan(has_samples), is_visible)?;
        if is_summary {
            let rows = RowSource::Samples(Summary::discover(request, &reader, &selection)?);
            return Ok(PreparedExport { request, reader, state_before, selection, rows });
        }
        let topics = selection.topics.len();
        let (has_omitted_fields, columns) = match &request.fields {
            FieldSelection::Named(names) => (false, FieldColumns::named(names)),
            FieldSelection::All | FieldSelection::AllWithElements => {
                let mut discovery =
                    ColumnDiscovery::new(topics, matches!(request.fields, FieldSelection::AllWithElements));
                let mut decoder = PayloadDecoder::new(&reader, &selection);
                selection.scan_unordered(&reader, &mut |message| {
                    discovery.add(message.topic_index, &decoder.decode(message)?);
                    Ok(())
                })?;
                (!discovery.is_complete(), discovery.into_columns())
            }
        };
        let rows = RowBuilder::new(&request.layout, &request.fields, columns, has_omitted_fields, topics);
        Ok(PreparedExport { request, reader, state_before, selection, rows: RowSource::Messages(rows) })
    }

    fn write(&mut self, output: &mut dyn Write, is_terminal: bool) -> Result<Vec<String>, ExportError> {
        let layout = &self.request.layout;
        let names = match &self.rows {
            RowSource::Messages(rows) => rows.names(),
            RowSource::Samples(summary) => summary.columns(&self.selection),
        };
        let outcome = if layout.format != TableFormat::Parquet {
            let mut table = TableWriter::start(output, layout, &names, is_terminal)?;
            self.write_rows(&mut table).and_then(|outcome| table.finish().map(|()| outcome))?
        } else if is_terminal {
            return Err(ExportError::Consumer(Failure::usage(request::PARQUET_IS_BINARY)));
        } else {
            let mut types = ColumnTypes::new(names.len());
            self.write_rows(&mut types)?;
            if let RowSource::Messages(rows) = &mut self.rows {
                rows.restart();
            }
            let mut table = ParquetWriter::start(output, &names, &types)?;
            self.write_rows(&mut table).and_then(|outcome| table.finish().map(|()| outcome))?
        };
        let mut warnings =
            warnings::collect(&self.reader, &self.selection, &self.state_before, outcome, &layout.zone)?;
        match &self.rows {
            _ if !outcome.has_messages => {}
            RowSource::Messages(rows) => {
                warnings.extend(rows.columns.absent().map(|name| {
                    format!("no exported message has the JSON field {name:?}; --all-fields shows the existing fields")
                }));
                warnings.extend(rows.findings.warnings(rows.columns.names(), &self.selection, &layout.zone));
            }
            RowSource::Samples(summary) => warnings.extend_from_slice(&summary.warnings),
        }
        Ok(warnings)
    }

    fn write_rows(&mut self, table: &mut dyn Table) -> Result<ScanOutcome, ExportError> {
        let PreparedExport { reader, selection, rows, .. } = self;
        match rows {
            RowSource::Messages(rows) => {
                let mut decoder = PayloadDecoder::new(reader, selection);
                selection.scan(reader, &mut |message| rows.write(message, &decoder.decode(message)?, table))
            }
            RowSource::Samples(summary) => summary.write(reader, selection, table),
        }
    }
}
