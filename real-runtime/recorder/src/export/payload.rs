//! Decodes the bytes of payloads as text, and repairs the encodings that devices commonly get wrong.
//!
//! A binary reading can resemble damaged text: `31 00` is the C string `1`, but also the 16-bit integer 49. Each
//! repair therefore needs evidence, from the payload itself or from the other payloads of its topic.
//!
//! The repairs are: a leading byte order mark; JSON with a key that ends with NUL bytes or contains Latin-1
//! characters; and other text that ends with NUL bytes, if its topic carries C strings. A topic carries C
//! strings if more of its exported payloads look like them than like binary data. Such a payload has at least
//! two bytes of text and one NUL, or at least four bytes of text and several. To decide that, each pass reads
//! the topic once more.
//!
//! A payload is binary if it is not UTF-8, or has a control character other than a tab or a line break.

use super::cell::{Cell, has_control};
use super::error::ExportError;
use super::lenient_json;
use super::reader::DbReader;
use super::scan::{Message, MessageSelection};
use std::borrow::Cow;

const BYTE_ORDER_MARK: &str = "\u{feff}";

pub(super) struct DecodedPayload<'a> {
    /// The exact text, unless the payload is binary.
    pub(super) text: Option<&'a str>,
    /// The text without a byte order mark or trailing NUL bytes, and with Latin-1 characters converted.
    pub(super) repaired: Option<String>,
}

impl DecodedPayload<'_> {
    pub(super) fn cell(&self) -> Cell<'_> {
        self.readable().map_or(Cell::Missing, Cell::from_payload)
    }

    /// The repaired text, or else the exact text.
    pub(super) fn readable(&self) -> Option<&str> {
        self.repaired.as_deref().or(self.text)
    }
}

/// The JSON object or array in the cell of a payload. It is owned if the payload is not valid JSON.
pub(super) fn json<'a>(payload: &'a Cell<'_>) -> Option<Cow<'a, str>> {
    match payload {
        Cell::Json(json) if json.starts_with(['{', '[']) => Some(Cow::Borrowed(json)),
        Cell::Text(text) => lenient_json::parse(text).map(Cow::Owned),
        _ => None,
    }
}

/// Whether the sender of `payload` probably meant it to be JSON. A log line such as `[boot] ok` is not.
pub(super) fn resembles_json(payload: &[u8]) -> bool {
    let has_quoted_key = payload.windows(2).any(|pair| pair == b"{\"");
    let Some(text) = as_text(payload).map(str::trim) else { return has_quoted_key && payload[0] == b'{' };
    let has_only_numbers = text.chars().all(|character| "0123456789+-.eE,[] ".contains(character));
    has_quoted_key
        || text.starts_with('{')
        || text.starts_with('[') && (text.contains(',') || has_only_numbers)
}

pub(super) struct PayloadDecoder<'a> {
    reader: &'a DbReader,
    selection: &'a MessageSelection,
    /// Whether each topic carries C strings. A topic is examined when a payload first resembles one.
    has_c_strings: Vec<Option<bool>>,
}

impl<'a> PayloadDecoder<'a> {
    pub(super) fn new(reader: &'a DbReader, selection: &'a MessageSelection) -> Self {
        PayloadDecoder { reader, selection, has_c_strings: vec![None; selection.topics.len()] }
    }

    pub(super) fn decode<'m>(&mut self, message: &'m Message<'_>) -> Result<DecodedPayload<'m>, ExportError> {
        let text = as_text(message.payload);
        let repaired = match text {
            Some(text) => text.strip_prefix(BYTE_ORDER_MARK).map(str::to_owned),
            None => match (repair_json(message.payload), as_text(without_padding(message.payload))) {
                (None, Some(string)) if self.has_c_strings(message.topic_index)? => {
                    Some(string.trim_start_matches(BYTE_ORDER_MARK).to_owned())
                }
                (repaired, _) => repaired,
            },
        };
        Ok(DecodedPayload { text, repaired })
    }

    /// Whether more payloads of a topic look like C strings than like binary readings.
    fn has_c_strings(&mut self, topic_index: usize) -> Result<bool, ExportError> {
        if let Some(known) = self.has_c_strings[topic_index] {
            return Ok(known);
        }
        let mut balance = 0;
        self.selection.scan_topics(self.reader, topic_index..topic_index + 1, &mut |message| {
            balance += c_string_evidence(message.payload);
            Ok(())
        })?;
        Ok(*self.has_c_strings[topic_index].insert(balance > 0))
    }
}

/// Returns 1 if `payload` suggests C strings, -1 if it suggests binary readings, and otherwise 0.
fn c_string_evidence(payload: &[u8]) -> i64 {
    let string = without_padding(payload);
    match (string.len(), payload.len() - string.len()) {
        _ if as_text(string).is_none() => -1,
        (_, 0) | (0..=1, 1) => 0,
        (2.., 1) | (4.., _) => 1,
        // A small integer in little-endian order also has several trailing zeros.
        _ => -1,
    }
}

/// The text of `payload`, or `None` if it is binary.
pub(super) fn as_text(payload: &[u8]) -> Option<&str> {
    std::str::from_utf8(payload).ok().filter(|text| !has_control(text))
}

pub(super) fn without_padding(mut bytes: &[u8]) -> &[u8] {
    while let [rest @ .., 0] = bytes {
        bytes = rest;
    }
    bytes
}

/// Recovers JSON with trailing NUL bytes or Latin-1 characters. Only JSON with a key is evidence of text.
pub(super) fn repair_json(payload: &[u8]) -> Option<String> {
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
