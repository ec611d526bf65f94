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

use std::borrow::Cow;
use std::ops::Range;

/// JSON that is nested more deeply counts as text. This bounds recursion, here and in the export's readers.
pub(super) const DEPTH_MAX: usize = 32;
const JSON_SPACES: [char; 4] = [' ', '\t', '\n', '\r'];
/// A shorter number without an exponent is within the range of a 64-bit float.
const OUT_OF_RANGE_LEN_MIN: usize = 300;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cell<'a> {
    Missing,
    /// A number in JSON syntax.
    Number(Cow<'a, str>),
    /// A boolean, an array or an object, as valid JSON on one line.
    Json(Cow<'a, str>),
    Text(Cow<'a, str>),
    /// Text that a spreadsheet is known to leave unchanged.
    SafeText(&'a str),
    /// A date and time in the form that spreadsheets recognize.
    Date(Cow<'a, str>),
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
    #[inline]
    pub(super) fn from_json(json: &'a str) -> Self {
        match json.as_bytes() {
            b"null" => Cell::Missing,
            [b'"', ..] => Cell::Text(unquote(json)),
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
pub(super) fn any_byte(text: &str, matches: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(false, |found, byte| found | matches(byte))
}

/// Whether `text` has a control character other than a tab or a line break.
pub(super) fn has_control(text: &str) -> bool {
    any_byte(text, may_start_control)
        && text.contains(|character: char| character.is_control() && !matches!(character, '\t' | '\n' | '\r'))
}

/// In UTF-8, the control characters beyond ASCII start with `c2`.
pub(super) fn may_start_control(byte: u8) -> bool {
    (byte < b' ') | (byte == 0x7f) | (byte == 0xc2)
}

/// Whether `text` is how C, Python or JavaScript print a float that is not finite.
pub(super) fn is_non_finite(text: &str) -> bool {
    let word = text.strip_prefix('-').unwrap_or(text);
    ["nan", "inf", "infinity"].iter().any(|name| word.eq_ignore_ascii_case(name))
}

fn is_json(text: &str) -> bool {
    scan_json(text, |_, _, _| {})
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
    let is_valid =
        has_digits && is_decimal && !is_hexadecimal && is_json(number.trim_end_matches(JSON_SPACES));
    is_valid.then_some(number)
}

/// Writes `text` as a JSON string.
pub(super) fn quote(text: &str) -> String {
    serde_json::to_string(text).expect("every string has a JSON form")
}

/// Reads a valid JSON string. One with an unpaired surrogate has no UTF-8 form, and keeps its escapes.
#[inline]
pub(super) fn unquote(json: &str) -> Cow<'_, str> {
    if json.as_bytes().contains(&b'\\') {
        serde_json::from_str(json).map_or(Cow::Borrowed(json), Cow::Owned)
    } else {
        Cow::Borrowed(&json[1..json.len() - 1])
    }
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
pub(super) fn quote_out_of_range(json: &str) -> Cow<'_, str> {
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

/// Whether `text` is JSON on one line, with at most [`DEPTH_MAX`] levels and no spaces around it.
///
/// Calls `visit` with the depth, the quoted key and the value of each member or element, children before
/// their parent. The outermost container's children have the depth 1, and an element's key is empty. Unlike
/// `serde_json`, this validates and splits all levels in one pass.
pub(super) fn scan_json(text: &str, mut visit: impl FnMut(usize, Range<usize>, Range<usize>)) -> bool {
    value_end(text.as_bytes(), 0, 0, &mut visit) == Some(text.len())
}

#[inline]
fn value_end(
    bytes: &[u8],
    start: usize,
    depth: usize,
    visit: &mut impl FnMut(usize, Range<usize>, Range<usize>),
) -> Option<usize> {
    match bytes.get(start..)? {
        [b'"', ..] => string_end(bytes, start),
        [b'{', ..] => container_end(bytes, start, b'}', depth + 1, visit),
        [b'[', ..] => container_end(bytes, start, b']', depth + 1, visit),
        [b't', b'r', b'u', b'e', ..] | [b'n', b'u', b'l', b'l', ..] => Some(start + 4),
        [b'f', b'a', b'l', b's', b'e', ..] => Some(start + 5),
        _ => number_end(bytes, start),
    }
}

fn container_end(
    bytes: &[u8],
    start: usize,
    close: u8,
    depth: usize,
    visit: &mut impl FnMut(usize, Range<usize>, Range<usize>),
) -> Option<usize> {
    let skip_spaces = |at| skip(bytes, at, |byte| byte == b' ');
    let skip_separator = |at, separator| (bytes.get(at) == Some(&separator)).then(|| skip_spaces(at + 1));
    (depth <= DEPTH_MAX).then_some(())?;
    let mut at = skip_spaces(start + 1);
    if bytes.get(at) == Some(&close) {
        return Some(at + 1);
    }
    loop {
        let mut key = at..at;
        if close == b'}' {
            key.end = string_end(bytes, at)?;
            at = skip_separator(skip_spaces(key.end), b':')?;
        }
        let end = value_end(bytes, at, depth, visit)?;
        visit(depth, key, at..end);
        at = skip_spaces(end);
        if bytes.get(at) == Some(&close) {
            return Some(at + 1);
        }
        at = skip_separator(at, b',')?;
    }
}

#[inline]
fn string_end(bytes: &[u8], start: usize) -> Option<usize> {
    let mut at = (bytes.get(start) == Some(&b'"')).then_some(start + 1)?;
    loop {
        at = skip(bytes, at, |byte| byte >= b' ' && byte != b'"' && byte != b'\\');
        at += match &bytes[at..] {
            [b'"', ..] => return Some(at + 1),
            [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 2,
            [b'\\', b'u', rest @ ..] if rest.get(..4)?.iter().all(u8::is_ascii_hexdigit) => 6,
            _ => return None,
        };
    }
}

#[inline]
fn number_end(bytes: &[u8], start: usize) -> Option<usize> {
    let digits_end = |at| Some(skip(bytes, at, |byte| byte.is_ascii_digit())).filter(|end| *end > at);
    let mut at = start + usize::from(bytes.get(start) == Some(&b'-'));
    at = if bytes.get(at) == Some(&b'0') { at + 1 } else { digits_end(at)? };
    if bytes.get(at) == Some(&b'.') {
        at = digits_end(at + 1)?;
    }
    match &bytes[at..] {
        [b'e' | b'E', b'+' | b'-', ..] => digits_end(at + 2),
        [b'e' | b'E', ..] => digits_end(at + 1),
        _ => Some(at),
    }
}

/// The end of the run of accepted bytes that starts at `at`.
fn skip(bytes: &[u8], mut at: usize, accepts: impl Fn(u8) -> bool) -> usize {
    while bytes.get(at).is_some_and(|byte| accepts(*byte)) {
        at += 1;
    }
    at
}

#[cfg(test)]
mod tests {
    use super::is_json;
    use serde_json::value::RawValue;

    #[test]
    fn the_scanner_agrees_with_serde_json_after_any_edit_of_one_character() {
        let json = r#"{"a": [0, -10.5e+3, true, false, null, {}, [ ]], "\u00e9\n" : {"b":"\"\\"}}"#;
        for at in 0..json.len() {
            for edit in ('\u{1f}'..='\u{80}').map(String::from).chain([String::new()]) {
                for rest in [&json[at..], &json[at + 1..], ""] {
                    let text = [&json[..at], &edit, rest].concat();
                    let is_valid = serde_json::from_str::<&RawValue>(&text).is_ok();
                    assert_eq!(is_json(text.trim_matches(' ')), is_valid, "{text}");
                }
            }
        }
    }
}
