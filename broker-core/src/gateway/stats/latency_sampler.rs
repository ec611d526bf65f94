//! Samples the delivery latency by tracking one message at a time from its publisher to a
//! subscriber on the same node. This avoids storing a timestamp in every message.

use crate::base::time::{Duration, Instant};
use crate::message::Message;
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;

/// The minimum interval between the starts of two samples.
const EVERY: Duration = Duration::from_millis(10);
/// A sample is abandoned if its message is not delivered within this time.
const PATIENCE: Duration = Duration::from_secs(10);

/// The latency sampler, which tracks at most one message.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    followed: Option<Followed>,
    next_at: Instant,
}

#[derive(Debug)]
struct Followed {
    publisher: ByteString,
    topic: TopicName,
    payload: Bytes,
    since: Instant,
}

impl Sample {
    /// Starts tracking a newly published message, if a sample is due.
    pub(crate) fn received(&mut self, message: &Message, now: Instant) {
        let is_lost = |followed: &Followed| now.saturating_since(followed.since) >= PATIENCE;
        if now < self.next_at || self.followed.as_ref().is_some_and(|followed| !is_lost(followed)) {
            return;
        }
        self.next_at = now + EVERY;
        self.followed = Some(Followed {
            publisher: message.publisher.clone(),
            topic: message.topic.clone(),
            payload: message.payload.clone(),
            since: now,
        });
    }

    /// Records that `message` is sent to a subscriber that connected at time `there`. Returns the
    /// latency if this is the tracked message and the subscriber was already connected when it was
    /// published.
    pub(crate) fn sent(&mut self, message: &Message, there: Instant, now: Instant) -> Option<Duration> {
        let is_it = |followed: &mut Followed| {
            there <= followed.since
                && followed.payload.len() == message.payload.len()
                && followed.publisher == message.publisher
                && followed.topic == message.topic
                && followed.payload == message.payload
        };
        self.followed.take_if(is_it).map(|followed| now.saturating_since(followed.since))
    }
}
