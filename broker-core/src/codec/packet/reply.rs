//! The acknowledgements of PUBLISH, and the DISCONNECT and AUTH packets.

use super::UserProperties;
use crate::base::ids::PacketId;
use crate::codec::reason::ReasonCode;
use bytes::Bytes;
use bytestring::ByteString;

/// PUBACK, PUBREC, PUBREL or PUBCOMP. \[MQTT-3.4 to 3.7\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The packet identifier of the PUBLISH.
    pub id: PacketId,
    /// The reason code; not sent in 3.1.1.
    pub reason: ReasonCode,
    /// Properties (MQTT 5.0 only).
    pub properties: AckProperties,
}

impl Ack {
    /// An acknowledgement without properties.
    pub fn new(id: PacketId, reason: ReasonCode) -> Self {
        Ack { id, reason, properties: AckProperties::default() }
    }
}

/// The properties of all acknowledgements (SUBACK and UNSUBACK too).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AckProperties {
    /// A human-readable reason.
    pub reason_string: Option<ByteString>,
    /// User properties.
    pub user: UserProperties,
}

/// A DISCONNECT packet. \[MQTT-3.14\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disconnect {
    /// The reason code; not sent in 3.1.1, where only clients send DISCONNECT.
    pub reason: ReasonCode,
    /// Properties (MQTT 5.0 only).
    pub properties: DisconnectProperties,
}

impl Disconnect {
    /// A DISCONNECT without properties.
    pub fn new(reason: ReasonCode) -> Self {
        Disconnect { reason, properties: DisconnectProperties::default() }
    }
}

/// The properties of DISCONNECT. \[MQTT-3.14.2.2\]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DisconnectProperties {
    /// Overrides the Session Expiry Interval of CONNECT, in seconds. Only from client to server.
    pub session_expiry_s: Option<u32>,
    /// A human-readable reason.
    pub reason_string: Option<ByteString>,
    /// User properties.
    pub user: UserProperties,
    /// Another server that the client should use. Only from server to client.
    pub server_reference: Option<ByteString>,
}

/// A step of an authentication exchange, 5.0 only. \[MQTT-3.15\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Auth {
    /// Success, Continue Authentication, or (from a client) Re-authenticate.
    pub reason: ReasonCode,
    /// The properties, including the authentication method and data.
    pub properties: AuthProperties,
}

/// The properties of AUTH. \[MQTT-3.15.2.2\]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthProperties {
    /// The authentication method. May be absent only in a plain success without properties (`f0
    /// 00`).
    pub method: Option<ByteString>,
    /// The authentication data.
    pub data: Option<Bytes>,
    /// A human-readable reason.
    pub reason_string: Option<ByteString>,
    /// User properties.
    pub user: UserProperties,
}
