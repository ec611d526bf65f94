//! Recording subscriptions, with which a logger keeps a complete data set. See `docs/internals/recording.md`.
//!
//! A client asks for one with a reserved Subscription Identifier. So the request follows the subscription through
//! logs, snapshots, migrations and backups, and an older version takes it for an ordinary subscription.

use super::Message;
use crate::base::time::WallTime;
use crate::codec::QoS;
use crate::topic::TopicName;
use serde::{Deserialize, Serialize};

/// The Subscription Identifier of a recording subscription. Sessions store it, so it must not change.
pub const RECORDING_ID: u32 = 262_144_001;

/// The topic on which a recording session is told of a [`RecordingGap`]. No other session gets such a
/// message.
pub const GAP_TOPIC: &str = "$SYS/recording/gap";

/// The topic of the marker that a barrier appends to the queue of an archive's session.
pub(crate) const BARRIER_TOPIC: &str = "$SYS/recording/barrier";

/// The message on [`BARRIER_TOPIC`], whose payload is `token` in little-endian order.
pub(crate) fn barrier_marker(token: u64) -> Message {
    let payload = token.to_le_bytes().to_vec().into();
    Message::new(TopicName::of_parsed(BARRIER_TOPIC.into()), payload, QoS::AtLeastOnce)
}

/// The messages that a full queue has dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordingGap {
    pub(crate) dropped: u64,
    /// The earliest and the latest arrival time, if the times of all messages are known.
    pub(crate) arrivals: Option<(WallTime, WallTime)>,
}

impl RecordingGap {
    /// The gap of one message. A message on disk has no known `arrived_at`.
    pub(crate) fn of(arrived_at: Option<WallTime>) -> Self {
        RecordingGap { dropped: 1, arrivals: arrived_at.map(|at| (at, at)) }
    }

    pub(crate) fn merge(self, other: RecordingGap) -> RecordingGap {
        let arrivals = self.arrivals.zip(other.arrivals).map(|(a, b)| (a.0.min(b.0), a.1.max(b.1)));
        RecordingGap { dropped: self.dropped + other.dropped, arrivals }
    }

    /// The message on [`GAP_TOPIC`], whose payload is a JSON object.
    pub(crate) fn to_notice(self) -> Message {
        let times = self.arrivals.map_or_else(String::new, |(from, to)| {
            format!(r#","from_ms":{},"to_ms":{}"#, from.as_millis(), to.as_millis())
        });
        let payload = format!(r#"{{"dropped":{}{times}}}"#, self.dropped);
        Message::new(TopicName::of_parsed(GAP_TOPIC.into()), payload.into(), QoS::AtLeastOnce)
    }
}

/// Whether a delivery with these Subscription Identifiers is for a recording subscription.
pub(crate) fn is_recorded(subscription_ids: &[u32]) -> bool {
    subscription_ids.contains(&RECORDING_ID)
}
