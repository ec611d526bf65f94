//! Types for the control packets of MQTT 3.1.1 and 5.0.
//!
//! Both versions share one set of types. Properties exist only in 5.0: they are empty when decoding
//! 3.1.1, and omitted when encoding it.

mod connect;
mod publish;
mod reply;
mod subscribe;

pub use connect::{ConnAck, ConnAckProperties, Connect, ConnectProperties, Will, WillProperties};
pub use publish::{PayloadFormat, Publish, PublishExtras, PublishProperties};
pub use reply::{Ack, AckProperties, Auth, AuthProperties, Disconnect, DisconnectProperties};
pub use subscribe::{
    RetainHandling, SubAck, Subscribe, SubscribeFilter, SubscribeProperties, SubscriptionOptions, UnsubAck,
    Unsubscribe,
};

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// User properties: an ordered list of name-value pairs, in which names may repeat.
/// \[MQTT-3.1.2-29, 3.3.2-17\]
pub type UserProperties = Vec<(ByteString, ByteString)>;

/// The protocol version of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Version {
    /// MQTT 3.1.1.
    V3,
    /// MQTT 5.0.
    V5,
}

impl Version {
    /// The protocol level in CONNECT: 4 or 5.
    pub(crate) const fn level(self) -> u8 {
        match self {
            Version::V3 => 4,
            Version::V5 => 5,
        }
    }
}

/// The quality of service: a message's delivery guarantee. \[MQTT-4.3\]
///
/// Serialized by variant index, so the order of the variants must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum QoS {
    /// QoS 0: at most once.
    #[default]
    AtMostOnce = 0,
    /// QoS 1: at least once.
    AtLeastOnce = 1,
    /// QoS 2: exactly once.
    ExactlyOnce = 2,
}

impl TryFrom<u8> for QoS {
    type Error = BadQoS;

    fn try_from(bits: u8) -> Result<Self, BadQoS> {
        match bits {
            0 => Ok(QoS::AtMostOnce),
            1 => Ok(QoS::AtLeastOnce),
            2 => Ok(QoS::ExactlyOnce),
            _ => Err(BadQoS),
        }
    }
}

/// The error for an invalid QoS value (3 or more).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadQoS;

/// The type of a packet, by its number on the wire. \[MQTT-2.1.2\]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names are those of the MQTT specification")]
pub enum PacketType {
    Connect = 1,
    ConnAck = 2,
    Publish = 3,
    PubAck = 4,
    PubRec = 5,
    PubRel = 6,
    PubComp = 7,
    Subscribe = 8,
    SubAck = 9,
    Unsubscribe = 10,
    UnsubAck = 11,
    PingReq = 12,
    PingResp = 13,
    Disconnect = 14,
    Auth = 15,
}

impl PacketType {
    /// All packet types, in numerical order.
    pub const ALL: [PacketType; 15] = [
        PacketType::Connect,
        PacketType::ConnAck,
        PacketType::Publish,
        PacketType::PubAck,
        PacketType::PubRec,
        PacketType::PubRel,
        PacketType::PubComp,
        PacketType::Subscribe,
        PacketType::SubAck,
        PacketType::Unsubscribe,
        PacketType::UnsubAck,
        PacketType::PingReq,
        PacketType::PingResp,
        PacketType::Disconnect,
        PacketType::Auth,
    ];

    /// The type with this number, or `None` for 0 and above 15.
    pub fn new(number: u8) -> Option<Self> {
        PacketType::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }

    /// The packet's name in the specification.
    pub const fn name(self) -> &'static str {
        match self {
            PacketType::Connect => "CONNECT",
            PacketType::ConnAck => "CONNACK",
            PacketType::Publish => "PUBLISH",
            PacketType::PubAck => "PUBACK",
            PacketType::PubRec => "PUBREC",
            PacketType::PubRel => "PUBREL",
            PacketType::PubComp => "PUBCOMP",
            PacketType::Subscribe => "SUBSCRIBE",
            PacketType::SubAck => "SUBACK",
            PacketType::Unsubscribe => "UNSUBSCRIBE",
            PacketType::UnsubAck => "UNSUBACK",
            PacketType::PingReq => "PINGREQ",
            PacketType::PingResp => "PINGRESP",
            PacketType::Disconnect => "DISCONNECT",
            PacketType::Auth => "AUTH",
        }
    }

    /// The number on the wire: 1 to 15.
    pub(crate) const fn number(self) -> u8 {
        self as u8
    }

    /// The required flags of the fixed header. `None` for PUBLISH, whose flags vary. \[MQTT-2.1.3\]
    pub(super) const fn flags(self) -> Option<u8> {
        match self {
            PacketType::Publish => None,
            PacketType::PubRel | PacketType::Subscribe | PacketType::Unsubscribe => Some(0b0010),
            _ => Some(0),
        }
    }
}

/// One control packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// A connection request. Boxed because it is large and rare.
    Connect(Box<Connect>),
    /// The response to CONNECT.
    ConnAck(ConnAck),
    /// An application message.
    Publish(Publish),
    /// QoS 1: acknowledges a PUBLISH.
    PubAck(Ack),
    /// QoS 2, step 1: acknowledges receipt of a PUBLISH.
    PubRec(Ack),
    /// QoS 2, step 2: releases the packet identifier.
    PubRel(Ack),
    /// QoS 2, step 3: completes the exchange, so that the packet identifier can be reused.
    PubComp(Ack),
    /// A request to add subscriptions.
    Subscribe(Subscribe),
    /// The response to SUBSCRIBE.
    SubAck(SubAck),
    /// A request to remove subscriptions.
    Unsubscribe(Unsubscribe),
    /// The response to UNSUBSCRIBE.
    UnsubAck(UnsubAck),
    /// A client's keep-alive ping.
    PingReq,
    /// The response to PINGREQ.
    PingResp,
    /// Ends the connection. Has a reason code in 5.0.
    Disconnect(Disconnect),
    /// A step of an authentication exchange (5.0 only).
    Auth(Auth),
}

impl Packet {
    /// The packet's type.
    pub const fn packet_type(&self) -> PacketType {
        match self {
            Packet::Connect(_) => PacketType::Connect,
            Packet::ConnAck(_) => PacketType::ConnAck,
            Packet::Publish(_) => PacketType::Publish,
            Packet::PubAck(_) => PacketType::PubAck,
            Packet::PubRec(_) => PacketType::PubRec,
            Packet::PubRel(_) => PacketType::PubRel,
            Packet::PubComp(_) => PacketType::PubComp,
            Packet::Subscribe(_) => PacketType::Subscribe,
            Packet::SubAck(_) => PacketType::SubAck,
            Packet::Unsubscribe(_) => PacketType::Unsubscribe,
            Packet::UnsubAck(_) => PacketType::UnsubAck,
            Packet::PingReq => PacketType::PingReq,
            Packet::PingResp => PacketType::PingResp,
            Packet::Disconnect(_) => PacketType::Disconnect,
            Packet::Auth(_) => PacketType::Auth,
        }
    }
}
