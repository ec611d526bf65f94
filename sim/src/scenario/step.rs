//! The steps of a script as data: a client, an action and a trigger.

use crate::history::{ClientIndex, Disconnect, QoS, Subscription};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The id of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StepId(pub u32);

/// One step of a script.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScriptStep {
    /// The step's id.
    pub id: StepId,
    /// The trigger of the step.
    pub when: Trigger,
    /// The client that performs the action.
    pub client: ClientIndex,
    /// The action.
    pub action: Action,
}

/// The trigger of the step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trigger {
    /// At this time.
    At(Instant),
    /// The step runs `delay_ms` after an earlier step has progressed as far as `milestone`.
    After {
        /// The earlier step.
        step: StepId,
        /// How far the earlier step must have progressed, for example sent or acknowledged.
        milestone: StepProgress,
        /// The delay after the earlier step's milestone, in milliseconds.
        delay_ms: u64,
    },
    /// The step runs `delay_ms` after `client` has processed its `count`-th PUBLISH of the run.
    Received {
        /// The client that receives.
        client: ClientIndex,
        /// The number of PUBLISH packets that the client must have processed.
        count: u32,
        /// The delay after the client has processed that many PUBLISH packets, in milliseconds.
        delay_ms: u64,
    },
}

/// The progress of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StepProgress {
    /// The step's packet was sent.
    Sent,
    /// The step's PUBREC was received.
    Received,
    /// The step's final acknowledgement was received: CONNACK, PUBACK, PUBCOMP, SUBACK or UNSUBACK.
    /// A QoS 0 publish, or any other step without an acknowledgement, is done when it was sent.
    Done,
}

/// A scripted operation of a client. PUBLISH, SUBSCRIBE and UNSUBSCRIBE are queued while the client
/// has no connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Connects. A client that is already connected opens a second connection and takes over its
    /// own session.
    Connect {
        /// Whether to ask for a clean start. `None` follows the client's specification.
        clean_start: Option<bool>,
        /// The node to connect to. `None` lets the client choose.
        node: Option<NodeId>,
    },
    /// Publishes.
    Publish(PublishSpec),
    /// Subscribes.
    Subscribe {
        /// The filters.
        filters: Vec<Subscription>,
        /// Subscription Identifier (5.0).
        subscription_id: Option<u32>,
    },
    /// Unsubscribes.
    Unsubscribe {
        /// The filters.
        filters: Vec<String>,
    },
    /// Sends DISCONNECT and closes the socket. The client stays offline until a step connects it.
    Disconnect(Disconnect),
    /// Closes the socket without DISCONNECT. The client stays offline until a step connects it.
    Drop,
    /// Sends PINGREQ.
    Ping,
    /// Commits a protocol violation.
    Misdeed(ProtocolViolation),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Connect { clean_start, node } => {
                f.write_str("connects")?;
                node.iter().try_for_each(|node| write!(f, " to node {node}"))?;
                f.write_str(if *clean_start == Some(true) { " with clean start" } else { "" })
            }
            Action::Publish(publish) => {
                write!(f, "publishes on '{}' with QoS {}", publish.topic, publish.qos as u8)?;
                f.write_str(if publish.retain { ", retained" } else { "" })?;
                match publish.payload_bytes {
                    None => f.write_str(", without payload")?,
                    Some(0) => {}
                    Some(bytes) => write!(f, ", {bytes} bytes")?,
                }
                publish.expiry_s.iter().try_for_each(|expiry_s| write!(f, ", expires in {expiry_s} s"))
            }
            Action::Subscribe { filters, .. } => {
                f.write_str("subscribes to")?;
                filters.iter().try_for_each(|options| write!(f, " {options}"))
            }
            Action::Unsubscribe { filters } => write!(f, "unsubscribes from {}", filters.join(" ")),
            Action::Disconnect(disconnect) => write!(f, "disconnects with 0x{:02X}", disconnect.reason),
            Action::Drop => f.write_str("drops its connection"),
            Action::Ping => f.write_str("pings"),
            Action::Misdeed(violation) => write!(f, "violates the protocol: {violation:?}"),
        }
    }
}

/// A publish in a script.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishSpec {
    /// The topic.
    pub topic: String,
    /// The quality of service.
    pub qos: QoS,
    /// RETAIN.
    pub retain: bool,
    /// The size of the payload in bytes, raised if needed to fit the unique message identifier. `None` is an
    /// empty payload, which clears a retained message.
    pub payload_bytes: Option<u32>,
    /// Message Expiry Interval in seconds (5.0).
    pub expiry_s: Option<u32>,
    /// User Properties (5.0).
    pub user_properties: Vec<(String, String)>,
}

impl PublishSpec {
    /// A publish whose payload is only the unique message identifier (tag), without padding.
    pub fn new(topic: &str, qos: QoS) -> Self {
        PublishSpec {
            topic: topic.to_owned(),
            qos,
            retain: false,
            payload_bytes: Some(0),
            expiry_s: None,
            user_properties: Vec::new(),
        }
    }

    /// Sets RETAIN.
    #[must_use]
    pub fn retained(self) -> Self {
        PublishSpec { retain: true, ..self }
    }
}

/// A protocol violation by a client. The broker must disconnect only that client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProtocolViolation {
    /// Sends these bytes.
    Bytes(Vec<u8>),
    /// Sends random bytes.
    RandomBytes {
        /// The number of bytes.
        count: u16,
    },
    /// Sends half of a PUBLISH and closes.
    HalfPacket,
    /// Sends a second CONNECT. \[MQTT-3.1.0-2\]
    SecondConnect,
    /// Sends one more QoS 1 publish than the broker's Receive Maximum allows. \[MQTT-3.3.4-9\]
    TooManyInFlight,
    /// Acknowledges packets that the client never received.
    StrayAcks,
    /// Publishes to a topic with a wildcard. \[MQTT-3.3.2-2\]
    WildcardTopic,
}
