//! Control packets as a client sees them. Both protocol versions use the same types.
//!
//! Reason codes and properties that 3.1.1 does not have are at their neutral value: reason 0,
//! `None`, or an empty list.

use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The MQTT protocol version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Version {
    /// MQTT 3.1.1 (protocol level 4).
    V311,
    /// MQTT 5.0 (protocol level 5).
    #[default]
    V5,
}

/// Quality of service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QoS {
    /// At most once.
    #[default]
    AtMostOnce,
    /// At least once.
    AtLeastOnce,
    /// Exactly once.
    ExactlyOnce,
}

/// A control packet that a client sent or processed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Packet {
    /// CONNECT.
    Connect(Connect),
    /// CONNACK.
    ConnAck(ConnAck),
    /// PUBLISH.
    Publish(Publish),
    /// PUBACK.
    PubAck(Ack),
    /// PUBREC.
    PubRec(Ack),
    /// PUBREL.
    PubRel(Ack),
    /// PUBCOMP.
    PubComp(Ack),
    /// SUBSCRIBE.
    Subscribe(Subscribe),
    /// SUBACK.
    SubAck(AckReasons),
    /// UNSUBSCRIBE.
    Unsubscribe(Unsubscribe),
    /// UNSUBACK; 3.1.1 has no reasons, so the list is empty there.
    UnsubAck(AckReasons),
    /// PINGREQ.
    PingReq,
    /// PINGRESP.
    PingResp,
    /// DISCONNECT.
    Disconnect(Disconnect),
    /// AUTH.
    Auth {
        /// The reason code.
        reason: u8,
    },
    /// Bytes that are not a packet, sent by a client that misbehaves on purpose.
    Garbage {
        /// The number of bytes.
        bytes: u32,
    },
}

/// CONNECT.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connect {
    /// The protocol's version.
    pub version: Version,
    /// The client identifier as sent; empty if the broker is to assign one.
    pub client_id: ByteString,
    /// Clean Start (3.1.1: Clean Session).
    pub clean_start: bool,
    /// Session Expiry Interval in seconds. 0xFFFFFFFF means that the session never expires. In
    /// 3.1.1, the value is 0 with Clean Session, and 0xFFFFFFFF without.
    pub session_expiry_s: u32,
    /// Keep Alive in seconds; 0 is off.
    pub keep_alive_s: u16,
    /// Receive Maximum; absent in the packet means 65,535.
    pub receive_max: u16,
    /// Maximum Packet Size in bytes.
    pub packet_bytes_max: Option<u32>,
    /// Topic Alias Maximum.
    pub topic_alias_max: u16,
    /// The will.
    pub will: Option<Will>,
}

/// The will in CONNECT.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Will {
    /// Will Topic.
    pub topic: ByteString,
    /// The Will Payload. Like every payload, it starts with a [`MessageId`] that is unique in the run.
    pub payload: Bytes,
    /// Will QoS.
    pub qos: QoS,
    /// Will Retain.
    pub retain: bool,
    /// Will Delay Interval in seconds.
    pub delay_s: u32,
    /// Message Expiry Interval in seconds.
    pub expiry_s: Option<u32>,
}

/// CONNACK.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnAck {
    /// Session Present.
    pub session_present: bool,
    /// The reason code in the numbering of MQTT 5.0 (3.1.1's return codes are translated).
    pub reason: u8,
    /// Receive Maximum; 65,535 if absent.
    pub receive_max: u16,
    /// Maximum Packet Size in bytes.
    pub packet_bytes_max: Option<u32>,
    /// Topic Alias Maximum; 0 if absent.
    pub topic_alias_max: u16,
    /// Session Expiry Interval, if the broker does not use the client's.
    pub session_expiry_s: Option<u32>,
    /// Server Keep Alive, if the broker does not use the client's.
    pub keep_alive_s: Option<u16>,
    /// Assigned Client Identifier.
    pub assigned_client_id: Option<ByteString>,
}

impl ConnAck {
    /// A CONNACK without properties, like every CONNACK of MQTT 3.1.1.
    pub const fn bare(reason: u8) -> Self {
        ConnAck {
            session_present: false,
            reason,
            receive_max: u16::MAX,
            packet_bytes_max: None,
            topic_alias_max: 0,
            session_expiry_s: None,
            keep_alive_s: None,
            assigned_client_id: None,
        }
    }
}

/// PUBLISH.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publish {
    /// DUP.
    pub dup: bool,
    /// Quality of service.
    pub qos: QoS,
    /// RETAIN.
    pub retain: bool,
    /// The topic. If the packet used an alias, it is already resolved. The topic is empty only if
    /// the receiver does not know the alias.
    pub topic: ByteString,
    /// The packet identifier; 0 with QoS 0.
    pub id: u16,
    /// The payload: unique (see [`MessageId`]), or empty to clear a retained message.
    pub payload: Bytes,
    /// Message Expiry Interval in seconds.
    pub expiry_s: Option<u32>,
    /// Topic Alias as on the wire.
    pub alias: Option<u16>,
    /// Whether the packet contained the topic. If not, it contained only the alias.
    pub topic_on_wire: bool,
    /// Subscription Identifiers, as received.
    pub subscription_ids: Vec<u32>,
    /// Response Topic.
    pub response_topic: Option<ByteString>,
    /// Correlation Data.
    pub correlation: Option<Bytes>,
    /// Content Type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<ByteString>,
    /// Payload Format Indicator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_is_utf8: Option<bool>,
    /// User Properties, in order.
    pub user_properties: Vec<(ByteString, ByteString)>,
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// The packet identifier.
    pub id: u16,
    /// The reason code; 0 in 3.1.1.
    pub reason: u8,
}

impl Ack {
    /// Success for `id`.
    pub const fn ok(id: u16) -> Self {
        Ack { id, reason: 0 }
    }

    /// Whether the reason is an error, which ends the exchange. \[MQTT-4.4.0-2\]
    pub const fn is_error(self) -> bool {
        self.reason >= 0x80
    }
}

/// SUBSCRIBE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscribe {
    /// The packet identifier.
    pub id: u16,
    /// The filters, in order.
    pub filters: Vec<Subscription>,
    /// Subscription Identifier.
    pub subscription_id: Option<u32>,
}

/// One filter of a SUBSCRIBE with its options.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subscription {
    /// The topic filter, including any `$share/NAME/` prefix.
    pub filter: ByteString,
    /// The maximum QoS requested.
    pub qos: QoS,
    /// No Local.
    pub no_local: bool,
    /// Retain As Published.
    pub retain_as_published: bool,
    /// Retain Handling: 0, 1 or 2.
    pub retain_handling: u8,
}

impl Subscription {
    /// A subscription to `filter` at `qos`, with none of the options that MQTT 5.0 added.
    pub fn plain(filter: impl Into<ByteString>, qos: QoS) -> Self {
        Subscription {
            filter: filter.into(),
            qos,
            no_local: false,
            retain_as_published: false,
            retain_handling: 0,
        }
    }
}

/// The reason codes of a SUBACK or UNSUBACK.
#[doc(alias("SubAck", "UnsubAck"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AckReasons {
    /// The packet identifier.
    pub id: u16,
    /// One reason code for each filter, in the order of the request.
    pub reasons: Vec<u8>,
}

/// UNSUBSCRIBE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsubscribe {
    /// The packet identifier.
    pub id: u16,
    /// The filters, in order.
    pub filters: Vec<ByteString>,
}

/// DISCONNECT.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disconnect {
    /// The reason code; 0 in 3.1.1.
    pub reason: u8,
    /// Session Expiry Interval in seconds, if the client changes it.
    pub session_expiry_s: Option<u32>,
}

/// The unique identifier of a message in a run. It is the prefix of the payload, so that a checker
/// can track the message.
///
/// On the wire, the tag is `p`, the publisher's number, `.` and the message's number. A longer
/// payload continues with `|` and padding. Numbers are never reused within a run. Retransmissions
/// carry the same payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MessageId {
    /// The client of the scenario that published the message.
    pub publisher: super::ClientIndex,
    /// The publisher's sequence number for the message. Numbers start at 0 and increase in the
    /// order of first transmission. Wills are part of the same sequence.
    pub number: u32,
}

impl MessageId {
    /// The payload with this tag, padded to at least `bytes` bytes.
    pub fn payload(self, bytes: usize) -> Bytes {
        let mut text = self.to_string();
        if text.len() < bytes {
            text.push('|');
        }
        let mut payload = text.into_bytes();
        payload.resize(payload.len().max(bytes), b'x');
        Bytes::from(payload)
    }

    /// Parses the tag of `payload`; `None` for an empty or untagged payload.
    pub fn parse(payload: &[u8]) -> Option<MessageId> {
        let (publisher, rest) = leading_number(payload.strip_prefix(b"p")?)?;
        let (number, rest) = leading_number(rest.strip_prefix(b".")?)?;
        let publisher = super::ClientIndex(publisher);
        matches!(rest, [] | [b'|', ..]).then_some(MessageId { publisher, number })
    }
}

/// Splits `bytes` into its leading decimal number and the remainder.
fn leading_number(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (mut number, mut rest) = (0_u32, bytes);
    while let [digit @ b'0'..=b'9', tail @ ..] = rest {
        (number, rest) = (number.checked_mul(10)?.checked_add((digit - b'0').into())?, tail);
    }
    (rest.len() < bytes.len()).then_some((number, rest))
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{}.{}", self.publisher.0, self.number)
    }
}

impl Publish {
    /// The unique message identifier at the start of the payload; `None` for an empty payload.
    pub fn tag(&self) -> Option<MessageId> {
        MessageId::parse(&self.payload)
    }

    /// Whether the message is a node's `$SYS` statistics report. No client publishes such reports,
    /// and nodes publish them indefinitely.
    pub fn is_report(&self) -> bool {
        self.topic.starts_with("$SYS/")
    }
}

#[cfg(test)]
mod tests {
    use super::{super::ClientIndex, MessageId};

    #[test]
    fn a_tag_round_trips_with_any_padding() {
        let tag = MessageId { publisher: ClientIndex(3), number: 41 };
        for bytes in [0, 5, 6, 7, 300] {
            let payload = tag.payload(bytes);
            assert!(payload.len() >= bytes);
            assert_eq!(MessageId::parse(&payload), Some(tag));
        }
        assert_eq!(MessageId::parse(b""), None);
        for foreign in ["p1", "p1.", "p.1", "p1.2x", "p1.2.3", "q1.2", "p1.4294967296"] {
            assert_eq!(MessageId::parse(foreign.as_bytes()), None, "{foreign}");
        }
    }
}
