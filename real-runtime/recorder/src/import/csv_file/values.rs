//! Turns the value cells of a row into a payload. A number keeps its digits, because it never becomes a float.

use super::quoted;
use super::records::Record;
use super::table::Columns;
use serde_json::Value;
use serde_json::value::RawValue;

pub(super) struct ValueParser {
    separator: u8,
    chosen_mark: Option<char>,
    has_points: bool,
    has_commas: bool,
}

impl ValueParser {
    pub(super) fn new(separator: u8, chosen_mark: Option<char>) -> Self {
        ValueParser { separator, chosen_mark, has_points: false, has_commas: false }
    }

    /// Learns the decimal mark. Call it for all value cells before `payload`.
    pub(super) fn observe(&mut self, text: &str) {
        let is_decimal = |mark| text.contains(mark) && number(text, mark).is_some();
        self.has_commas = self.has_commas || is_decimal(',') && number(text, '.').is_none();
        // Between semicolons, `1.234` may have a thousands separator.
        self.has_points =
            self.has_points || is_decimal('.') && (self.separator != b';' || number(text, ',').is_none());
    }

    /// The decimal mark, unless the file has none or both.
    pub(super) fn decimal_mark(&self) -> Option<char> {
        self.chosen_mark.or(match (self.has_points, self.has_commas) {
            (true, false) => Some('.'),
            (true, true) if self.separator == b',' => Some('.'),
            (false, true) => Some(','),
            _ => None,
        })
    }

    /// The plain value of a single column, or a JSON object. Returns `None` if all value cells are empty.
    pub(super) fn payload(&self, columns: &Columns, row: &Record) -> Result<Option<String>, String> {
        let mut members = Vec::new();
        for &column in columns.values.iter().filter(|&&column| !row.text(column).is_empty()) {
            let (text, literal) = (row.text(column), self.literal(row.text(column))?);
            if columns.values.len() == 1 && columns.field.is_none() {
                return Ok(Some(literal.unwrap_or_else(|| text.to_owned())));
            }
            let name = match columns.field {
                Some(field) if columns.names[column] == "_value" => row.text(field),
                _ => &columns.names[column],
            };
            let json = literal.unwrap_or_else(|| Value::from(text).to_string());
            members.push(format!("{}:{json}", Value::from(name)));
        }
        Ok((!members.is_empty()).then(|| format!("{{{}}}", members.join(","))))
    }

    /// A number or a boolean in JSON syntax. Returns `None` for text.
    fn literal(&self, text: &str) -> Result<Option<String>, String> {
        if ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
            return Ok(Some(text.to_ascii_lowercase()));
        }
        if let Some(mark) = self.decimal_mark() {
            return Ok(number(text, mark));
        }
        match (number(text, '.'), number(text, ',')) {
            (Some(one), Some(other)) if one != other => {
                Err(format!("{} may be {one} or {other}; pass --decimal-mark point or comma", quoted(text)))
            }
            (one, other) => Ok(one.or(other)),
        }
    }
}

/// Converts a number with the decimal mark `mark` to JSON syntax, without its thousands separators.
///
/// Only a fraction may have a plus sign or leading zeros, because `007` and `+4930123` are identifiers.
fn number(text: &str, mark: char) -> Option<String> {
    let sign = if text.starts_with(['-', '−']) { "-" } else { "" };
    let unsigned = text.strip_prefix(['-', '−', '+']).unwrap_or(text);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit() || first == mark) {
        return None;
    }
    let (whole, fraction) = unsigned.split_once(mark).map_or((unsigned, None), |(it, rest)| (it, Some(rest)));
    let groups = Vec::from_iter(whole.split(['.', ',', '\u{a0}', '\u{202f}']));
    let is_grouped = (1..=3).contains(&groups[0].len())
        && !whole.starts_with('0')
        && groups[1..]
            .iter()
            .all(|group| group.len() == 3 && group.bytes().all(|byte| byte.is_ascii_digit()));
    let json = match fraction {
        _ if groups.len() > 1 && !is_grouped => return None,
        Some(fraction) => format!("{sign}{:0>1}.{fraction}", groups.concat().trim_start_matches('0')),
        // Four groups are more likely an IP address.
        None if text.starts_with('+') || groups.len() > 3 => return None,
        None => format!("{sign}{}", groups.concat()),
    };
    serde_json::from_str::<&RawValue>(&json).is_ok().then_some(json)
}
