//! Client specifications: identity, connection options, behaviour and workload.

use crate::history::{QoS, Subscription, Version};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
pub use sans_io_sim::rng::RandomRange;
use serde::{Deserialize, Serialize};

/// The configuration of one client.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClientSpec {
    /// The MQTT client identifier. Two clients with the same identifier take over each other's
    /// session. If it is empty, the broker assigns one, and the client forgets its session with
    /// each connection.
    pub client_id: String,
    /// The protocol version that the client speaks.
    pub version: Version,
    /// The nodes that the client may connect to. It starts with the first one.
    pub nodes: Vec<NodeId>,
    /// How the client chooses a node when it reconnects.
    #[serde(rename = "roams")]
    pub failover: FailoverPolicy,
    /// When the client first connects. `None` if a step makes it connect.
    pub connect_at: Option<Instant>,
    /// When the client asks for a clean start.
    pub clean_start: CleanStart,
    /// Session Expiry Interval in seconds (5.0). In 3.1.1, a session ends with its connection if
    /// the client asks for a clean session. Otherwise it never expires.
    pub session_expiry_s: u32,
    /// Keep Alive in seconds; 0 turns it off. If it is on, the client pings in time.
    pub keep_alive_s: u16,
    /// Receive Maximum (5.0); `None` sends none.
    pub receive_max: Option<u16>,
    /// Maximum Packet Size (5.0); `None` sends none.
    pub packet_bytes_max: Option<u32>,
    /// Topic Alias Maximum (5.0).
    pub topic_alias_max: u16,
    /// Whether the client uses topic aliases of its own when the broker allows them (5.0).
    pub uses_aliases: bool,
    /// The will that the client sends in CONNECT.
    pub will: Option<WillSpec>,
    /// The client's protocol behaviour: delays, timeouts and backoff.
    pub conduct: ClientBehaviour,
    /// Random operations that the client performs in addition to the scenario's steps.
    pub workload: Option<Workload>,
}

impl ClientSpec {
    /// A well-behaved client of version `version` that connects at the start and keeps its session
    /// for an hour.
    pub fn durable(client_id: &str, version: Version) -> Self {
        ClientSpec {
            client_id: client_id.to_owned(),
            version,
            nodes: vec![NodeId(1)],
            failover: FailoverPolicy::Stay,
            connect_at: Some(Instant::ZERO),
            clean_start: CleanStart::Never,
            session_expiry_s: 3_600,
            keep_alive_s: 0,
            receive_max: None,
            packet_bytes_max: None,
            topic_alias_max: 0,
            uses_aliases: false,
            will: None,
            conduct: ClientBehaviour::default(),
            workload: None,
        }
    }

    /// Whether the client's session is meant to outlive a connection.
    pub fn keeps_session(&self) -> bool {
        let outlives = match self.version {
            Version::V311 => self.clean_start != CleanStart::Always,
            Version::V5 => self.session_expiry_s > 0,
        };
        outlives && !self.client_id.is_empty()
    }

    /// Like [`ClientSpec::durable`], but the session ends with each connection.
    pub fn clean(client_id: &str, version: Version) -> Self {
        ClientSpec {
            clean_start: CleanStart::Always,
            session_expiry_s: 0,
            ..ClientSpec::durable(client_id, version)
        }
    }
}

/// The failover policy of a client: the node that it reconnects to.
///
/// Even with [`FailoverPolicy::Stay`], a client moves to the next node after a failed connection attempt, a
/// missing CONNACK, a refusal, or a DISCONNECT that redirects it (0x89, 0x8B, 0x9C, 0x9D).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailoverPolicy {
    /// The client reconnects to the same node.
    #[default]
    Stay,
    /// The client reconnects to the next node in its list, round robin.
    Next,
    /// The client reconnects to a random node.
    Random,
}

/// When a client sets Clean Start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CleanStart {
    /// The client sets Clean Start on every connection.
    Always,
    /// The client sets Clean Start on its first connection only.
    First,
    /// The client sets Clean Start only if a scripted step requests it.
    Never,
    /// The client sets Clean Start on a random share of its connections.
    Sometimes {
        /// The probability in percent.
        percent: u8,
    },
}

/// A client's will message. Its payload is unique for each connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WillSpec {
    /// The topic that the will is published to.
    pub topic: String,
    /// Will QoS.
    pub qos: QoS,
    /// Will Retain.
    pub retain: bool,
    /// Will Delay Interval in seconds (5.0).
    pub delay_s: u32,
    /// Message Expiry Interval in seconds (5.0).
    pub expiry_s: Option<u32>,
}

/// The protocol behaviour of a client. By default, a client acknowledges at once, and reconnects
/// after a connection loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientBehaviour {
    /// The delay before the client acknowledges a PUBLISH, PUBREC or PUBREL, in milliseconds. It is
    /// drawn for each packet, so acknowledgements may be reordered unless `answers_in_order` is
    /// set.
    pub ack_ms: RandomRange,
    /// Whether the client acknowledges in the order of arrival, regardless of the delays.
    pub answers_in_order: bool,
    /// Percent of PUBRELs that the client sends twice. MQTT allows this only after a reconnect, so
    /// the broker may not expect it.
    pub double_pubrel_percent: u8,
    /// Percent of QoS 1 and 2 deliveries that the client refuses with reason 0x83 (5.0).
    pub refuse_percent: u8,
    /// The reconnect backoff.
    pub backoff: Backoff,
    /// The timeout for CONNACK and PINGRESP, in milliseconds. The client closes the connection when
    /// it expires. With 0, the client does not wait: it always starts clean, and pipelines its
    /// packets right after CONNECT.
    pub patience_ms: u64,
    /// Whether packet identifiers increase. Otherwise the client always takes the lowest free
    /// identifier, so that identifiers are soon reused.
    pub rising_ids: bool,
    /// Whether the client renews all its subscriptions when the broker has no session for it.
    pub resubscribes: bool,
    /// The maximum number of QoS 1 and 2 publishes that the client has in flight. The broker's
    /// Receive Maximum may lower it.
    pub inflight_max: u16,
}

impl Default for ClientBehaviour {
    fn default() -> Self {
        ClientBehaviour {
            ack_ms: RandomRange::exactly(0),
            answers_in_order: true,
            double_pubrel_percent: 0,
            refuse_percent: 0,
            backoff: Backoff::default(),
            patience_ms: 1_000,
            rising_ids: false,
            resubscribes: true,
            inflight_max: 16,
        }
    }
}

/// Exponential reconnect backoff with jitter. The delay starts at `first_ms` and doubles up to
/// `max_ms`. The actual delay is drawn between half and all of that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoff {
    /// The initial delay in milliseconds.
    pub first_ms: u64,
    /// The maximum delay in milliseconds.
    pub max_ms: u64,
}

impl Default for Backoff {
    fn default() -> Self {
        Backoff { first_ms: 20, max_ms: 500 }
    }
}

/// A client's random operations at random intervals. Operations are drawn by weight from the
/// client's own random stream.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Workload {
    /// When the workload begins.
    pub from: Instant,
    /// When the workload ends. It ends earlier if the run's safety phase does.
    pub until: Instant,
    /// The pause between two operations in milliseconds.
    pub pause_ms: RandomRange,
    /// How often each operation is drawn.
    pub weights: OpWeights,
    /// The topics that the client publishes to.
    pub topics: Vec<String>,
    /// The subscriptions that the client chooses from. It makes the first `initial` of them when
    /// the workload begins.
    pub subscriptions: Vec<Subscription>,
    /// The number of subscriptions that the client makes when the workload begins.
    pub initial: u16,
    /// Whether each SUBSCRIBE has a Subscription Identifier (5.0). The identifier is the position
    /// in `subscriptions`, counted from 1.
    pub subscription_ids: bool,
    /// The size of payloads in bytes.
    pub payload_bytes: RandomRange,
    /// Percent of publishes with a Message Expiry Interval (5.0).
    pub expiry_percent: u8,
    /// The range of the Message Expiry Interval in seconds, for the publishes that have one.
    pub expiry_s: RandomRange,
}

/// The relative frequency of each operation in a client's random workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpWeights {
    /// PUBLISH with QoS 0.
    pub publish_qos0: u16,
    /// PUBLISH with QoS 1.
    pub publish_qos1: u16,
    /// PUBLISH with QoS 2.
    pub publish_qos2: u16,
    /// PUBLISH with RETAIN (any QoS).
    pub retain: u16,
    /// PUBLISH with RETAIN and no payload (QoS 1).
    pub clear: u16,
    /// SUBSCRIBE.
    pub subscribe: u16,
    /// UNSUBSCRIBE.
    pub unsubscribe: u16,
    /// DISCONNECT 0x00, then a reconnect after the backoff.
    pub disconnect: u16,
    /// DISCONNECT 0x04 (with will; 5.0), then a reconnect.
    pub disconnect_with_will: u16,
    /// The socket closes without DISCONNECT, then the client reconnects.
    pub drop: u16,
    /// A second connection while the first is open. The client takes over its own session.
    pub takeover: u16,
    /// The client drops the connection, discards its session and reconnects with a clean start.
    pub forget: u16,
    /// PINGREQ.
    pub ping: u16,
    /// A random protocol violation: see [`ProtocolViolation`](super::ProtocolViolation).
    #[serde(rename = "misdeed")]
    pub violation: u16,
}
