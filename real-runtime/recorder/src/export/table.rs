//! The layout of a table, and its encoding as CSV or JSON.

use super::error::ExportError;
use super::findings::CELL_LEN_MAX;
use super::{spreadsheet, time};
use jiff::tz::TimeZone;
use quorate_common::escape::{escape_json, plain};
use quorate_samples::cell::{self, Cell, any_byte};
use quorate_samples::json::quote;
use std::borrow::Cow;
use std::io::{BufWriter, Write};

const BUFFER_BYTES: usize = 64 << 10;

/// The file format of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableFormat {
    /// A header, and a record for each message.
    Csv {
        /// Whether the file begins with a byte order mark, and times are dates.
        is_for_excel: bool,
        /// Whether semicolons separate the cells, and numbers have decimal commas.
        has_semicolons: bool,
    },
    /// A JSON object for each message.
    JsonLines,
    /// One JSON array, with an object for each message.
    JsonArray,
    /// Apache Parquet.
    Parquet,
}

/// The presentation of the rows.
#[derive(Clone, Debug)]
pub struct TableLayout {
    /// The file format.
    pub format: TableFormat,
    /// The zone of the column `time`.
    pub zone: TimeZone,
    /// Whether the column `time` has the arrival, and not the measured time.
    pub has_arrival_times: bool,
    /// Whether to add the columns `qos`, `retain`, `properties` and `arrived`.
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

/// Receives the rows of a table. Each row is one call for each column, and then `end_row`.
pub(super) trait Table {
    /// Appends a cell to the row. Returns its final text if that is too long for the intended spreadsheet.
    fn push(&mut self, cell: &Cell<'_>) -> Option<String>;
    /// Appends a time to the row. Returns its text if that is ambiguous, because it lacks a zone.
    fn push_time(&mut self, time_ms: i64) -> Result<Option<String>, ExportError>;
    fn end_row(&mut self) -> Result<(), ExportError>;
}

/// Writes a table as text.
pub(super) struct TableWriter<'a> {
    layout: &'a TableLayout,
    output: BufWriter<&'a mut dyn Write>,
    is_terminal: bool,
    /// For JSON, the text before the value of each column.
    keys: Vec<String>,
    /// The unfinished row, and its number of cells.
    row: Vec<u8>,
    cells: usize,
    has_rows: bool,
    /// A buffer for the text of a time.
    time: String,
}

impl<'a> TableWriter<'a> {
    /// Writes the header, if the format has one.
    pub(super) fn start(
        output: &'a mut dyn Write,
        layout: &'a TableLayout,
        names: &[String],
        is_terminal: bool,
    ) -> Result<Self, ExportError> {
        if layout.is_for_excel() {
            output.write_all("\u{feff}".as_bytes()).map_err(ExportError::Write)?;
        }
        let keys = names.iter().map(|name| format!("{}:", escape_json(&quote(name)))).collect();
        let output = BufWriter::with_capacity(BUFFER_BYTES, output);
        let mut table = TableWriter {
            layout,
            output,
            is_terminal,
            keys,
            row: Vec::new(),
            cells: 0,
            has_rows: false,
            time: String::new(),
        };
        if matches!(layout.format, TableFormat::Csv { .. }) {
            for name in names {
                table.push(&Cell::Text(name.into()));
            }
            table.end_row()?;
        }
        Ok(table)
    }

    pub(super) fn finish(mut self) -> Result<(), ExportError> {
        let end = match self.layout.format {
            TableFormat::JsonArray if self.has_rows => "\n]\n",
            TableFormat::JsonArray => "[]\n",
            _ => "",
        };
        self.output.write_all(end.as_bytes()).and_then(|()| self.output.flush()).map_err(ExportError::Write)
    }
}

impl Table for TableWriter<'_> {
    fn push_time(&mut self, time_ms: i64) -> Result<Option<String>, ExportError> {
        let (zone, mut text, mut ambiguous) = (&self.layout.zone, std::mem::take(&mut self.time), None);
        text.clear();
        if self.layout.is_for_excel() {
            let local = time::to_local(time_ms, zone).ok_or(ExportError::InvalidTime(time_ms))?;
            time::write_local(local, &mut text);
            ambiguous = zone.to_ambiguous_timestamp(local).is_ambiguous().then(|| text.clone());
            self.push(&Cell::Date(text.as_str().into()));
        } else {
            time::write(time_ms, zone, &mut text).ok_or(ExportError::InvalidTime(time_ms))?;
            // The sign of a negative year would start a formula.
            self.push(&if text.starts_with('-') {
                Cell::Text(text.as_str().into())
            } else {
                Cell::SafeText(&text)
            });
        }
        self.time = text;
        Ok(ambiguous)
    }

    fn push(&mut self, cell: &Cell<'_>) -> Option<String> {
        let column = self.cells;
        self.cells += 1;
        let TableFormat::Csv { has_semicolons, .. } = self.layout.format else {
            self.row.push(if column == 0 { b'{' } else { b',' });
            self.row.extend_from_slice(self.keys[column].as_bytes());
            push_json(&mut self.row, cell);
            return None;
        };
        let delimiter = if has_semicolons { b';' } else { b',' };
        if column > 0 {
            self.row.push(delimiter);
        }
        let text = csv_text(cell, self.layout.is_raw, has_semicolons);
        let text = if self.is_terminal { plain(&text) } else { Cow::Borrowed(&*text) };
        push_csv(&mut self.row, &text, delimiter);
        let is_too_long = text.len() > CELL_LEN_MAX
            && self.layout.is_for_spreadsheet()
            && text.encode_utf16().count() > CELL_LEN_MAX;
        is_too_long.then(|| text.into_owned())
    }

    fn end_row(&mut self) -> Result<(), ExportError> {
        let (before, after) = match self.layout.format {
            TableFormat::JsonArray if self.has_rows => (",\n", "}"),
            TableFormat::JsonArray => ("[\n", "}"),
            TableFormat::JsonLines => ("", "}\n"),
            _ => ("", "\n"),
        };
        self.row.extend_from_slice(after.as_bytes());
        let result = self.output.write_all(before.as_bytes()).and_then(|()| self.output.write_all(&self.row));
        self.row.clear();
        (self.cells, self.has_rows) = (0, true);
        result.map_err(ExportError::Write)
    }
}

fn csv_text<'a>(cell: &'a Cell<'_>, is_raw: bool, has_decimal_comma: bool) -> Cow<'a, str> {
    match cell {
        Cell::Missing => "".into(),
        Cell::Number(text) | Cell::Date(text) if has_decimal_comma => text.replace('.', ",").into(),
        Cell::Text(text) if !is_raw => spreadsheet::protect_text(text),
        Cell::Json(json) if !is_raw => spreadsheet::protect_interior(json),
        Cell::Number(text) | Cell::Json(text) | Cell::Text(text) | Cell::Date(text) => Cow::Borrowed(text),
        Cell::SafeText(text) => Cow::Borrowed(text),
    }
}

/// Quotes `text` as in RFC 4180. A semicolon is always quoted, for spreadsheets that split at both separators.
fn push_csv(row: &mut Vec<u8>, text: &str, delimiter: u8) {
    let may_need_quotes = any_byte(text, |byte| (byte <= b',') | (byte == b';'));
    if !may_need_quotes
        || !text.bytes().any(|byte| byte == delimiter || matches!(byte, b';' | b'"' | b'\n' | b'\r'))
    {
        return row.extend_from_slice(text.as_bytes());
    }
    // The room is filled with quotation marks, so skipping a byte doubles a mark without a branch.
    let mut at = row.len() + 1;
    row.resize(at + 2 * text.len() + 1, b'"');
    let quoted = row.as_mut_slice();
    for byte in text.bytes() {
        quoted[at] = byte;
        at += 1 + usize::from(byte == b'"');
    }
    row.truncate(at + 1);
}

fn push_json(row: &mut Vec<u8>, cell: &Cell<'_>) {
    let mut push = |json: &str| row.extend_from_slice(json.as_bytes());
    match (cell, cell.text()) {
        (_, None) => push("null"),
        (Cell::Number(_) | Cell::Json(_), Some(json)) => push(&escape_json(&cell::quote_out_of_range(json))),
        (_, Some(text))
            if any_byte(text, |byte| !matches!(byte, b' '..=b'~') | (byte == b'"') | (byte == b'\\')) =>
        {
            push(&escape_json(&quote(text)));
        }
        (_, Some(text)) => ["\"", text, "\""].into_iter().for_each(push),
    }
}
