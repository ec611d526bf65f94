//! Packet tracing between a node and selected clients.

use crate::topic::{TopicFilter, TopicName};
use bytestring::ByteString;
use serde::Serialize;

/// Selects the packets to trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TraceFilter {
    /// All packets of the client with this identifier.
    Client(ByteString),
    /// Messages with a matching topic, from or to any client.
    Topic(TopicFilter),
}

impl TraceFilter {
    /// Whether a packet of `client` with this `topic` is selected.
    pub fn includes(&self, client: &str, topic: Option<&TopicName>) -> bool {
        match self {
            TraceFilter::Client(client_id) => **client_id == *client,
            TraceFilter::Topic(filter) => topic.is_some_and(|topic| filter.matches(topic)),
        }
    }
}

/// The direction of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    /// From the client.
    In,
    /// To the client.
    Out,
}

/// A traced packet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TracedPacket {
    /// The client identifier.
    pub client: ByteString,
    /// Whether the packet was received or sent.
    pub direction: Direction,
    /// The name of the packet type, or `CLOSE` for the end of the connection.
    pub packet: &'static str,
    /// The packet identifier, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u16>,
    /// The reason code, if the packet has one or was denied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<u8>,
    /// The message, if the packet is a PUBLISH.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub message: Option<TracedMessage>,
    /// The parameters of CONNECT, the topic filters, or the cause of a denial, refusal or close.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// The message of a PUBLISH.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TracedMessage {
    /// The topic name.
    #[serde(serialize_with = "as_text")]
    pub topic: TopicName,
    /// The QoS, 0 to 2.
    pub qos: u8,
    /// The RETAIN flag.
    pub retain: bool,
    /// The payload length in bytes.
    pub bytes: u64,
    /// A preview of the payload, if it is UTF-8 text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// The packets traced since the last poll.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TraceBatch {
    /// The packets, oldest first.
    pub packets: Vec<TracedPacket>,
    /// The number of further matching packets that were omitted.
    pub left_out: u64,
}

fn as_text<S: serde::Serializer>(topic: &TopicName, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(topic.as_str())
}
