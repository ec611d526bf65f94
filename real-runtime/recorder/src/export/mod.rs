//! Exports recorded messages as CSV or JSON.
//!
//! ```text
//! reader -> scan -> payload -> row (with fields, conversion) -> table (with spreadsheet) -> destination
//! ```
//!
//! A value is converted only if it has one plausible meaning. Every repair, and every value that a reader of
//! the export could overlook or misread, is counted in `findings` and reported with an example.
//!
//! An export covers the messages that were committed when it started. Its memory grows with the number of
//! selected topics and of gaps, but not with the number of messages. It holds no transaction while it writes.

mod cell;
mod conversion;
mod destination;
mod discovery;
mod error;
mod fields;
mod findings;
mod lenient_json;
mod numeric_text;
mod payload;
mod plot;
mod reader;
mod request;
mod row;
mod sample;
mod scan;
mod senml;
mod spreadsheet;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod warnings;

pub use fields::FieldSelection;
pub use plot::plot;
pub use request::ExportRequest;
pub use sample::create_sample;
pub use table::{TableFormat, TableLayout};
pub use time::{
    TimeRange, ambiguous_age_warning, describe_utc, parse_zone, portable_zone, resolve_local_day,
};
pub use warnings::describe_gap;

use crate::archive::ArchiveReader;
use broker_core::internal::archive::{CopyState, LATEST_MS, Row, RowRange};
use destination::ExportDestination;
use discovery::ColumnDiscovery;
use error::ExportError;
use fields::FieldColumns;
use payload::PayloadDecoder;
use quorate_common::error::Failure;
use reader::DbReader;
use row::RowBuilder;
use scan::MessageSelection;
use std::io::{self, Write};
use std::path::Path;
use table::TableWriter;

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

/// Writes the selected readings of an archive to the new SQLite file `target`, which has no blocks. Returns warnings.
/// The archive `is_own` if this process is writing it. See [`ArchiveReader::copy_to`] for the `limits`.
///
/// # Errors
/// If a file cannot be used, or a limit is reached.
pub fn copy_archive(
    request: &ExportRequest,
    (is_own, is_visible): (bool, &dyn Fn(&str) -> bool),
    target: &Path,
    limits: (u64, &dyn Fn() -> bool),
) -> Result<Vec<String>, Failure> {
    let path = &request.database;
    let copy = || {
        let reader = if is_own { DbReader::open_own(path) } else { DbReader::open(path) }?;
        if !reader.is_archive {
            return Err(ExportError::NotArchive);
        }
        let TimeRange { since_ms, until_ms } = request.range;
        let range =
            RowRange { since_ms: since_ms.max(0), until_ms: until_ms.min(LATEST_MS + 1), after: None };
        let is_selected = |topic: &str| is_visible(topic) && request.selects(topic);
        let view = if is_own { ArchiveReader::open_own(path) } else { ArchiveReader::open(path) };
        let gaps = view.and_then(|view| view.copy_to(target, range, &is_selected, limits));
        let gaps = gaps.map_err(ExportError::Archive)?;
        let selection = MessageSelection::find(
            &reader,
            &request.filters,
            &request.exceptions,
            request.range,
            is_visible,
        )?;
        warnings::of_selection(&reader, &selection, &gaps, &request.layout.zone)
    };
    copy().map_err(|error| {
        if is_own { error.into_node_failure() } else { error.into_failure(path, &target.display()) }
    })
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
        let (reader, range) = (DbReader::open(path)?, TimeRange { since_ms: i64::MIN, until_ms: i64::MAX });
        let selection = MessageSelection::find(&reader, &[], &[], range, &|_| true)?;
        for (index, topic) in selection.topics.iter().enumerate() {
            let topic = bytestring::ByteString::from(&*topic.name);
            selection.scan_topics(&reader, index..index + 1, &mut |message| {
                let scan::Message { arrived_ms, qos, retain, .. } = *message;
                let (properties, payload) =
                    (message.properties.map(str::to_owned), message.payload.to_vec().into());
                visit(Row { topic: topic.clone(), arrived_ms, id: 0, qos, retain, properties, payload })
                    .map_err(ExportError::Consumer)
            })?;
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
    rows: RowBuilder<'a>,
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
        let selection = MessageSelection::find(
            &reader,
            &request.filters,
            &request.exceptions,
            request.range,
            is_visible,
        )?;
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
        Ok(PreparedExport { request, reader, state_before, selection, rows })
    }

    fn write(&mut self, output: &mut dyn Write, is_terminal: bool) -> Result<Vec<String>, ExportError> {
        let PreparedExport { request, reader, state_before, selection, rows } = self;
        let zone = &request.layout.zone;
        let mut table = TableWriter::start(output, &request.layout, rows.columns.names(), is_terminal)?;
        let mut decoder = PayloadDecoder::new(reader, selection);
        let outcome = selection
            .scan(reader, &mut |message| rows.write(message, &decoder.decode(message)?, &mut table))?;
        table.finish()?;
        let mut warnings = warnings::collect(reader, selection, state_before, outcome, &rows.columns, zone)?;
        warnings.extend(rows.findings.warnings(rows.columns.names(), selection, zone));
        Ok(warnings)
    }
}
