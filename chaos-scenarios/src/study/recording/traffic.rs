//! The counters of a recording, in bounded memory. Payloads never reach this module.

use quorate_common::noun::counted;
use std::collections::BTreeMap;
use std::fmt;

/// The maximum number of streams that are counted individually.
pub(super) const STREAMS_MAX: usize = 100_000;
/// Longer topics are truncated to this length.
const TOPIC_BYTES_MAX: usize = 256;

/// Identifies a stream: the messages of one topic with the same QoS and RETAIN flag.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamKey {
    pub(super) qos: u8,
    pub(super) retain: bool,
    pub(super) topic: Box<str>,
}

#[derive(Default)]
pub(super) struct StreamCounters {
    pub(super) messages: u64,
    pub(super) payload_bytes: u64,
    /// The number of intervals between consecutive messages on the same connection.
    pub(super) intervals: u64,
    pub(super) interval_sum_s: f64,
    pub(super) interval_square_sum: f64,
    /// The connection and the recorded time of the last message.
    last: Option<(u32, f64)>,
}

#[derive(Default)]
pub(super) struct RecordedTraffic {
    pub(super) streams: BTreeMap<StreamKey, StreamCounters>,
    /// The messages of streams beyond [`STREAMS_MAX`], by QoS and RETAIN flag.
    pub(super) overflow: BTreeMap<(u8, bool), StreamCounters>,
    pub(super) messages: u64,
    /// The recorded time so far, without the gaps between connections.
    pub(super) seconds: f64,
    pub(super) connections: u32,
    pub(super) lost_connections: u32,
    /// Whether a connection used MQTT 3.1.1, which clears the RETAIN flag of forwarded messages.
    pub(super) hides_retain: bool,
    /// By how much the lowest granted QoS was below 2.
    pub(super) qos_shortfall: u8,
}

impl RecordedTraffic {
    /// Counts a message that arrived at the time `self.seconds`.
    pub(super) fn count(&mut self, topic: &str, qos: u8, retain: bool, payload_bytes: usize) {
        let key =
            StreamKey { qos, retain, topic: topic[..topic.floor_char_boundary(TOPIC_BYTES_MAX)].into() };
        let counters = match self.streams.len() < STREAMS_MAX || self.streams.contains_key(&key) {
            true => self.streams.entry(key).or_default(),
            false => self.overflow.entry((qos, retain)).or_default(),
        };
        self.messages += 1;
        counters.messages += 1;
        counters.payload_bytes += payload_bytes as u64;
        if let Some((connection, last_s)) = counters.last.replace((self.connections, self.seconds))
            && connection == self.connections
        {
            counters.intervals += 1;
            counters.interval_sum_s += self.seconds - last_s;
            counters.interval_square_sum += (self.seconds - last_s).powi(2);
        }
    }
}

impl fmt::Display for RecordedTraffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = if self.overflow.is_empty() { "" } else { "more than " };
        write!(
            f,
            "{} on {more}{}",
            counted(self.messages, "message"),
            counted(self.streams.len() as u64, "topic")
        )
    }
}
