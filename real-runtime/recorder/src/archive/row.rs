//! A reading of the archive, and the pages in which readings travel between copies.

use super::error::ArchiveError;
use crate::record::to_json;
use broker_core::internal::admin::Message;
use bytes::Bytes;
use bytestring::ByteString;
use quorate_common::admin_types::archive::LATEST_MS;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh64::Xxh64;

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
    /// The row of the message at `offset`. It omits the remaining expiry interval, which differs among the copies.
    pub fn new(message: Message, offset: u64) -> Self {
        Row {
            arrived_ms: message.arrived_at().map_or(0, |at| at.as_millis() as i64).clamp(0, LATEST_MS),
            topic: message.topic.into_text(),
            id: offset as i64,
            qos: message.qos as u8,
            retain: message.retain,
            properties: to_json(&message.properties, None),
            payload: message.payload,
        }
    }

    /// Reads a row whose statement selects the columns of `messages` in order, and verifies its checksum.
    pub(super) fn read(topic: &ByteString, columns: &rusqlite::Row<'_>) -> Result<Self, ArchiveError> {
        let row = Row {
            topic: topic.clone(),
            arrived_ms: columns.get(1)?,
            id: columns.get(2)?,
            qos: columns.get(3)?,
            retain: columns.get(4)?,
            properties: columns.get(7)?,
            payload: columns.get::<_, Vec<u8>>(8)?.into(),
        };
        match row.checksum() == columns.get::<_, i32>(6)? {
            true => Ok(row),
            false => Err(ArchiveError::Damaged("a reading does not match its checksum".to_owned())),
        }
    }

    pub(super) fn checksum(&self) -> i32 {
        let Row { topic, arrived_ms, id, qos, retain, properties, payload } = self;
        checksum((topic, *arrived_ms, *id), (*qos, *retain), properties.as_deref(), payload)
    }

    /// The approximate size in memory.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Row>()
            + self.topic.len()
            + self.payload.len()
            + self.properties.as_ref().map_or(0, String::len)
    }
}

/// The checksum of a [`Row`] with these fields. Files and other members depend on it, so it must not change.
pub(crate) fn checksum(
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

/// The key of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowCursor {
    pub(super) topic: String,
    pub(super) arrived_ms: i64,
    pub(super) id: i64,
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
    #[cfg(test)]
    pub(crate) const ALL: RowRange = RowRange { since_ms: 0, until_ms: LATEST_MS + 1, after: None };
}

/// About a mebibyte of rows.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RowPage {
    /// The rows, which may be none even if further pages follow.
    pub rows: Vec<Row>,
    /// The position of the next page, unless this is the last.
    pub next: Option<RowCursor>,
}

impl RowPage {
    /// The size at which a page ends.
    pub(crate) const BYTES: usize = 1 << 20;

    /// The page in postcard.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_allocvec(self).expect("encoding into memory does not fail")
    }

    /// Returns `None` if `bytes` are not a page, or if it has an impossible time.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let page: RowPage = postcard::from_bytes(bytes).ok()?;
        page.rows.iter().all(|row| (0..=LATEST_MS).contains(&row.arrived_ms)).then_some(page)
    }
}
