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

use super::error::ExportError;
use super::reader::DbReader;
use super::scan::{Message, MessageSelection};
use quorate_samples::cell::Cell;
use quorate_samples::text::{BYTE_ORDER_MARK, as_text, repair_json, without_padding};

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
