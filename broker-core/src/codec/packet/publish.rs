//! The PUBLISH packet and its properties.

use super::{QoS, UserProperties};
use crate::base::ids::PacketId;
use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

/// A PUBLISH packet, which carries an application message. \[MQTT-3.3\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publish {
    /// The DUP flag: the packet may be a retransmission. Only with QoS 1 and 2. \[MQTT-3.3.1-2\]
    pub dup: bool,
    /// The QoS between this packet's sender and receiver.
    pub qos: QoS,
    /// The RETAIN flag. From a client: retain the message. From the server: the message was
    /// retained.
    pub retain: bool,
    /// A valid topic name, or empty in 5.0 if a topic alias replaces it. After decoding, it is a
    /// slice of the read buffer.
    pub topic: ByteString,
    /// The packet identifier; present if and only if the QoS is 1 or 2. \[MQTT-2.2.1-2\]
    pub id: Option<PacketId>,
    /// Properties (MQTT 5.0 only).
    pub properties: PublishProperties,
    /// The payload. After decoding, it is a slice of the read buffer.
    pub payload: Bytes,
}

impl Publish {
    /// A QoS 0 message without properties. For QoS 1 and 2 set `qos` and `id`.
    pub fn new(topic: impl Into<ByteString>, payload: impl Into<Bytes>) -> Self {
        Publish {
            dup: false,
            qos: QoS::AtMostOnce,
            retain: false,
            topic: topic.into(),
            id: None,
            properties: PublishProperties::default(),
            payload: payload.into(),
        }
    }
}

/// The properties of PUBLISH. \[MQTT-3.3.2.3\]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishProperties {
    /// Whether the payload is UTF-8 text.
    pub payload_format: Option<PayloadFormat>,
    /// Message Expiry Interval in seconds.
    pub message_expiry_s: Option<u32>,
    /// The topic alias on this connection.
    pub topic_alias: Option<NonZeroU16>,
    /// User properties, forwarded in their original order. \[MQTT-3.3.2-17, 3.3.2-18\]
    pub user: UserProperties,
    /// The identifiers of the matching subscriptions: 1 to 268,435,455. Only from server to client.
    pub subscription_ids: Vec<u32>,
    /// Rarely used properties, boxed to keep the struct small. `None` if none of them is set.
    pub extras: Option<Box<PublishExtras>>,
}

impl PublishProperties {
    /// The topic for a response.
    pub fn response_topic(&self) -> Option<&ByteString> {
        self.extras.as_ref()?.response_topic.as_ref()
    }

    /// Correlation data, which links a response to its request.
    pub fn correlation_data(&self) -> Option<&Bytes> {
        self.extras.as_ref()?.correlation_data.as_ref()
    }

    /// The content type of the payload.
    pub fn content_type(&self) -> Option<&ByteString> {
        self.extras.as_ref()?.content_type.as_ref()
    }
}

/// The rarely used properties of PUBLISH.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishExtras {
    /// The topic for a response; a valid topic name. \[MQTT-3.3.2-14\]
    pub response_topic: Option<ByteString>,
    /// Correlation data, which links a response to its request.
    pub correlation_data: Option<Bytes>,
    /// The content type of the payload.
    pub content_type: Option<ByteString>,
}

impl PublishExtras {
    /// Converts to a value for [`PublishProperties::extras`]: `None` if no property is set.
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != PublishExtras::default()).then(|| Box::new(self))
    }
}

/// The Payload Format Indicator. \[MQTT-3.3.2.3.2\]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum PayloadFormat {
    /// Unspecified bytes.
    Bytes = 0,
    /// UTF-8 text.
    Utf8 = 1,
}
