//! Reads the bytes of a payload as text, and that text as JSON.
//!
//! A payload is binary if it is not UTF-8, or has a control character other than a tab or a line break.

use crate::cell::{Cell, has_control};
use crate::lenient_json;
use std::borrow::Cow;

/// Some editors and firmware put it before their text.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// The text of `payload` without a byte order mark or trailing NUL bytes, unless it is binary.
pub(crate) fn readable(payload: &[u8]) -> Option<Cow<'_, str>> {
    let exact = as_text(without_padding(payload)).map(|text| text.trim_start_matches(BYTE_ORDER_MARK));
    exact.map(Cow::Borrowed).or_else(|| repair_json(payload).map(Cow::Owned))
}

/// Passes the JSON object or array of `payload` to `read`, if it has one.
pub(crate) fn with_json<T>(payload: &[u8], read: impl FnOnce(&str) -> Option<T>) -> Option<T> {
    // The first byte of a byte order mark is `ef`.
    let may_be_json = matches!(payload.trim_ascii_start(), [b'{' | b'[' | b'"' | 0xef, ..]);
    let text = may_be_json.then(|| readable(payload))??;
    read(&json(&Cell::from_payload(&text))?)
}

/// The JSON object or array in the cell of a payload. It is owned if the payload is not valid JSON.
pub fn json<'a>(payload: &'a Cell<'_>) -> Option<Cow<'a, str>> {
    match payload {
        Cell::Json(json) if json.starts_with(['{', '[']) => Some(Cow::Borrowed(json)),
        Cell::Text(text) => lenient_json::parse(text).map(Cow::Owned),
        _ => None,
    }
}

/// The text of `payload`, or `None` if it is binary.
pub fn as_text(payload: &[u8]) -> Option<&str> {
    std::str::from_utf8(payload).ok().filter(|text| !has_control(text))
}

/// The `bytes` without the NUL bytes at their end.
pub fn without_padding(mut bytes: &[u8]) -> &[u8] {
    while let [rest @ .., 0] = bytes {
        bytes = rest;
    }
    bytes
}

/// Recovers JSON with trailing NUL bytes or Latin-1 characters. Only JSON with a key is evidence of text.
pub fn repair_json(payload: &[u8]) -> Option<String> {
    let bytes = without_padding(payload.strip_prefix(BYTE_ORDER_MARK.as_bytes()).unwrap_or(payload));
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    let has_key = !has_control(&text)
        && json(&Cell::from_payload(&text)).is_some_and(|json| json.contains('{') && json.contains(':'));
    has_key.then_some(text)
}
