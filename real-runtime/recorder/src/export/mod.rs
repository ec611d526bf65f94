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

use broker_core::internal::archive::{ArchiveGap, Row};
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
use warnings::StoredGap;

/// Writes the export to the file `output`, or else to standard output. Returns warnings for the user.
///
/// # Errors
/// If the database cannot be read, or the output cannot be written. A closed pipe is not an error.
pub fn run(request: &ExportRequest, output: Option<&Path>) -> Result<Vec<String>, Failure> {
    let destination = ExportDestination::check(output, &request.database)?;
    // An existing output file is replaced only after the database has proved readable.
    let result = PreparedExport::prepare(request).and_then(|mut export| {
        let (mut output, is_terminal) = destination.open().map_err(ExportError::Create)?;
        let mut warnings = export.write(&mut output, is_terminal)?;
        warnings.extend(warnings::staged(&export.reader)?);
        Ok(warnings)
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

/// The warnings for a copy of the selected rows of an archive that this process is writing: the gaps of the
/// archive and the `copied_gaps`, and the filters that match no topic that `is_visible`.
///
/// # Errors
/// If the file cannot be read.
pub fn selection_warnings(
    request: &ExportRequest,
    is_visible: &dyn Fn(&str) -> bool,
    copied_gaps: &[ArchiveGap],
) -> Result<Vec<String>, Failure> {
    let copied_gaps =
        Vec::from_iter(copied_gaps.iter().filter(|gap| gap.is_reported()).map(warnings::stored_gap));
    let warnings = DbReader::open_own(&request.database).and_then(|reader| {
        let selection = MessageSelection::find(
            &reader,
            &request.filters,
            &request.exceptions,
            request.range,
            is_visible,
        )?;
        warnings::of_selection(&reader, &selection, &copied_gaps, &request.layout.zone)
    });
    warnings.map_err(ExportError::into_node_failure)
}

/// Refuses an `output` that is a database, or part of one. `None` is standard output.
///
/// # Errors
/// In that case.
pub fn check_output(output: Option<&Path>) -> Result<(), Failure> {
    ExportDestination::check(output, Path::new("")).map(drop)
}

/// Whether the file at `path` is an archive, or else a recorder's database.
pub(crate) fn is_archive(path: &Path) -> Result<bool, Failure> {
    DbReader::open(path).map(|reader| reader.is_archive).map_err(|error| error.into_import_failure(path))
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
                let (properties, payload) = (message.properties.clone(), message.payload.clone().into());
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
    /// The gaps from before the first message was read.
    gaps_before: Vec<StoredGap>,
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
        let gaps_before = warnings::gaps_before(&reader, request.range)?;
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
                selection.scan(&reader, &mut |message| {
                    if let Some(json) = payload::json(&decoder.decode(message)?.cell()) {
                        discovery.add(message.topic_index, &json);
                    }
                    Ok(())
                })?;
                (!discovery.is_complete(), discovery.into_columns())
            }
        };
        let rows = RowBuilder::new(&request.layout, &request.fields, columns, has_omitted_fields, topics);
        Ok(PreparedExport { request, reader, gaps_before, selection, rows })
    }

    fn write(&mut self, output: &mut dyn Write, is_terminal: bool) -> Result<Vec<String>, ExportError> {
        let PreparedExport { request, reader, gaps_before, selection, rows } = self;
        let zone = &request.layout.zone;
        let mut table = TableWriter::start(output, &request.layout, rows.columns.names(), is_terminal)?;
        let mut decoder = PayloadDecoder::new(reader, selection);
        let outcome = selection
            .scan(reader, &mut |message| rows.write(message, &decoder.decode(message)?, &mut table))?;
        table.finish()?;
        let mut warnings = warnings::collect(reader, selection, gaps_before, outcome, &rows.columns, zone)?;
        warnings.extend(rows.findings.warnings(rows.columns.names(), selection, zone));
        Ok(warnings)
    }
}
