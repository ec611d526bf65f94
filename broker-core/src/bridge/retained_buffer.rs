//! Keeps the retained QoS 0 messages of a disconnected bridge. No session queues them, but the remote broker
//! would otherwise retain outdated values.

use crate::base::time::WallTime;
use crate::codec::QoS;
use crate::codec::packet::Publish;
use crate::message::{Message, bridged_expiry, expires_at};
use crate::shard::FencingToken;
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::BTreeMap;

/// Maximum memory of one buffer. Further messages are lost, as QoS 0 allows.
const BYTES_MAX: u64 = 64 << 20;

/// The latest message of each topic.
#[derive(Debug, Default)]
pub(super) struct RetainedBuffer {
    messages: BTreeMap<ByteString, Message>,
    bytes: u64,
    /// The local connection on which the latest messages have arrived.
    fencing_token: Option<FencingToken>,
}

impl RetainedBuffer {
    /// Records the bridge's local connection. If another node may have run the bridge since the previous one,
    /// discards the messages, which could replace newer ones, and returns true.
    pub(super) fn on_attached(&mut self, fencing_token: FencingToken) -> bool {
        let previous = self.fencing_token.replace(fencing_token).unwrap_or(fencing_token);
        let is_stale =
            previous.session_id != fencing_token.session_id || previous.epoch.next() < fencing_token.epoch;
        if is_stale {
            (self.messages, self.bytes) = Default::default();
        }
        is_stale
    }

    pub(super) fn insert(&mut self, mut publish: Publish, now: WallTime) {
        // The remote broker still retains the value that the buffered message was to replace.
        if self.messages.get(&publish.topic).is_some_and(|it| bridged_expiry::is_marked(&it.properties)) {
            publish.properties.subscription_ids = vec![bridged_expiry::MARK];
        }
        self.remove(&publish.topic);
        let message = Message {
            topic: TopicName::of_parsed(publish.topic),
            payload: publish.payload,
            qos: QoS::AtMostOnce,
            retain: true,
            expires_at: expires_at(now, publish.properties.message_expiry_s),
            properties: publish.properties,
            publisher: ByteString::new(),
        };
        if self.bytes + memory(&message) <= BYTES_MAX {
            marker!(BridgeRetainedBuffered);
            let message = message.owned();
            self.bytes += memory(&message);
            self.messages.insert(message.topic.text().clone(), message);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn remove(&mut self, topic: &ByteString) {
        self.bytes -= self.messages.remove(topic).as_ref().map_or(0, memory);
    }

    /// Removes and returns a message that has not expired. If the remote broker `retains` messages, a
    /// deletion takes the place of an expired one that was to replace a value with a longer lifetime.
    pub(super) fn pop(&mut self, now: WallTime, retains: bool) -> Option<Publish> {
        loop {
            let (topic, mut message) = self.messages.pop_first()?;
            self.bytes -= memory(&message);
            if retains && message.is_expired(now) && bridged_expiry::is_marked(&message.properties) {
                message.payload = Bytes::new();
                message.expires_at = None;
            }
            if !message.is_expired(now) {
                message.properties.message_expiry_s = message.expiry_left_s(now);
                return Some(Publish {
                    retain: true,
                    properties: message.properties,
                    ..Publish::new(topic, message.payload)
                });
            }
        }
    }
}

fn memory(message: &Message) -> u64 {
    message.size() + size_of::<(ByteString, Message)>() as u64
}
