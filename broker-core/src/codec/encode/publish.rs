//! Encodes the headers of a PUBLISH, so that the payload can be sent without copying. \[MQTT-3.3\]

use crate::base::ids::PacketId;
use crate::codec::packet::{PacketType, Publish, PublishProperties, QoS, Version};
use crate::codec::property::PropertyId;
use crate::codec::read::VARINT_MAX;
use crate::codec::write::{ByteSink, CountingSink, PropertyList};
use bytes::BytesMut;
use std::num::NonZeroU16;

/// A PUBLISH without its payload. It combines a message shared by many subscribers with the fields
/// that are specific to one subscriber.
#[derive(Clone, Copy, Debug)]
pub struct PublishHead<'a> {
    /// The DUP flag: the packet may be a retransmission.
    pub dup: bool,
    /// The QoS of this delivery.
    pub qos: QoS,
    /// The RETAIN flag: set for a retained message, or under Retain As Published.
    pub retain: bool,
    /// The topic name; empty if the topic alias replaces it.
    pub topic: &'a str,
    /// The packet identifier; present if and only if the QoS is 1 or 2.
    pub id: Option<PacketId>,
    /// The message's properties. Their expiry, topic alias and subscription identifiers are ignored
    /// in favor of the separate fields of this struct.
    pub properties: &'a PublishProperties,
    /// The remaining message expiry interval, in seconds. \[MQTT-3.3.2-6\]
    pub message_expiry_s: Option<u32>,
    /// The topic alias on this connection.
    pub topic_alias: Option<NonZeroU16>,
    /// The identifiers of the receiver's matching subscriptions. \[MQTT-3.3.4-3\]
    pub subscription_ids: &'a [u32],
    /// The length of the payload that will follow.
    pub payload_bytes: usize,
}

impl<'a> PublishHead<'a> {
    /// The head of `publish`, with all fields unchanged.
    pub fn of(publish: &'a Publish) -> Self {
        PublishHead {
            dup: publish.dup,
            qos: publish.qos,
            retain: publish.retain,
            topic: &publish.topic,
            id: publish.id,
            properties: &publish.properties,
            message_expiry_s: publish.properties.message_expiry_s,
            topic_alias: publish.properties.topic_alias,
            subscription_ids: &publish.properties.subscription_ids,
            payload_bytes: publish.payload.len(),
        }
    }

    /// The size of the packet, payload included.
    ///
    /// # Panics
    /// In the same cases as [`super::encode`].
    pub fn packet_bytes(&self, version: Version) -> usize {
        super::packet_bytes(self.body_bytes(version))
    }

    /// Whether the packet, including its payload, fits both `bytes_max` and the protocol's maximum
    /// size. A message that arrived with a topic alias can exceed that maximum once the topic name
    /// is included.
    pub(crate) fn fits(&self, version: Version, bytes_max: u32) -> bool {
        let body_bytes = self.body_bytes(version);
        body_bytes <= VARINT_MAX as usize && super::packet_bytes(body_bytes) <= bytes_max as usize
    }

    /// Appends the fixed and variable headers to `out`. The caller sends the payload after them.
    ///
    /// # Panics
    /// In the same cases as [`super::encode`].
    pub fn encode(&self, version: Version, out: &mut BytesMut) {
        out.u8(self.first_byte(version));
        out.varint(self.body_bytes(version));
        self.variable_header(version, out);
    }

    /// The first byte of the fixed header: packet type and flags. Asserts that the PUBLISH is
    /// valid.
    pub(super) fn first_byte(&self, version: Version) -> u8 {
        assert_eq!(
            self.id.is_some(),
            self.qos > QoS::AtMostOnce,
            "a PUBLISH has a packet identifier if and only if its QoS is 1 or 2"
        );
        assert!(!self.dup || self.qos > QoS::AtMostOnce, "DUP must not be set with QoS 0");
        assert!(
            !self.topic.is_empty() || (version == Version::V5 && self.topic_alias.is_some()),
            "a PUBLISH needs a topic name or a topic alias"
        );
        let flags = u8::from(self.dup) << 3 | (self.qos as u8) << 1 | u8::from(self.retain);
        PacketType::Publish.number() << 4 | flags
    }

    /// Writes the variable header: topic name, packet identifier and properties.
    pub(super) fn variable_header<S: ByteSink>(&self, version: Version, sink: &mut S) {
        sink.bytes(self.topic.as_bytes());
        if let Some(id) = self.id {
            sink.u16(id.get());
        }
        if version == Version::V5 {
            sink.properties(self);
        }
    }

    fn body_bytes(&self, version: Version) -> usize {
        let mut count = CountingSink(self.payload_bytes);
        self.variable_header(version, &mut count);
        count.0
    }
}

impl PropertyList for PublishHead<'_> {
    fn write<S: ByteSink>(&self, sink: &mut S) {
        let properties = self.properties;
        sink.property_u8(PropertyId::PayloadFormat, properties.payload_format.map(|format| format as u8));
        sink.property_u32(PropertyId::MessageExpiry, self.message_expiry_s);
        sink.property_u16(PropertyId::TopicAlias, self.topic_alias);
        if let Some(extras) = &properties.extras {
            sink.property_bytes(PropertyId::ResponseTopic, extras.response_topic.as_ref());
            sink.property_bytes(PropertyId::CorrelationData, extras.correlation_data.as_ref());
            sink.property_bytes(PropertyId::ContentType, extras.content_type.as_ref());
        }
        for &id in self.subscription_ids {
            sink.property_varint(PropertyId::SubscriptionId, id);
        }
        sink.property_user(&properties.user);
    }
}
