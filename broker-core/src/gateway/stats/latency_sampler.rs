//! Samples the delivery latency by tracking one message at a time from its publisher to a
//! subscriber on the same node. This avoids storing a timestamp in every message.

use crate::base::time::{Duration, Instant};
use crate::message::Message;
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;

/// The minimum interval between the starts of two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// A sample is abandoned if its message is not delivered within this time.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The latency sampler, which tracks at most one message.
#[derive(Debug, Default)]
pub(crate) struct LatencySampler {
    tracked: Option<TrackedMessage>,
    next_at: Instant,
}

#[derive(Debug)]
struct TrackedMessage {
    publisher: ByteString,
    topic: TopicName,
    payload: Bytes,
    since: Instant,
}

impl LatencySampler {
    /// Starts tracking a newly published message, if a sample is due.
    pub(crate) fn received(&mut self, message: &Message, now: Instant) {
        let is_abandoned = |tracked: &TrackedMessage| now.saturating_since(tracked.since) >= SAMPLE_TIMEOUT;
        if now < self.next_at || self.tracked.as_ref().is_some_and(|tracked| !is_abandoned(tracked)) {
            return;
        }
        self.next_at = now + SAMPLE_INTERVAL;
        self.tracked = Some(TrackedMessage {
            publisher: message.publisher.clone(),
            topic: message.topic.clone(),
            payload: message.payload.clone(),
            since: now,
        });
    }

    /// Records that `message` is sent to a subscriber that connected at time `connected_at`. Returns the
    /// latency if this is the tracked message and the subscriber was already connected when it was
    /// published.
    pub(crate) fn sent(
        &mut self,
        message: &Message,
        connected_at: Instant,
        now: Instant,
    ) -> Option<Duration> {
        let is_tracked = |tracked: &mut TrackedMessage| {
            connected_at <= tracked.since
                && tracked.payload.len() == message.payload.len()
                && tracked.publisher == message.publisher
                && tracked.topic == message.topic
                && tracked.payload == message.payload
        };
        self.tracked.take_if(is_tracked).map(|tracked| now.saturating_since(tracked.since))
    }
}
