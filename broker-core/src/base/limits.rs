//! The resource limits of the core. Reaching a limit is reported and counted, and never causes a
//! panic.

use serde::{Deserialize, Serialize};

/// The size up to which a packet needs no special provision. Only accepted clients may send larger
/// packets, and the send buffer gets additional space for them.
pub(crate) const ORDINARY_PACKET_BYTES_MAX: u32 = 1 << 20;

/// The resource limits of one node. The defaults suit a small server; `quorate serve` has higher
/// defaults for the packet size and the number of subscriptions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Maximum size of a packet from a client, in bytes. A larger packet disconnects the client
    /// with 0x95. \[MQTT-3.2.2-15\]
    pub packet_bytes_max: u32,
    /// Maximum unacknowledged QoS 1 and 2 publishes from one client (Receive Maximum in CONNACK).
    /// Exceeding it disconnects the client with 0x93. \[MQTT-3.3.4-9\]
    pub receive_max: u16,
    /// Maximum unacknowledged QoS 1 and 2 messages sent to one client. The client's own Receive
    /// Maximum may lower it.
    pub inflight_max: u16,
    /// Maximum messages queued for one session. Further messages are dropped with a recorded
    /// reason.
    pub queue_messages_max: u32,
    /// Maximum bytes (topic, payload and properties) queued for one session. A message that would
    /// exceed the limit is dropped with a recorded reason.
    pub queue_bytes_max: u64,
    /// Backpressure threshold for the bytes buffered for one client's socket. QoS 0 delivery pauses
    /// above this limit, and QoS 1 and 2 delivery above half of it. Responses such as PUBACK are
    /// buffered regardless, so at twice the limit the broker stops reading from the client.
    pub outbox_bytes_max: u32,
    /// Maximum subscriptions per session. Further subscriptions are refused with 0x97.
    pub subscriptions_max: u32,
    /// Maximum levels in a topic name or filter. Deeper ones are refused with 0x90 or 0x8F.
    pub topic_levels_max: u16,
    /// Maximum bytes in a topic name or filter. Longer ones are refused with 0x90 or 0x8F.
    pub topic_bytes_max: u16,
    /// Maximum open client connections. Further connections are refused with 0x97 (v3.1.1: 0x03).
    pub connections_max: u32,
    /// Maximum sessions, connected or not. Further sessions are refused with 0x97 (v3.1.1: 0x03).
    pub sessions_max: u32,
    /// Maximum retained messages. A retained message on a further topic is refused with 0x97 (QoS
    /// 0: dropped with a recorded reason).
    pub retained_messages_max: u32,
    /// Maximum total bytes of retained topics and payloads.
    pub retained_bytes_max: u64,
    /// Maximum topic aliases that a client may set (Topic Alias Maximum in CONNACK).
    pub topic_alias_max: u16,
    /// Maximum topic aliases that the broker assigns for a client that accepts them; 0 disables
    /// them.
    pub topic_alias_out_max: u16,
    /// Maximum session expiry granted, in seconds; 0xFFFFFFFF means that sessions may never expire.
    pub session_expiry_max_s: u32,
    /// Maximum keep alive in seconds; 0 means no limit. For MQTT 5.0 clients, a longer or disabled
    /// keep alive is overridden in CONNACK. MQTT 3.1.1 has no such override, so those clients are
    /// refused.
    pub keep_alive_max_s: u16,
    /// Time within which a new connection must send CONNECT, in milliseconds.
    pub connect_timeout_ms: u32,
    /// Maximum length of a client identifier, in bytes.
    pub client_id_bytes_max: u16,
}

impl Limits {
    /// The maximum size of a packet from a federated peer. A forwarded PUBLISH can be larger than the
    /// client's: its topic replaces an alias, MQTT 5.0 adds a property length of one byte, and the
    /// remaining length grows by at most three bytes.
    pub(crate) fn peer_packet_bytes_max(&self) -> u32 {
        self.packet_bytes_max.saturating_add(u32::from(self.topic_bytes_max) + 4)
    }

    /// The maximum size of a packet before CONNACK, which bounds the memory that an unauthenticated
    /// connection can hold.
    pub(crate) fn handshake_packet_bytes_max(&self) -> u32 {
        self.packet_bytes_max.min(ORDINARY_PACKET_BYTES_MAX)
    }

    /// The unsent bytes above which a driver may stop reading from a client: `outbox_bytes_max`, plus
    /// the excess of the largest packet over 1 MiB, so that one large delivery does not pause reading.
    pub fn unsent_bytes_max(&self) -> u32 {
        self.outbox_bytes_max.saturating_add(self.packet_bytes_max.saturating_sub(ORDINARY_PACKET_BYTES_MAX))
    }

    /// Describes why [`Limits::allow_topic`] rejects `topic`.
    pub(crate) fn describe_topic_excess(&self, topic: &str) -> String {
        let (value, unit, max) = match topic.len() > usize::from(self.topic_bytes_max) {
            true => (topic.len(), "bytes", self.topic_bytes_max),
            false => (topic.split('/').count(), "levels", self.topic_levels_max),
        };
        format!("the topic has {value} {unit}, but `limits.topic_{unit}_max` is {max}")
    }

    /// Whether a topic name or filter is within the limits on length and number of levels.
    pub fn allow_topic(&self, topic: &str) -> bool {
        let levels_max = usize::from(self.topic_levels_max);
        topic.len() <= usize::from(self.topic_bytes_max)
            && (topic.len() < levels_max || topic.bytes().filter(|byte| *byte == b'/').count() < levels_max)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            packet_bytes_max: 1 << 20,
            receive_max: 1024,
            inflight_max: 256,
            queue_messages_max: 100_000,
            queue_bytes_max: 256 << 20,
            outbox_bytes_max: 4 << 20,
            subscriptions_max: 1_000,
            topic_levels_max: 200,
            topic_bytes_max: 4_096,
            connections_max: 100_000,
            sessions_max: 200_000,
            retained_messages_max: 1_000_000,
            retained_bytes_max: 1 << 30,
            topic_alias_max: 64,
            topic_alias_out_max: 16,
            session_expiry_max_s: u32::MAX,
            keep_alive_max_s: 0,
            connect_timeout_ms: 10_000,
            client_id_bytes_max: 256,
        }
    }
}

/// Memory and message size limits of a Raft replica. They may differ between replicas, because the
/// replicated state does not depend on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupLimits {
    /// Maximum applied entries retained for lagging followers. A follower that lags further is sent
    /// a snapshot. Fewer entries are retained if the state machine is small.
    pub kept_entries_max: usize,
    /// Maximum total bytes of applied entries retained for lagging followers.
    pub kept_bytes_max: usize,
    /// Maximum bytes in one chunk of a snapshot transfer; at least 1.
    pub piece_bytes_max: usize,
    /// Maximum bytes of entries in one Raft append message, unless a single entry is larger.
    pub append_bytes_max: u64,
    /// Maximum bytes of uncommitted proposals; at least `append_bytes_max`. Further proposals are
    /// temporarily rejected. While at most half is in use, a proposal of any size is accepted.
    pub uncommitted_bytes_max: u64,
}

impl Default for GroupLimits {
    fn default() -> Self {
        GroupLimits {
            kept_entries_max: 20_000,
            kept_bytes_max: 8 << 20,
            piece_bytes_max: 1 << 20,
            append_bytes_max: 1 << 20,
            uncommitted_bytes_max: 64 << 20,
        }
    }
}
