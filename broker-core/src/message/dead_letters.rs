//! The stored form of the outgoing messages that a bridge could not forward.
//!
//! Each is wrapped in a retained message on `$dead-letter/BRIDGE/ID`, so it is replicated and backed up like
//! any other. To resend it, an administrator publishes the wrapper on `$dead-letter/BRIDGE`, to which only
//! the bridge's session subscribes. Clients can neither publish nor subscribe below `$dead-letter`.
//!
//! The messages that an administrator has skipped in a client's queue are stored in the same way, with the
//! name from [`store_of_session`] in place of `BRIDGE`.

use super::annotation::ArrivalStamp;
use super::{Message, expires_at, origin_time};
use crate::base::format;
use crate::base::time::WallTime;
use crate::codec::QoS;
use crate::codec::packet::Publish;
use crate::topic::characters::encode_level;
use crate::topic::name::DEAD_LETTER_LEVEL;
use crate::topic::{TopicFilter, TopicName};
use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;

/// Begins the name of a session's dead letters. No bridge has such a name.
pub(crate) const SESSION_PREFIX: &str = "$session:";
/// A longer client identifier is shortened in the name of its dead letters.
const SESSION_NAME_BYTES_MAX: usize = 900;

/// The payload of the retained message that wraps a dead letter. The original QoS, properties and expiry are
/// those of the wrapping message.
#[derive(Debug, Serialize, Deserialize)]
struct DeadLetterPayload {
    topic: ByteString,
    retain: bool,
    reason: String,
    payload: Bytes,
}

/// A message that a bridge has dead-lettered.
#[derive(Clone, Debug, PartialEq)]
pub struct DeadLetter {
    /// Identifies the message within its bridge: the time of dead-lettering it, in microseconds since 1970.
    pub id: u64,
    /// Why the message was not forwarded. It may quote the remote broker.
    pub reason: String,
    /// The message, with its local topic.
    pub message: Message,
}

impl DeadLetter {
    /// Unwraps a retained message that matches [`filter`].
    pub(crate) fn of(wrapper: &Message) -> Option<Self> {
        let id = wrapper.topic.levels().nth(2)?.parse().ok()?;
        let DeadLetterPayload { topic, retain, reason, payload } =
            DeadLetterPayload::decode(&wrapper.payload)?;
        let topic = TopicName::parse(topic).ok()?;
        Some(DeadLetter { id, reason, message: Message { topic, retain, payload, ..wrapper.clone() } })
    }

    pub(crate) fn new(id: u64, publish: Publish, reason: String, now: WallTime) -> Self {
        let Publish { topic, payload, qos, retain, mut properties, .. } = publish;
        let expires_at = expires_at(now, properties.message_expiry_s.take());
        properties.subscription_ids.clear();
        let arrived_at = origin_time::take_local(&mut properties.user);
        let (topic, publisher) = (TopicName::of_parsed(topic), ByteString::new());
        let mut message = Message { topic, payload, qos, retain, properties, publisher, expires_at };
        if arrived_at.is_some() {
            message.annotate(ArrivalStamp { arrived_at, queues_qos0: false });
        }
        DeadLetter { id, reason, message }
    }

    /// The retained message that stores this dead letter.
    pub(crate) fn to_stored(&self, bridge: &str) -> Message {
        self.wrap(stored_topic(bridge, self.id), true)
    }

    /// The message that appends this dead letter to the queue of `bridge`, and of no other subscriber.
    pub(crate) fn to_resent(&self, bridge: &str) -> Message {
        self.wrap(resend_topic(bridge), false)
    }

    fn wrap(&self, topic: TopicName, retain: bool) -> Message {
        let contents = DeadLetterPayload {
            topic: self.message.topic.text().clone(),
            retain: self.message.retain,
            reason: self.reason.clone(),
            payload: self.message.payload.clone(),
        };
        Message { topic, retain, payload: contents.encode(), ..self.message.clone() }.owned()
    }
}

impl DeadLetterPayload {
    fn encode(&self) -> Bytes {
        format::encode_marked(VERSION, self)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, value) = format::split_marked(bytes).ok()?;
        format::exactly(value).filter(|_| version == VERSION)
    }
}

/// The name under which the dead letters of the session of `client_id` are stored.
pub fn store_of_session(client_id: &str) -> String {
    let name = encode_level(client_id);
    if name.len() <= SESSION_NAME_BYTES_MAX {
        return format!("{SESSION_PREFIX}{name}");
    }
    let start = &name[..name.floor_char_boundary(SESSION_NAME_BYTES_MAX)];
    format!("{SESSION_PREFIX}{start}%%{:08x}", crc32c::crc32c(name.as_bytes()))
}

/// If `publish` wraps a resent dead letter, replaces it by the original message. Otherwise returns false.
pub(crate) fn unwrap_resent(publish: &mut Publish) -> bool {
    if publish.topic.strip_prefix(DEAD_LETTER_LEVEL).is_some_and(|rest| rest.starts_with('/'))
        && let Some(contents) = DeadLetterPayload::decode(&publish.payload)
    {
        (publish.topic, publish.retain, publish.payload) =
            (contents.topic, contents.retain, contents.payload);
        return true;
    }
    false
}

/// The empty retained message that deletes a stored dead letter.
pub(crate) fn deletion(bridge: &str, id: u64) -> Message {
    Message { retain: true, ..Message::new(stored_topic(bridge, id), Bytes::new(), QoS::AtMostOnce) }
}

/// Matches the stored messages of `bridge`, or of all bridges for `"+"`. `None` if the name is invalid.
pub(crate) fn filter(bridge: &str) -> Option<TopicFilter> {
    TopicFilter::parse(&format!("{DEAD_LETTER_LEVEL}/{bridge}/+").into()).ok()
}

pub(crate) fn resend_topic(bridge: &str) -> TopicName {
    TopicName::of_parsed(format!("{DEAD_LETTER_LEVEL}/{bridge}").into())
}

fn stored_topic(bridge: &str, id: u64) -> TopicName {
    TopicName::of_parsed(format!("{DEAD_LETTER_LEVEL}/{bridge}/{id}").into())
}

#[cfg(test)]
mod tests {
    use super::DeadLetterPayload;

    #[test]
    fn encoding_is_stable() {
        let contents =
            DeadLetterPayload { topic: "a".into(), retain: true, reason: "r".into(), payload: "p".into() };
        let bytes = contents.encode();
        assert!(bytes.ends_with(b"\x01\x01a\x01\x01r\x01p"), "{bytes:?}");
        assert_eq!(DeadLetterPayload::decode(&bytes).map(|decoded| decoded.encode()), Some(bytes));
    }
}
