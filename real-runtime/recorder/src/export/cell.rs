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

use serde_json::value::RawValue;
use std::borrow::Cow;

/// JSON that is nested more deeply counts as text. This bounds recursion, here and in the export's readers.
pub(super) const DEPTH_MAX: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cell<'a> {
    Missing,
    /// A number in JSON syntax.
    Number(Cow<'a, str>),
    /// A boolean, an array or an object, as valid JSON on one line.
    Json(Cow<'a, str>),
    Text(Cow<'a, str>),
    /// A date and time in the form that spreadsheets recognize.
    Date(String),
}

impl<'a> Cell<'a> {
    pub(super) fn from_payload(text: &'a str) -> Self {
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
    pub(super) fn from_json(json: &'a str) -> Self {
        match json.as_bytes() {
            b"null" => Cell::Missing,
            // A string with an unpaired surrogate has no UTF-8 form, and keeps its escapes.
            [b'"', ..] => Cell::Text(serde_json::from_str(json).map_or(Cow::Borrowed(json), Cow::Owned)),
            [b'-' | b'0'..=b'9', ..] => Cell::Number(json.into()),
            _ => Cell::Json(json.into()),
        }
    }

    /// Whether this cell differs from its payload `text`, which may be a binary reading such as `31 0a`.
    pub(super) fn may_misrepresent(&self, text: &str) -> bool {
        self.text().is_some_and(|own| own != text && !self.has_fields())
    }

    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Cell::Missing => None,
            Cell::Number(text) | Cell::Json(text) | Cell::Text(text) => Some(text),
            Cell::Date(text) => Some(text),
        }
    }

    /// Whether this is a JSON object with a key. Binary readings often resemble numbers, but not objects.
    fn has_fields(&self) -> bool {
        matches!(self, Cell::Json(json) if json.starts_with('{') && json.contains(':'))
    }
}

/// Whether `character` is a control character other than a tab or a line break.
pub(super) fn is_control(character: char) -> bool {
    character.is_control() && !matches!(character, '\t' | '\n' | '\r')
}

/// Whether `text` is how C, Python or JavaScript print a float that is not finite.
pub(super) fn is_non_finite(text: &str) -> bool {
    let word = text.strip_prefix('-').unwrap_or(text);
    ["nan", "inf", "infinity"].iter().any(|name| word.eq_ignore_ascii_case(name))
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<&RawValue>(text).is_ok()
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
pub(super) fn lenient_number(text: &str) -> Option<String> {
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
    (has_digits && is_decimal && !is_hexadecimal && is_json(&number)).then_some(number)
}

/// Writes `text` as a JSON string.
pub(super) fn quote(text: &str) -> String {
    serde_json::to_string(text).expect("every string has a JSON form")
}

/// Puts a JSON array or object on one line, and quotes the `NaN` and `Infinity` that Python writes.
fn normalize_json(text: &str) -> Option<Cow<'_, str>> {
    let bytes = text.as_bytes();
    let (mut edited, mut copied) = (String::new(), 0);
    let (mut at, mut depth, mut is_in_string) = (0, 0_usize, false);
    while let Some(byte) = bytes.get(at) {
        let start = at;
        at += 1;
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => at += 1,
            _ if is_in_string => {}
            b'{' | b'[' if depth == DEPTH_MAX => return None,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.checked_sub(1)?,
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
    let json = if copied == 0 { Cow::Borrowed(text) } else { Cow::Owned(edited + &text[copied..]) };
    is_json(&json).then_some(json)
}

/// Quotes the numbers in `json` that overflow or underflow a 64-bit float. Many parsers would refuse the whole
/// export for one of them.
pub(super) fn quote_out_of_range(json: &str) -> Cow<'_, str> {
    let bytes = json.as_bytes();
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
