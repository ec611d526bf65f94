//! Exports recorded messages as CSV or JSON.
//!
//! ```text
//! reader -> scan -> cell, fields -> table (with spreadsheet) -> destination
//! ```
//!
//! An export covers the messages that were committed when it started. Its memory grows with the number of
//! selected topics, but not with the number of messages, and it holds no transaction while it writes.

mod cell;
mod destination;
mod error;
mod fields;
mod reader;
mod sample;
mod scan;
mod spreadsheet;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod warnings;

pub use fields::Fields;
pub use sample::create_sample;
pub use table::{Format, Layout};
pub use time::{TimeRange, parse_zone};

use broker_core::TopicFilter;
use destination::Destination;
use error::ExportError;
use fields::FieldColumns;
use quorate_common::error::Failure;
use reader::Reader;
use scan::Selection;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use table::TableWriter;

/// The messages to export, and their presentation.
#[derive(Clone, Debug)]
pub struct Request {
    /// The recorder's database.
    pub database: PathBuf,
    /// A topic must match one of these filters. An empty list selects every topic.
    pub filters: Vec<TopicFilter>,
    /// The arrival times to export.
    pub range: TimeRange,
    /// The JSON fields that become columns.
    pub fields: Fields,
    /// The presentation of the rows.
    pub layout: Layout,
}

/// Writes the export to the file `output`, or else to standard output. Returns warnings for the user.
///
/// # Errors
/// If the database cannot be read, or the output cannot be written. A closed pipe is not an error.
pub fn run(request: &Request, output: Option<&Path>) -> Result<Vec<String>, Failure> {
    let destination = Destination::check(output, &request.database)?;
    // An existing output file is replaced only after the database has proved readable.
    let result = Export::prepare(request).and_then(|mut export| {
        let (mut output, is_terminal) = destination.open().map_err(ExportError::Create)?;
        export.write(&mut output, is_terminal)
    });
    match result {
        Err(ExportError::Write(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Vec::new()),
        result => result.map_err(|error| error.into_failure(&request.database, &destination)),
    }
}

/// An export whose topics and columns are known.
struct Export<'a> {
    request: &'a Request,
    reader: Reader,
    selection: Selection,
    columns: FieldColumns,
}

impl<'a> Export<'a> {
    fn prepare(request: &'a Request) -> Result<Self, ExportError> {
        let mut reader = Reader::open(&request.database)?;
        let selection =
            reader.read(|connection| Selection::find(connection, &request.filters, request.range))?;
        let columns = match &request.fields {
            Fields::Named(names) => FieldColumns::named(names),
            Fields::All => {
                let mut discovery = fields::Discovery::default();
                selection.scan(&mut reader, &mut |message| discovery.add(&message.payload))?;
                discovery.into_columns()
            }
        };
        Ok(Export { request, reader, selection, columns })
    }

    fn write(&mut self, output: &mut dyn Write, is_terminal: bool) -> Result<Vec<String>, ExportError> {
        let Export { request, reader, selection, columns } = self;
        let mut table = TableWriter::start(output, &request.layout, columns, is_terminal)?;
        let outcome = selection.scan(reader, &mut |message| table.write(message))?;
        let counts = table.finish()?;
        reader.read(|connection| {
            warnings::collect(connection, selection, outcome, counts, columns, &request.layout.zone)
        })
    }
}
