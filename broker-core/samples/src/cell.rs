//! Classifies payloads and JSON values. A number keeps its digits, because it is never converted to a float.
//!
//! | payload | CSV | JSON |
//! |---|---|---|
//! | `-3.50`, `1e5`, `12345678901234567890123` | unchanged | the same number |
//! | `+05.30`, or `5.30` with spaces around it | `5.30` | `5.30` |
//! | `nan`, `inf`, `-Infinity` | unchanged | a string, because JSON has no such numbers |
//! | `1e999`, `1e-999`, also within JSON | unchanged | a string, because many parsers refuse numbers beyond a 64-bit float |
//! | `true`, `false`, a JSON object or array | the JSON on one line | the same value |
//! | `open` | `open` | `"open"` |
//! | `007`, `=1+1` | `'007`, `'=1+1` | `"007"`, `"=1+1"` |
//!
//! A payload may contain the unquoted `NaN`, `nan` and `Infinity` that Python and MicroPython write. JSON
//! with more than 32 levels counts as text.

use crate::json::{is_json, unquote};
use std::borrow::Cow;

const JSON_SPACES: [char; 4] = [' ', '\t', '\n', '\r'];
/// A shorter number without an exponent is within the range of a 64-bit float.
const OUT_OF_RANGE_LEN_MIN: usize = 300;

/// A payload or a JSON value, as a table shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cell<'a> {
    /// No value.
    Missing,
    /// A number in JSON syntax.
    Number(Cow<'a, str>),
    /// A boolean, an array or an object, as valid JSON on one line.
    Json(Cow<'a, str>),
    /// Any other text.
    Text(Cow<'a, str>),
    /// Text that a spreadsheet is known to leave unchanged.
    SafeText(&'a str),
    /// A date and time in the form that spreadsheets recognize.
    Date(Cow<'a, str>),
}

impl<'a> Cell<'a> {
    /// Classifies a whole payload.
    pub fn from_payload(text: &'a str) -> Self {
        let trimmed = text.trim_ascii();
        let cell = match trimmed {
            "true" | "false" => Some(Cell::Json(trimmed.into())),
            _ if trimmed.starts_with(['{', '[']) => normalize_json(trimmed).map(Cell::Json),
            _ if is_non_finite(trimmed) => Some(Cell::Text(trimmed.into())),
            _ => number(trimmed).map(Cell::Number),
        };
        cell.unwrap_or(Cell::Text(text.into()))
    }

    /// Classifies a value within a [`Cell::Json`].
    #[inline]
    pub fn from_json(json: &'a str) -> Self {
        match json.as_bytes() {
            b"null" => Cell::Missing,
            [b'"', ..] => Cell::Text(unquote(json)),
            [b'-' | b'0'..=b'9', ..] => Cell::Number(json.into()),
            _ => Cell::Json(json.into()),
        }
    }

    /// Whether this cell differs from its payload `text`, which may be a binary reading such as `31 0a`.
    pub fn may_misrepresent(&self, text: &str) -> bool {
        self.text().is_some_and(|own| own != text && !self.has_fields())
    }

    /// The content, unless it is missing.
    pub fn text(&self) -> Option<&str> {
        match self {
            Cell::Missing => None,
            Cell::Number(text) | Cell::Json(text) | Cell::Text(text) | Cell::Date(text) => Some(text),
            Cell::SafeText(text) => Some(text),
        }
    }

    /// Whether this is a JSON object with a key. Binary readings often resemble numbers, but not objects.
    fn has_fields(&self) -> bool {
        matches!(self, Cell::Json(json) if json.starts_with('{') && json.contains(':'))
    }
}

/// Whether any byte of `text` `matches`. The compiler vectorizes this loop if `matches` has no branches, so
/// callers write `|` instead of `||`.
pub fn any_byte(text: &str, matches: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(false, |found, byte| found | matches(byte))
}

/// Whether `text` has a control character other than a tab or a line break.
pub fn has_control(text: &str) -> bool {
    any_byte(text, may_start_control)
        && text.contains(|character: char| character.is_control() && !matches!(character, '\t' | '\n' | '\r'))
}

/// In UTF-8, the control characters beyond ASCII start with `c2`.
pub fn may_start_control(byte: u8) -> bool {
    (byte < b' ') | (byte == 0x7f) | (byte == 0xc2)
}

/// Whether `text` is how C, Python or JavaScript print a float that is not finite.
pub fn is_non_finite(text: &str) -> bool {
    let word = text.strip_prefix('-').unwrap_or(text);
    ["nan", "inf", "infinity"].iter().any(|name| word.eq_ignore_ascii_case(name))
}

/// Converts a number to JSON syntax. Only a fraction, such as `+05.30`, may have a plus sign or leading
/// zeros, because `007` and `+4930123` are more likely identifiers.
fn number(text: &str) -> Option<Cow<'_, str>> {
    if text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) && is_json(text) {
        return Some(text.into());
    }
    let (whole, fraction) = text.strip_prefix(['+', '-']).unwrap_or(text).split_once('.')?;
    let sign = if text.starts_with('-') { "-" } else { "" };
    let number = format!("{sign}{:0>1}.{fraction}", whole.trim_start_matches('0'));
    (whole.bytes().all(|byte| byte.is_ascii_digit()) && is_json(&number)).then_some(number.into())
}

/// Converts anything that `printf` writes for a finite number to JSON syntax, such as `09`, `+5` and `5.`.
pub fn lenient_number(text: &str) -> Option<String> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (significand, exponent) = unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
    let (whole, fraction) = significand.split_once('.').unwrap_or((significand, ""));
    let has_digits = significand.contains(|character: char| character.is_ascii_digit());
    // `00e4` is a hexadecimal identifier.
    let is_hexadecimal =
        whole.len() > 1 && whole.starts_with('0') && fraction.is_empty() && !exponent.is_empty();
    let sign = if text.starts_with('-') { "-" } else { "" };
    let point = if fraction.is_empty() { "" } else { "." };
    let number = format!("{sign}{:0>1}{point}{fraction}{exponent}", whole.trim_start_matches('0'));
    let is_decimal = whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    let is_valid =
        has_digits && is_decimal && !is_hexadecimal && is_json(number.trim_end_matches(JSON_SPACES));
    is_valid.then_some(number)
}

/// Puts a JSON array or object on one line, and quotes the `NaN` and `Infinity` that Python writes.
fn normalize_json(text: &str) -> Option<Cow<'_, str>> {
    if is_json(text) {
        return Some(text.into());
    }
    let bytes = text.as_bytes();
    let (mut edited, mut copied) = (String::new(), 0);
    let (mut at, mut is_in_string) = (0, false);
    while let Some(byte) = bytes.get(at) {
        let start = at;
        at += 1;
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => at += 1,
            _ if is_in_string => {}
            b'\t' | b'\n' | b'\r' => {
                edited.extend([&text[copied..start], " "]);
                copied = at;
            }
            b'-' | b'a'..=b'z' | b'A'..=b'Z' => {
                at += bytes[at..].iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
                if is_non_finite(&text[start..at]) {
                    edited.extend([&text[copied..start], "\"", &text[start..at], "\""]);
                    copied = at;
                }
            }
            _ => {}
        }
    }
    edited.push_str(&text[copied..]);
    is_json(&edited).then_some(edited.into())
}

/// Quotes the numbers in `json` that overflow or underflow a 64-bit float. Many parsers would refuse the whole
/// export for one of them.
pub fn quote_out_of_range(json: &str) -> Cow<'_, str> {
    let bytes = json.as_bytes();
    let has_exponent = || {
        let pairs = bytes.iter().zip(&bytes[1..]);
        pairs.fold(false, |found, (first, next)| {
            found | (first.is_ascii_digit() & matches!(next, b'e' | b'E'))
        })
    };
    if json.len() < OUT_OF_RANGE_LEN_MIN && !has_exponent() {
        return Cow::Borrowed(json);
    }
    let mut edited = String::new();
    let mut copied = 0;
    let mut at = 0;
    let mut is_in_string = false;
    while let Some(byte) = bytes.get(at) {
        let start = at;
        at += 1;
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => at += 1,
            b'-' | b'0'..=b'9' if !is_in_string => {
                at += bytes[at..].iter().take_while(|byte| b"0123456789+-.eE".contains(byte)).count();
                if is_out_of_range(&json[start..at]) {
                    edited.extend([&json[copied..start], "\"", &json[start..at], "\""]);
                    copied = at;
                }
            }
            _ => {}
        }
    }
    if copied == 0 { Cow::Borrowed(json) } else { Cow::Owned(edited + &json[copied..]) }
}

fn is_out_of_range(number: &str) -> bool {
    let mut significand = number.bytes().take_while(|byte| !matches!(byte, b'e' | b'E'));
    significand.any(|byte| matches!(byte, b'1'..=b'9')) && !number.parse().is_ok_and(f64::is_normal)
}
