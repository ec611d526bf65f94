//! The facts that the publisher's gateway records with a message: its arrival time, and whether QoS 0
//! deliveries are queued.
//!
//! [`Message`] and its encoding are released, so the annotation occupies two properties that belong to a
//! single packet and are otherwise unset in a message. It thus takes no memory, and follows the message
//! through logs, segments, snapshots, links and backups. A client cannot forge it, because the gateway
//! overwrites both properties, and never sees it, because each delivery has its own.
//!
//! | property | content |
//! |---|---|
//! | Message Expiry Interval | bit 0: `queues_qos0`; bits 1 to 31: the low bits of the time in milliseconds |
//! | Topic Alias | 1 + the remaining bits of the time; absent if the time is unknown |

use super::Message;
use crate::base::time::WallTime;
use crate::codec::QoS;
use std::num::NonZeroU16;

/// The user property that carries the arrival time to a subscriber, in milliseconds since 1970.
pub const ARRIVAL_PROPERTY: &str = "quorate-arrived-ms";

const LOW_BITS: u32 = 31;

/// The annotation of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ArrivalStamp {
    /// The Unix time of arrival. A will message has none until it is published.
    pub(crate) arrived_at: Option<WallTime>,
    /// Whether durable sessions get the message through their queues even with QoS 0.
    pub(crate) queues_qos0: bool,
}

impl Message {
    /// The Unix time at which the message reached the broker, if that was recorded.
    pub fn arrived_at(&self) -> Option<WallTime> {
        let (high, low) = (self.properties.topic_alias?.get() - 1, self.properties.message_expiry_s? >> 1);
        Some(WallTime::from_millis(u64::from(high) << LOW_BITS | u64::from(low)))
    }

    /// See [`ArrivalStamp::queues_qos0`].
    pub(crate) fn queues_qos0(&self) -> bool {
        self.properties.message_expiry_s.is_some_and(|bits| bits & 1 == 1)
    }

    /// Whether the message can wait in the queue of a durable session.
    pub(crate) fn is_queueable(&self) -> bool {
        self.qos > QoS::AtMostOnce || self.queues_qos0()
    }

    pub(crate) fn is_annotated(&self) -> bool {
        self.properties.message_expiry_s.is_some()
    }

    /// Replaces the annotation. A time beyond the year 6400 does not fit, and becomes unknown.
    pub(crate) fn annotate(&mut self, ArrivalStamp { arrived_at, queues_qos0 }: ArrivalStamp) {
        let millis = arrived_at.map(WallTime::as_millis);
        self.properties.message_expiry_s = Some((millis.unwrap_or(0) as u32) << 1 | u32::from(queues_qos0));
        self.properties.topic_alias =
            millis.and_then(|millis| NonZeroU16::new(u16::try_from((millis >> LOW_BITS) + 1).ok()?));
    }
}

#[cfg(test)]
mod tests {
    use super::{ArrivalStamp, Message, QoS, WallTime};
    use crate::base::format;
    use crate::topic::TopicName;

    fn annotated(millis: Option<u64>, queues_qos0: bool) -> Message {
        let mut message = Message::new(TopicName::of_parsed("t".into()), "p".into(), QoS::AtMostOnce);
        message.annotate(ArrivalStamp { arrived_at: millis.map(WallTime::from_millis), queues_qos0 });
        message
    }

    #[test]
    fn time_and_flag_are_independent() {
        for millis in [None, Some(0), Some((1 << 31) - 1), Some(1 << 31), Some(100_000_000_000_001)] {
            for queues_qos0 in [false, true] {
                let message = annotated(millis, queues_qos0);
                assert_eq!(message.arrived_at().map(WallTime::as_millis), millis);
                assert_eq!(message.queues_qos0(), queues_qos0);
            }
        }
        assert_eq!(annotated(Some(u64::MAX), false).arrived_at(), None);
    }

    #[test]
    fn encoding_is_stable() {
        let bytes = format::encode(0, &annotated(Some(4 << 31 | 3), true).properties);
        assert_eq!(bytes[1..], [0, 1, 7, 1, 5, 0, 0, 0]);
    }
}
