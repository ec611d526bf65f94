//! Clients as data: who they are, how they behave, what they do.

use crate::history::{Qos, Subscription, Version};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
pub use sans_io_sim::rng::Span;
use serde::{Deserialize, Serialize};

/// One client.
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
    pub roams: Roams,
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
    /// The will that the client leaves.
    pub will: Option<WillSpec>,
    /// How the client behaves.
    pub conduct: Conduct,
    /// What the client does on its own, in addition to the scenario's steps.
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
            roams: Roams::Stay,
            connect_at: Some(Instant::ZERO),
            clean_start: CleanStart::Never,
            session_expiry_s: 3_600,
            keep_alive_s: 0,
            receive_max: None,
            packet_bytes_max: None,
            topic_alias_max: 0,
            uses_aliases: false,
            will: None,
            conduct: Conduct::default(),
            workload: None,
        }
    }

    /// Whether its session is meant to outlive a connection.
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

/// Which of its nodes a client connects to next.
///
/// A node turns a client away by one of these: no connection, no CONNACK, a refusal, or a
/// DISCONNECT that sends the client elsewhere (0x89, 0x8B, 0x9C, 0x9D). After that, even a client
/// with [`Roams::Stay`] goes on to the next node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Roams {
    /// The same node.
    #[default]
    Stay,
    /// The next node in the list. The first follows the last.
    Next,
    /// A random node.
    Random,
}

/// When a client wants a clean start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CleanStart {
    /// With each connection.
    Always,
    /// With its first connection only.
    First,
    /// Never, unless a step says so.
    Never,
    /// With this share of its connections.
    Sometimes {
        /// Percent.
        percent: u8,
    },
}

/// A will. Its payload is unique to the connection that leaves it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WillSpec {
    /// The topic that the will is published to.
    pub topic: String,
    /// Its quality of service.
    pub qos: Qos,
    /// Whether it is to be retained.
    pub retain: bool,
    /// Will Delay Interval in seconds (5.0).
    pub delay_s: u32,
    /// Message Expiry Interval in seconds (5.0).
    pub expiry_s: Option<u32>,
}

/// How a client behaves. The default is a polite client: it answers at once, and it comes back when
/// it is cut off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conduct {
    /// How long the client takes to answer a PUBLISH, PUBREC or PUBREL, in milliseconds. The delay
    /// is drawn for each packet. Answers to different packets may therefore overtake each other,
    /// unless `answers_in_order` is set.
    pub ack_ms: Span,
    /// Whether the client answers in the order of arrival, whatever the delays.
    pub answers_in_order: bool,
    /// Percent of PUBRELs that the client sends twice. MQTT allows this only after a reconnect, so
    /// the broker may not expect it.
    pub double_pubrel_percent: u8,
    /// Percent of QoS 1 and 2 deliveries that the client refuses with reason 0x83 (5.0).
    pub refuse_percent: u8,
    /// How the client comes back after it lost its connection.
    pub backoff: Backoff,
    /// How long the client waits for CONNACK and PINGRESP before it gives up a connection, in
    /// milliseconds. With 0, the client waits for nothing: it always starts clean, and sends its
    /// packets right after CONNECT.
    pub patience_ms: u64,
    /// Whether the client uses packet identifiers in rising order. Otherwise it always takes the
    /// lowest free identifier, so that identifiers are soon used again.
    pub rising_ids: bool,
    /// Whether the client renews all its subscriptions when the broker has no session for it.
    pub resubscribes: bool,
    /// The maximum number of QoS 1 and 2 publishes that the client has in flight. The broker's
    /// Receive Maximum may lower it.
    pub inflight_max: u16,
}

impl Default for Conduct {
    fn default() -> Self {
        Conduct {
            ack_ms: Span::exactly(0),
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

/// How long a client waits before it reconnects. The first pause is `first_ms`. Each further pause
/// is twice as long, up to `max_ms`. The actual pause is drawn between half and all of that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoff {
    /// The first pause in milliseconds.
    pub first_ms: u64,
    /// The longest pause in milliseconds.
    pub max_ms: u64,
}

impl Default for Backoff {
    fn default() -> Self {
        Backoff { first_ms: 20, max_ms: 500 }
    }
}

/// What a client does on its own: random operations at random intervals. Operations are drawn by
/// weight from the client's own random stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Workload {
    /// When the workload begins.
    pub from: Instant,
    /// When the workload ends. The heal ends it in any case.
    pub until: Instant,
    /// The pause between two operations in milliseconds.
    pub pause_ms: Span,
    /// How often each operation is drawn.
    pub weights: Weights,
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
    pub payload_bytes: Span,
    /// Percent of publishes with a Message Expiry Interval (5.0).
    pub expiry_percent: u8,
    /// The Message Expiry Interval of these publishes in seconds.
    pub expiry_s: Span,
}

/// How often each operation is drawn, relative to the sum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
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
    /// The client drops the connection, forgets its session and comes back with a clean start.
    pub forget: u16,
    /// PINGREQ.
    pub ping: u16,
    /// Something that no client may do, drawn from the misdeeds of the workload.
    pub misdeed: u16,
}
