//! CONNECT and CONNACK: client identification and negotiation of connection parameters.

use super::publish::{PayloadFormat, PublishExtras, PublishProperties};
use super::{QoS, UserProperties, Version};
use crate::base::password::Password;
use crate::codec::reason::ReasonCode;
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::num::{NonZeroU16, NonZeroU32};

/// A client's connection request. \[MQTT-3.1\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connect {
    /// The protocol version of the connection.
    pub version: Version,
    /// Discard any existing session. In 3.1.1 this is Clean Session, which also ends the session
    /// when the connection closes.
    pub clean_start: bool,
    /// The keep alive interval in seconds; 0 disables it.
    pub keep_alive_s: u16,
    /// The client identifier; empty if the server should assign one.
    pub client_id: ByteString,
    /// The user name.
    pub user_name: Option<ByteString>,
    /// The password, as arbitrary bytes.
    pub password: Option<Password>,
    /// The message to publish if the connection ends abnormally.
    pub will: Option<Will>,
    /// Properties (MQTT 5.0 only).
    pub properties: ConnectProperties,
}

impl Connect {
    /// A CONNECT with a clean start, no keep alive and nothing optional.
    pub fn new(version: Version, client_id: impl Into<ByteString>) -> Self {
        Connect {
            version,
            clean_start: true,
            keep_alive_s: 0,
            client_id: client_id.into(),
            user_name: None,
            password: None,
            will: None,
            properties: ConnectProperties::default(),
        }
    }
}

/// The properties of CONNECT. \[MQTT-3.1.2.11\]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectProperties {
    /// Session Expiry Interval in seconds. Defaults to 0; 0xFFFFFFFF means that the session never
    /// expires.
    pub session_expiry_s: Option<u32>,
    /// Maximum unacknowledged QoS 1 and 2 messages that the client accepts. Defaults to 65,535.
    pub receive_max: Option<NonZeroU16>,
    /// The largest packet that the client accepts, in bytes. Defaults to the protocol's maximum.
    pub packet_bytes_max: Option<NonZeroU32>,
    /// The highest topic alias that the client accepts. Defaults to 0.
    pub topic_alias_max: Option<u16>,
    /// Whether the client requests Response Information. Defaults to false.
    pub request_response_information: Option<bool>,
    /// Whether the client accepts reason strings and user properties on failures. Defaults to true.
    pub request_problem_information: Option<bool>,
    /// User properties.
    pub user: UserProperties,
    /// The enhanced authentication method.
    pub auth_method: Option<ByteString>,
    /// The client's initial data for enhanced authentication.
    pub auth_data: Option<Bytes>,
}

/// The message that the server publishes if the connection ends abnormally. \[MQTT-3.1.2.5\]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Will {
    /// The QoS of the will message.
    pub qos: QoS,
    /// Whether the will message is retained.
    pub retain: bool,
    /// The will topic.
    pub topic: TopicName,
    /// The will payload.
    pub payload: Bytes,
    /// Properties (MQTT 5.0 only).
    pub properties: WillProperties,
}

/// The properties of a will. \[MQTT-3.1.3.2\]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WillProperties {
    /// Will Delay Interval: seconds from the disconnect until the will is published. Defaults to 0.
    pub delay_s: Option<u32>,
    /// Whether the payload is UTF-8 text.
    pub payload_format: Option<PayloadFormat>,
    /// Message Expiry Interval in seconds, counted from when the will is published.
    pub message_expiry_s: Option<u32>,
    /// The content type of the payload.
    pub content_type: Option<ByteString>,
    /// The topic for a response; a valid topic name.
    pub response_topic: Option<ByteString>,
    /// Correlation data for the response.
    pub correlation_data: Option<Bytes>,
    /// User properties.
    pub user: UserProperties,
}

impl From<WillProperties> for PublishProperties {
    /// The properties of the will's PUBLISH: all except the will delay.
    fn from(will: WillProperties) -> Self {
        let WillProperties {
            delay_s: _,
            payload_format,
            message_expiry_s,
            content_type,
            response_topic,
            correlation_data,
            user,
        } = will;
        PublishProperties {
            payload_format,
            message_expiry_s,
            user,
            extras: PublishExtras { content_type, response_topic, correlation_data }.boxed(),
            ..PublishProperties::default()
        }
    }
}

/// The server's response to CONNECT. \[MQTT-3.2\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnAck {
    /// Whether the server resumed an existing session. Only valid with [`ReasonCode::Success`].
    /// \[MQTT-3.2.2-6\]
    pub session_present: bool,
    /// The reason code. For 3.1.1 it is mapped by [`ReasonCode::connack_v3`].
    pub reason: ReasonCode,
    /// Properties (MQTT 5.0 only). Boxed because they are large and sent only once per connection.
    pub properties: Box<ConnAckProperties>,
}

impl ConnAck {
    /// A CONNACK without properties.
    pub fn new(session_present: bool, reason: ReasonCode) -> Self {
        ConnAck { session_present, reason, properties: Box::default() }
    }
}

/// The properties of CONNACK. \[MQTT-3.2.2.3\]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnAckProperties {
    /// The granted session expiry in seconds. Defaults to the value that the client requested.
    pub session_expiry_s: Option<u32>,
    /// Maximum unacknowledged QoS 1 and 2 messages that the server accepts. Defaults to 65,535.
    pub receive_max: Option<NonZeroU16>,
    /// The highest QoS that the server accepts, 0 or 1. Defaults to 2.
    pub qos_max: Option<QoS>,
    /// Whether the server supports retained messages. Defaults to true.
    pub retain_available: Option<bool>,
    /// The largest packet that the server accepts, in bytes. Defaults to the protocol's maximum.
    pub packet_bytes_max: Option<NonZeroU32>,
    /// The identifier that the server assigned to a client that sent an empty one.
    pub assigned_client_id: Option<ByteString>,
    /// The highest topic alias that the server accepts. Defaults to 0.
    pub topic_alias_max: Option<u16>,
    /// A human-readable reason.
    pub reason_string: Option<ByteString>,
    /// User properties.
    pub user: UserProperties,
    /// Whether the server supports wildcard subscriptions. Defaults to true.
    pub wildcard_subscriptions_available: Option<bool>,
    /// Whether the server supports subscription identifiers. Defaults to true.
    pub subscription_ids_available: Option<bool>,
    /// Whether the server supports shared subscriptions. Defaults to true.
    pub shared_subscriptions_available: Option<bool>,
    /// The keep alive that the client must use instead of its own, in seconds.
    pub server_keep_alive_s: Option<u16>,
    /// A string from which the client can build response topics.
    pub response_information: Option<ByteString>,
    /// Another server that the client should use.
    pub server_reference: Option<ByteString>,
    /// The enhanced authentication method.
    pub auth_method: Option<ByteString>,
    /// The server's final data of an enhanced authentication.
    pub auth_data: Option<Bytes>,
}
