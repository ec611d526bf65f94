//! Lays out the columns, and encodes rows as CSV or JSON.

use super::cell::{self, Cell, quote};
use super::error::ExportError;
use super::spreadsheet;
use jiff::tz::TimeZone;
use quorate_common::escape::{escape_json, plain};
use std::borrow::Cow;
use std::io::{self, BufWriter, Write};

const BUFFER_BYTES: usize = 64 << 10;

const FIRST_COLUMNS: &[&str] = &["time", "topic"];
const PAYLOAD_COLUMNS: &[&str] = &["payload", "payload_base64"];
const PROPERTY_COLUMNS: &[&str] = &["qos", "retain", "properties"];

/// The file format of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableFormat {
    /// A header, and a record for each message.
    Csv {
        /// Whether the file begins with a byte order mark, times are dates, and quoted numbers are numbers.
        is_for_excel: bool,
        /// Whether semicolons separate the cells, and numbers have decimal commas.
        has_semicolons: bool,
    },
    /// A JSON object for each message.
    JsonLines,
    /// One JSON array, with an object for each message.
    JsonArray,
}

/// The presentation of the rows.
#[derive(Clone, Debug)]
pub struct TableLayout {
    /// The file format.
    pub format: TableFormat,
    /// The zone of the column `time`.
    pub zone: TimeZone,
    /// Whether to add the columns `qos`, `retain` and `properties`.
    pub has_properties: bool,
    /// Whether payloads and text stay exactly as they were received.
    pub is_raw: bool,
    /// Whether text such as `21,5` is a number.
    pub reads_decimal_commas: bool,
    /// The fields whose text is never converted to a number or a date. `payload` names that column.
    pub text_columns: Vec<String>,
}

impl TableLayout {
    pub(super) fn is_for_excel(&self) -> bool {
        matches!(self.format, TableFormat::Csv { is_for_excel: true, .. })
    }

    pub(super) fn is_for_spreadsheet(&self) -> bool {
        self.is_for_excel() || matches!(self.format, TableFormat::Csv { has_semicolons: true, .. })
    }
}

pub(super) struct TableWriter<'a> {
    layout: &'a TableLayout,
    encoder: RowEncoder<'a>,
    is_terminal: bool,
}

enum RowEncoder<'a> {
    Csv { writer: Box<csv::Writer<&'a mut dyn Write>>, has_decimal_comma: bool },
    Json { writer: BufWriter<&'a mut dyn Write>, quoted_names: Vec<String>, has_rows: bool },
}

impl<'a> TableWriter<'a> {
    /// Writes the header, if the format has one.
    pub(super) fn start(
        output: &'a mut dyn Write,
        layout: &'a TableLayout,
        fields: &[String],
        is_terminal: bool,
    ) -> Result<Self, ExportError> {
        let names = column_names(fields, layout.has_properties);
        let TableFormat::Csv { is_for_excel, has_semicolons } = layout.format else {
            let writer = BufWriter::with_capacity(BUFFER_BYTES, output);
            let quoted_names = names.iter().map(|name| quote(name)).collect();
            let encoder = RowEncoder::Json { writer, quoted_names, has_rows: false };
            return Ok(TableWriter { layout, encoder, is_terminal });
        };
        if is_for_excel {
            output.write_all("\u{feff}".as_bytes()).map_err(ExportError::Write)?;
        }
        let writer = csv::WriterBuilder::new()
            .delimiter(if has_semicolons { b';' } else { b',' })
            // This quotes cells with a semicolon, for spreadsheets that split at both separators.
            .comment(Some(b';'))
            .buffer_capacity(BUFFER_BYTES)
            .from_writer(output);
        let encoder = RowEncoder::Csv { writer: Box::new(writer), has_decimal_comma: has_semicolons };
        let mut table = TableWriter { layout, encoder, is_terminal };
        let header: Vec<_> = names.into_iter().map(|name| Cell::Text(name.into())).collect();
        table.write_row(&header, &mut |_| {}).map_err(ExportError::Write)?;
        Ok(table)
    }

    pub(super) fn finish(self) -> Result<(), ExportError> {
        let result = match self.encoder {
            RowEncoder::Csv { mut writer, .. } => writer.flush(),
            RowEncoder::Json { mut writer, has_rows, .. } if self.layout.format == TableFormat::JsonArray => {
                let end = if has_rows { b"\n]\n" } else { b"[]\n" };
                writer.write_all(end).and_then(|()| writer.flush())
            }
            RowEncoder::Json { mut writer, .. } => writer.flush(),
        };
        result.map_err(ExportError::Write)
    }

    /// Calls `inspect` with the final text of each CSV cell.
    pub(super) fn write_row(&mut self, row: &[Cell<'_>], inspect: &mut dyn FnMut(&str)) -> io::Result<()> {
        match &mut self.encoder {
            RowEncoder::Csv { writer, has_decimal_comma } => {
                for cell in row {
                    let text = csv_text(cell, self.layout.is_raw, *has_decimal_comma);
                    let text = if self.is_terminal { plain(&text) } else { Cow::Borrowed(&*text) };
                    inspect(&text);
                    writer.write_field(text.as_bytes()).map_err(io_error)?;
                }
                writer.write_record(None::<&[u8]>).map_err(io_error)
            }
            RowEncoder::Json { writer, quoted_names, has_rows } => {
                let mut line = String::new();
                for (name, cell) in quoted_names.iter().zip(row) {
                    line.extend([if line.is_empty() { "{" } else { "," }, name, ":", &json_text(cell)]);
                }
                let (before, after) = match self.layout.format {
                    TableFormat::JsonArray if *has_rows => (",\n", ""),
                    TableFormat::JsonArray => ("[\n", ""),
                    TableFormat::JsonLines | TableFormat::Csv { .. } => ("", "\n"),
                };
                *has_rows = true;
                write!(writer, "{before}{}}}{after}", escape_json(&line))
            }
        }
    }
}

fn column_names(fields: &[String], has_properties: bool) -> Vec<String> {
    let reserved = [FIRST_COLUMNS, PAYLOAD_COLUMNS, PROPERTY_COLUMNS, &[""]].concat();
    // A name that has the prefix already gets it again, so that all names stay distinct.
    let fields = fields.iter().map(|name| match reserved.contains(&name.trim_start_matches("payload.")) {
        true => format!("payload.{name}"),
        false => name.clone(),
    });
    let last = PAYLOAD_COLUMNS.iter().chain(if has_properties { PROPERTY_COLUMNS } else { &[] });
    FIRST_COLUMNS.iter().map(ToString::to_string).chain(fields).chain(last.map(ToString::to_string)).collect()
}

fn csv_text<'a>(cell: &'a Cell<'_>, is_raw: bool, has_decimal_comma: bool) -> Cow<'a, str> {
    match cell {
        Cell::Missing => "".into(),
        Cell::Number(number) if has_decimal_comma => number.replace('.', ",").into(),
        Cell::Date(date) if has_decimal_comma => date.replace('.', ",").into(),
        Cell::Date(date) => date.into(),
        Cell::Text(text) if !is_raw => spreadsheet::protect_text(text),
        Cell::Json(json) if !is_raw => spreadsheet::protect_interior(json),
        Cell::Number(text) | Cell::Json(text) | Cell::Text(text) => Cow::Borrowed(text),
    }
}

fn json_text<'a>(cell: &'a Cell<'_>) -> Cow<'a, str> {
    match cell {
        Cell::Missing => "null".into(),
        Cell::Number(json) | Cell::Json(json) => cell::quote_out_of_range(json),
        Cell::Text(text) => quote(text).into(),
        Cell::Date(date) => quote(date).into(),
    }
}

/// Unlike the conversion of the csv crate, this keeps the kind that identifies a closed pipe.
fn io_error(error: csv::Error) -> io::Error {
    let kind = match error.kind() {
        csv::ErrorKind::Io(error) => error.kind(),
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}
