//! A reading of the archive, and the pages in which readings travel between copies.

use crate::codec::packet::PublishProperties;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use bytestring::ByteString;
use quorate_samples::RawReading;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use xxhash_rust::xxh64::Xxh64;

/// The end of the year 9999, which stands for a period without an end.
pub const LATEST_MS: i64 = 253_402_300_799_999;

/// A reading. Its first three fields are its key. Members exchange it in postcard, so its fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The topic.
    pub topic: ByteString,
    /// The arrival at the broker, from 0 to [`LATEST_MS`].
    pub arrived_ms: i64,
    /// The offset in the topic's shard, or a negative number for a row from a recorder.
    pub id: i64,
    /// The QoS of the publish.
    pub qos: u8,
    /// Whether the publisher has set the retain flag.
    pub retain: bool,
    /// A JSON object.
    pub properties: Option<String>,
    /// The exact payload.
    pub payload: Bytes,
}

impl Row {
    /// Whether the arrival time is possible.
    pub(crate) fn is_valid(&self) -> bool {
        (0..=LATEST_MS).contains(&self.arrived_ms)
    }

    /// The fields from which its measured time and its samples follow.
    pub fn raw(&self) -> RawReading<'_> {
        RawReading {
            arrived_ms: self.arrived_ms,
            properties: self.properties.as_deref(),
            payload: &self.payload,
        }
    }

    /// See [`row_checksum`].
    pub fn checksum(&self) -> i32 {
        let Row { topic, arrived_ms, id, qos, retain, properties, payload } = self;
        row_checksum((topic, *arrived_ms, *id), (*qos, *retain), properties.as_deref(), payload)
    }

    /// The approximate size in memory.
    pub fn bytes(&self) -> usize {
        size_of::<Row>()
            + self.topic.len()
            + self.payload.len()
            + self.properties.as_ref().map_or(0, String::len)
    }
}

/// The checksum of a [`Row`] with these fields. Files and other members depend on it, so it must not change.
pub fn row_checksum(
    (topic, arrived_ms, id): (&str, i64, i64),
    (qos, retain): (u8, bool),
    properties: Option<&str>,
    payload: &[u8],
) -> i32 {
    let mut hash = Xxh64::new(u64::from(qos) << 1 | u64::from(retain));
    hash.update(&arrived_ms.to_le_bytes());
    hash.update(&id.to_le_bytes());
    for part in [topic.as_bytes(), properties.unwrap_or_default().as_bytes(), payload] {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    hash.digest() as i32
}

/// The value of [`Row::properties`]. Checksums cover this text, so it must not change.
pub fn properties_json(properties: &PublishProperties, expiry_s: Option<u32>) -> Option<String> {
    let mut object = Map::new();
    let mut add =
        |name: &str, value: Option<Value>| object.extend(value.map(|value| (name.to_owned(), value)));
    add("content_type", properties.content_type().map(|text| json!(text)));
    add("correlation_data", properties.correlation_data().map(|data| json!(STANDARD.encode(data))));
    add("message_expiry_s", expiry_s.map(Value::from));
    add("payload_format", properties.payload_format.map(|format| json!(format as u8)));
    add("response_topic", properties.response_topic().map(|text| json!(text)));
    add("user", (!properties.user.is_empty()).then(|| json!(properties.user)));
    (!object.is_empty()).then(|| Value::Object(object).to_string())
}

/// The key of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowCursor {
    /// See [`Row::topic`].
    pub topic: String,
    /// See [`Row::arrived_ms`].
    pub arrived_ms: i64,
    /// See [`Row::id`].
    pub id: i64,
}

/// A request for the rows of a period, in the order of their keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowRange {
    /// The first arrival time.
    pub since_ms: i64,
    /// The end of the arrival times, which is excluded.
    pub until_ms: i64,
    /// The position at which the previous page has ended.
    pub after: Option<RowCursor>,
}

impl RowRange {
    /// All rows.
    pub const ALL: RowRange = RowRange { since_ms: 0, until_ms: LATEST_MS + 1, after: None };
}

/// About a mebibyte of rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowPage {
    /// The rows, which may be none even if further pages follow.
    pub rows: Vec<Row>,
    /// The position of the next page, unless this is the last.
    pub next: Option<RowCursor>,
}

impl RowPage {
    /// The size at which a page ends.
    pub const BYTES: usize = 1 << 20;

    /// The page in postcard.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_allocvec(self).expect("encoding into memory does not fail")
    }

    /// Returns `None` if `bytes` are not a page, or if it has an impossible time.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let page: RowPage = postcard::from_bytes(bytes).ok()?;
        page.rows.iter().all(Row::is_valid).then_some(page)
    }
}
