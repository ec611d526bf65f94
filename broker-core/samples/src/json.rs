//! Validates and splits JSON without copying it.

use std::borrow::Cow;
use std::ops::Range;

/// JSON that is nested more deeply counts as text. This bounds recursion, here and in the export's readers.
pub(crate) const DEPTH_MAX: usize = 32;

/// Writes `text` as a JSON string.
pub fn quote(text: &str) -> String {
    serde_json::to_string(text).expect("every string has a JSON form")
}

/// Reads a valid JSON string. One with an unpaired surrogate has no UTF-8 form, and keeps its escapes.
#[inline]
pub fn unquote(json: &str) -> Cow<'_, str> {
    if json.as_bytes().contains(&b'\\') {
        serde_json::from_str(json).map_or(Cow::Borrowed(json), Cow::Owned)
    } else {
        Cow::Borrowed(&json[1..json.len() - 1])
    }
}

pub(crate) fn is_json(text: &str) -> bool {
    scan_json(text, |_, _, _| {})
}

/// Calls `visit` with the quoted key and the value of each member of the valid `json`. An element's key is empty.
pub(crate) fn children<'a>(json: &'a str, mut visit: impl FnMut(&'a str, &'a str)) {
    scan_json(json, |depth, key, value| {
        if depth == 1 {
            visit(&json[key], &json[value]);
        }
    });
}

/// Whether `text` is JSON on one line, with at most [`DEPTH_MAX`] levels and no spaces around it.
///
/// Calls `visit` with the depth, the quoted key and the value of each member or element, children before
/// their parent. The outermost container's children have the depth 1, and an element's key is empty. Unlike
/// `serde_json`, this validates and splits all levels in one pass.
pub fn scan_json(text: &str, mut visit: impl FnMut(usize, Range<usize>, Range<usize>)) -> bool {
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
