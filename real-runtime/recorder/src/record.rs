//! The records that the session passes to the database.

use crate::redelivery::DeliveryKey;
use broker_core::codec::packet::Publish;
use broker_core::codec::{QoS, Version};
use broker_core::internal::annotation::ARRIVAL_PROPERTY;
use broker_core::internal::archive::properties_json;
use bytes::Bytes;
use bytestring::ByteString;
use serde_json::Value;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// One change of the database.
#[derive(Clone, Debug)]
pub(crate) enum DatabaseChange {
    Reading(ReadingRow),
    Gap(GapRow),
    /// The broker has accepted all filters at `at_ms`. The recording began no later than `since_ms`.
    Subscribed {
        since_ms: i64,
        at_ms: i64,
    },
    /// The broker has removed the filters of earlier runs.
    Unsubscribed,
    /// The newest protocol version with which the session can have subscribed.
    SessionVersion(Version),
}

impl DatabaseChange {
    pub(crate) fn as_reading(&self) -> Option<&ReadingRow> {
        if let DatabaseChange::Reading(reading) = self { Some(reading) } else { None }
    }
}

/// A row of the table `gaps`: a period whose readings can be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GapRow {
    pub(crate) from_ms: i64,
    pub(crate) to_ms: i64,
    pub(crate) reason: &'static str,
}

impl GapRow {
    /// The broker no longer had the session.
    pub(crate) const SESSION_LOST: &str = "session_lost";
    pub(crate) const FILTER_CHANGED: &str = "filter_changed";
    /// The file is in an earlier state than the one that was acknowledged.
    pub(crate) const RESTORED: &str = "restored";
    pub(crate) const QUEUE_FULL: &str = "queue_full";
    /// The broker did not allow a filter that it had accepted before.
    pub(crate) const NOT_AUTHORIZED: &str = "not_authorized";

    /// Reads the broker's notice of dropped messages, and returns their number too. If the broker does not know
    /// their times, the gap is the period `unknown`.
    pub(crate) fn of_notice(payload: &[u8], unknown: (i64, i64)) -> (GapRow, u64) {
        let notice: Value = serde_json::from_slice(payload).unwrap_or_default();
        let (from_ms, to_ms) = notice["from_ms"].as_i64().zip(notice["to_ms"].as_i64()).unwrap_or(unknown);
        (GapRow { from_ms, to_ms, reason: GapRow::QUEUE_FULL }, notice["dropped"].as_u64().unwrap_or(0))
    }
}

/// A row of the table `messages`.
#[derive(Clone, Debug)]
pub(crate) struct ReadingRow {
    pub(crate) topic: ByteString,
    pub(crate) arrived_ms: i64,
    pub(crate) payload: Bytes,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    /// A JSON object.
    pub(crate) properties: Option<String>,
    /// `None` if a redelivery of this message cannot be recognized.
    pub(crate) delivery: Option<DeliveryKey>,
}

impl ReadingRow {
    /// Unless the broker `has_arrival_times`, that property is the publisher's own, and `wall_ms` applies.
    pub(crate) fn new(publish: Publish, has_arrival_times: bool, wall_ms: i64) -> Self {
        let Publish { topic, payload, qos, retain, id, mut properties, dup: _ } = publish;
        let index =
            properties.user.iter().rposition(|(name, _)| has_arrival_times && name == ARRIVAL_PROPERTY);
        let arrived_ms = index.and_then(|index| properties.user.remove(index).1.parse().ok());
        // The expiry interval counts down, so a redelivery has another one.
        let lasting = properties_json(&properties, None);
        let content = [topic.as_ref(), &payload[..], lasting.as_deref().unwrap_or_default().as_bytes()];
        let delivery = id.zip(arrived_ms).map(|(id, arrived_ms)| DeliveryKey::new(id, arrived_ms, &content));
        let properties =
            properties.message_expiry_s.map_or(lasting, |left| properties_json(&properties, Some(left)));
        ReadingRow {
            // A slice would keep its whole read buffer alive, which the memory limit does not count.
            topic: ByteString::from(&*topic),
            arrived_ms: arrived_ms.unwrap_or(wall_ms),
            payload: Bytes::copy_from_slice(&payload),
            qos,
            retain,
            properties,
            delivery,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.topic.len() + self.payload.len() + self.properties.as_ref().map_or(0, String::capacity)
    }

    /// Whether SQLite's text functions can handle the payload.
    pub(crate) fn is_text(&self) -> bool {
        is_text(&self.payload)
    }
}

/// See [`ReadingRow::is_text`].
pub(crate) fn is_text(payload: &[u8]) -> bool {
    !payload.contains(&0) && str::from_utf8(payload).is_ok()
}

/// A reading of the recorder's two clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockReading {
    /// The monotonic time since the start of the run.
    pub(crate) running: Duration,
    pub(crate) wall_ms: i64,
}

impl ClockReading {
    pub(crate) fn running_ms(self) -> i64 {
        self.running.as_millis() as i64
    }
}

/// The system time, in milliseconds since 1970.
pub(crate) fn wall_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as i64)
}
