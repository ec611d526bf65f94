//! An application message, independent of the packets that carry it.

pub(crate) mod annotation;
pub(crate) mod audience;
pub(crate) mod bridged_expiry;
pub(crate) mod copy_detector;
pub(crate) mod dead_letters;
pub(crate) mod marks;
mod next_hops;
pub(crate) mod origin_time;
pub(crate) mod recording;

pub use crate::extension::routing::node_of;

use crate::base::ids::NodeId;
use crate::base::time::{Duration, WallTime};
use crate::base::{interner, text};
use crate::codec::ReasonCode;
use crate::codec::packet::{PublishExtras, PublishProperties, QoS};
use crate::extension::routing::{Hop, NODE_ID_PREFIX};
use crate::topic::TopicName;
use crate::topic::characters::find_disallowed;
use annotation::ARRIVAL_PROPERTY;
use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;
use std::rc::Rc;

/// The prefix of the client identifiers of this site's bridges. Clients may not use it.
pub(crate) const BRIDGE_ID_PREFIX: &str = "$bridge/";

/// The user property with which sites (bridged clusters or nodes) identify themselves in CONNECT and CONNACK.
/// For loop detection, a bridged message carries one for each site that has forwarded it. Only bridges send
/// and receive it.
pub(crate) const SITE_PROPERTY: &str = "quorate-site";

/// The memory overhead of one user property, in addition to its name and value.
const USER_PROPERTY_BYTES: usize = 64;

/// A published message. It is stored once and shared by all sessions that receive it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// The topic name.
    pub topic: TopicName,
    /// The payload.
    pub payload: Bytes,
    /// The QoS it was published with.
    pub qos: QoS,
    /// Whether RETAIN was set.
    pub retain: bool,
    /// The properties that are forwarded unaltered, which excludes the topic alias, the expiry
    /// interval and subscription identifiers. \[MQTT-3.3.2-4, -15, -16, -17, -18, -20\]
    /// The broker may store its own data in these three fields.
    pub properties: PublishProperties,
    /// The client identifier of the publisher, so that a subscription with the No Local option can
    /// skip its own client's messages.
    #[serde(deserialize_with = "interner::deserialize")]
    pub publisher: ByteString,
    /// The time at which the message expires, if it has an expiry interval. \[MQTT-3.3.2-5\]
    pub expires_at: Option<WallTime>,
}

impl Message {
    /// Deserializes a message into an `Rc`. The `Deserialize` impl of `Rc` would use an
    /// intermediate allocation.
    ///
    /// # Errors
    /// If deserialization fails.
    pub(crate) fn read_shared<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Rc<Self>, D::Error> {
        Message::deserialize(deserializer).map(Rc::new)
    }

    /// Copies the message out of the read buffer. Its strings and small payloads are slices of that
    /// buffer, and a stored message must not keep the whole buffer alive.
    #[must_use]
    pub(crate) fn owned(mut self) -> Self {
        self.make_owned();
        self
    }

    /// Like [`Message::owned`], in place.
    pub(crate) fn make_owned(&mut self) {
        (self.topic, self.payload) = (self.topic.owned(), text::own_bytes(&self.payload));
        let PublishProperties { user, extras, .. } = &mut self.properties;
        if !user.is_empty() {
            *user = user.iter().map(|(name, value)| (text::own(name), text::own(value))).collect();
        }
        if let Some(extras) = extras {
            **extras = PublishExtras {
                response_topic: extras.response_topic.as_ref().map(text::own),
                correlation_data: extras.correlation_data.as_ref().map(text::own_bytes),
                content_type: extras.content_type.as_ref().map(text::own),
            };
        }
    }

    /// A copy without the user properties that a subscriber must not get, if the message has any: a forged
    /// [`ARRIVAL_PROPERTY`] if the node `annotates`, and [`SITE_PROPERTY`] unless the subscriber `is_bridge`.
    pub(crate) fn without_reserved(&self, annotates: bool, is_bridge: bool) -> Option<Message> {
        let is_reserved =
            |name: &str| (name == ARRIVAL_PROPERTY && annotates) || (name == SITE_PROPERTY && !is_bridge);
        self.properties.user.iter().find(|(name, _)| is_reserved(name))?;
        let mut copy = self.clone();
        copy.properties.user.retain(|(name, _)| !is_reserved(name));
        Some(copy)
    }

    /// Whether its expiry interval has passed.
    pub(crate) fn is_expired(&self, now: WallTime) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }

    /// Returns the remaining expiry interval in seconds, rounded up and at least 1. An expired
    /// message is sent only as a retransmission, which then carries this minimum. \[MQTT-3.3.2-6\]
    pub(crate) fn expiry_left_s(&self, now: WallTime) -> Option<u32> {
        let left = self.expires_at?.saturating_since(now).as_millis().div_ceil(1_000);
        Some(u32::try_from(left).unwrap_or(u32::MAX).max(1))
    }

    /// Returns the size in bytes that counts against limits: topic, payload and properties. Each
    /// user property adds a fixed overhead, because even a tiny one takes much more memory than its
    /// text.
    #[inline]
    pub fn size(&self) -> u64 {
        let is_plain = self.properties.user.is_empty() && self.properties.extras.is_none();
        let properties = if is_plain { 0 } else { self.property_bytes() };
        (self.topic.as_str().len() + self.payload.len() + properties) as u64
    }

    #[inline(never)]
    fn property_bytes(&self) -> usize {
        let properties = &self.properties;
        let user = properties.user.iter().map(|(name, value)| name.len() + value.len() + USER_PROPERTY_BYTES);
        let extras = properties.extras.as_ref().map_or(0, |extras| {
            let texts = [&extras.response_topic, &extras.content_type];
            let data = extras.correlation_data.as_ref().map_or(0, Bytes::len);
            texts.into_iter().flatten().map(|text| text.len()).sum::<usize>() + data
        });
        user.sum::<usize>() + extras
    }

    /// A message of the broker itself: it has no publisher, properties or expiry, and is not retained.
    pub(crate) fn new(topic: TopicName, payload: Bytes, qos: QoS) -> Self {
        let (properties, publisher) = Default::default();
        Message { topic, payload, qos, retain: false, properties, publisher, expires_at: None }
    }
}

/// A [disallowed](crate::topic::characters) character in a string that subscribers would receive.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DisallowedCharacter {
    InTopic(char),
    InProperty(char),
}

impl DisallowedCharacter {
    /// Searches the topic and the forwarded properties of a message.
    #[inline(never)]
    pub(crate) fn find(topic: &TopicName, properties: &PublishProperties) -> Option<Self> {
        let user = properties.user.iter().flat_map(|(name, value)| [name, value]);
        let extras =
            properties.extras.iter().flat_map(|extras| [&extras.response_topic, &extras.content_type]);
        let mut texts = user.chain(extras.flatten());
        let in_topic = find_disallowed(topic.as_str()).map(Self::InTopic);
        in_topic.or_else(|| texts.find_map(|text| find_disallowed(text)).map(Self::InProperty))
    }

    /// The reason code of the refusal, which is valid in CONNACK, PUBACK, PUBREC and DISCONNECT.
    pub(crate) fn reason(self) -> ReasonCode {
        match self {
            Self::InTopic(_) => ReasonCode::TopicNameInvalid,
            Self::InProperty(_) => ReasonCode::ImplementationSpecificError,
        }
    }
}

impl fmt::Display for DisallowedCharacter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (place, character) = match *self {
            Self::InTopic(character) => ("the topic", character),
            Self::InProperty(character) => ("a property", character),
        };
        write!(f, "{place} contains U+{:04X}, which many subscribers reject; remove it", u32::from(character))
    }
}

/// The values of [`SITE_PROPERTY`].
pub(crate) fn sites(properties: &[(ByteString, ByteString)]) -> impl Iterator<Item = &ByteString> {
    properties.iter().filter(|(name, _)| name == SITE_PROPERTY).map(|(_, site)| site)
}

/// Removes [`SITE_PROPERTY`].
pub(crate) fn remove_sites(properties: &mut Vec<(ByteString, ByteString)>) {
    properties.retain(|(name, _)| name != SITE_PROPERTY);
}

/// The time at which something with an expiry interval of `seconds`, received at `now`, expires.
pub(crate) fn expires_at(now: WallTime, seconds: Option<u32>) -> Option<WallTime> {
    seconds.map(|seconds| now + Duration::from_secs(u64::from(seconds)))
}

/// Returns the client identifier of a peer node's session on this node, in a federation whose nodes
/// forward to each other directly (a full mesh).
pub(crate) fn name_of_node(node: NodeId) -> ByteString {
    ByteString::from(format!("{NODE_ID_PREFIX}node {node}"))
}

/// Returns the client identifier of a peer node's session for multi-hop forwarding, where received
/// messages are forwarded on to other peers.
pub(crate) fn name_of_edge(node: NodeId) -> ByteString {
    ByteString::from(format!("{NODE_ID_PREFIX}edge {node}"))
}

/// Whether a client identifier denotes a peer node.
pub fn is_node(client_id: &str) -> bool {
    client_id.starts_with(NODE_ID_PREFIX)
}

/// Whether a session belongs to a peer node or to the archive. Lists and backups omit such sessions.
pub(crate) fn is_internal(client_id: &str) -> bool {
    is_node(client_id) || crate::base::ids::is_archive(client_id)
}

/// Whether `subscriber` is a peer node to which the routing strategy does not forward the stored retained
/// `message`.
pub(crate) fn withholds_retained(subscriber: &str, message: &Message) -> bool {
    is_node(subscriber)
        && !is_forwarded(message, &Hop { is_retained: true, ..hop(subscriber, message, true) })
}

/// Whether `message` takes `hop`, as its router has decided, or else as the routing strategy decides.
pub(crate) fn is_forwarded(message: &Message, hop: &Hop<'_>) -> bool {
    let routed = message.routing_header().and_then(|_| message.is_next_hop(hop.to()));
    routed.unwrap_or_else(|| hop.is_forwarded())
}

/// The routing strategy's view of sending `message` to the peer whose session is named `subscriber`.
pub(crate) fn hop<'a>(subscriber: &'a str, message: &'a Message, has_subscriber: bool) -> Hop<'a> {
    Hop {
        subscriber,
        publisher: &message.publisher,
        topic: message.topic.as_str(),
        is_retained: message.retain,
        has_subscriber,
    }
}
