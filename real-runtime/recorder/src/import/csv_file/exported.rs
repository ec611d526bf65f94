//! Recovers the messages from the CSV of `quorate export`, by reversing its changes for spreadsheets.

use super::quoted;
use super::records::Record;
use super::table::{Columns, Table};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::internal::archive::Row;
use serde_json::value::RawValue;

/// The characters that start a formula, and their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

pub(super) struct ExportParser {
    is_raw: bool,
    has_decimal_commas: bool,
    /// Whether an editor has put a space after each separator.
    is_padded: bool,
    /// The first line whose topic or payload would differ with `--raw`.
    pub(super) restored_line: Option<u64>,
}

impl ExportParser {
    pub(super) fn new(table: &Table<'_>, is_raw: bool) -> Self {
        let is_padded = table.header.cells.iter().skip(1).all(|name| name.starts_with(' '));
        ExportParser { is_raw, has_decimal_commas: table.separator != b',', is_padded, restored_line: None }
    }

    /// The message of `row`, without its time.
    pub(super) fn message(&mut self, columns: &Columns, row: &Record) -> Result<Row, String> {
        // JSON fields precede the export's own columns of the same name.
        let column = |name: &str| columns.names.iter().rposition(|it| it == name);
        let text = |name: &str| column(name).map_or("", |column| row.text(column));
        let invalid =
            |name: &str| format!("{} is not valid as {name}; export the file again", quoted(text(name)));
        let topic = columns.topic(|column| self.restore(row, column))?;
        let payload = match (text("payload_base64").trim_start_matches('\''), column("payload")) {
            ("", Some(column)) => self.restore(row, column).into_bytes(),
            (base64, _) => STANDARD.decode(base64).map_err(|_| invalid("payload_base64"))?,
        };
        let qos = match text("qos") {
            "" => 0,
            qos => qos.parse().ok().filter(|qos| *qos <= 2).ok_or_else(|| invalid("qos"))?,
        };
        let retain = match text("retain") {
            "" => false,
            retain => retain.to_ascii_lowercase().parse().map_err(|_| invalid("retain"))?,
        };
        let properties = match text("properties") {
            "" => None,
            json if !json.starts_with('{') || !is_json(json) => return Err(invalid("properties")),
            json => Some(if self.is_raw { json.to_owned() } else { unprotect(json) }),
        };
        Ok(Row {
            topic: topic.into(),
            arrived_ms: 0,
            id: 0,
            qos,
            retain,
            properties,
            payload: payload.into(),
        })
    }

    fn restore(&mut self, row: &Record, column: usize) -> String {
        let cell = if self.is_padded { row.text(column) } else { row.cells.get(column).unwrap_or_default() };
        if self.is_raw {
            return cell.to_owned();
        }
        // Text such as `21,5` has an apostrophe, so this form is always a number.
        let number = self.has_decimal_commas.then(|| cell.replacen(',', ".", 1));
        let is_number =
            |text: &String| text.starts_with(|it: char| it == '-' || it.is_ascii_digit()) && is_json(text);
        let text = number.filter(is_number).unwrap_or_else(|| unprotect(cell));
        if text != cell {
            self.restored_line.get_or_insert(row.line);
        }
        text
    }
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<&RawValue>(text).is_ok()
}

/// Removes the apostrophes from the places where the export adds them.
fn unprotect(cell: &str) -> String {
    let is_interpreted = |text: &&str| {
        let text = text.trim();
        text.starts_with(FORMULA_STARTS)
            || text.starts_with(['\'', '#'])
            || text.contains(char::is_numeric)
            || ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word))
    };
    let is_formula = |text: &&str| {
        text.starts_with(['=', '＝']) || text.starts_with(FORMULA_STARTS) && text.contains(['(', '|'])
    };
    let cell = cell.strip_prefix('\'').filter(is_interpreted).unwrap_or(cell);
    let mut text = String::with_capacity(cell.len());
    for part in cell.split_inclusive([',', ';', '\t', '\n', '\r']) {
        let start = part.trim_start_matches([' ', '"']);
        let formula = start.strip_prefix('\'').filter(|rest| !text.is_empty() && is_formula(rest));
        text.extend([&part[..part.len() - start.len()], formula.unwrap_or(start)]);
    }
    text
}
