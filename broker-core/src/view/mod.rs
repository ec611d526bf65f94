//! Read-only introspection of a node: counters, shards, clients, sessions and topics.
//!
//! Queries have no side effects. Their cost grows with the node's state, so a driver queries at
//! most once per second, and only while the results are being watched.

pub(crate) mod entries;
pub mod health;
mod latency;
mod list_query;
pub(crate) mod trace;

use crate::base::ids::{NodeId, ShardId};
use crate::event::DropReason;
use bytestring::ByteString;
use health::Health;
pub use latency::{LATENCY_BOUNDS_US, LatencyHistogram};
pub use list_query::{ClientOrder, ListPage, ListQuery};
use serde::Serialize;
use std::collections::BTreeMap;
pub use trace::{Direction, TraceBatch, TraceFilter, TracedMessage, TracedPacket};

/// Read-only queries of a node's state, for monitoring and administration.
pub trait MonitoringView {
    /// Node-wide statistics, and all shards as this node knows them.
    fn node(&self) -> NodeView;
    /// All shards, without content statistics. The cost does not depend on the number of sessions.
    fn shards(&self) -> Vec<ShardView>;
    /// The subset of statistics needed for alerts: the counters and, for each shard, only its
    /// leader, replica lag and fullest queue.
    fn concerns(&self) -> NodeView;
    /// The clients connected to this node, sorted by `order`.
    fn clients(&self, query: &ListQuery, order: ClientOrder) -> ListPage<ClientView>;
    /// The sessions in the shards that this node leads, longest queue first.
    fn sessions(&self, query: &ListQuery) -> ListPage<SessionView>;
    /// Retained messages and subscriptions.
    fn topics(&self, query: &ListQuery) -> TopicsView;
    /// The health of the cluster as this node observes it. The cost does not depend on the number
    /// of sessions.
    fn health(&self) -> Health;
    /// The user who owns the session of `client`, if this node leads its `shard`.
    fn session_user(&self, shard: ShardId, client: &str) -> Option<ByteString>;
}

/// A node's counters since its process started. Traffic received from other nodes is excluded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NodeCounters {
    /// PUBLISH packets from clients.
    pub messages_received: u64,
    /// PUBLISH packets to clients.
    pub messages_sent: u64,
    /// Messages that were not delivered to a recipient, by reason.
    pub messages_dropped: BTreeMap<DropReason, u64>,
    /// Bytes from clients.
    pub bytes_received: u64,
    /// Bytes to clients.
    pub bytes_sent: u64,
    /// Packets from clients.
    pub packets_received: u64,
    /// Packets to clients.
    pub packets_sent: u64,
    /// Accepted client connections.
    pub connects: u64,
    /// Refused client connections, by reason code.
    pub refused: BTreeMap<u8, u64>,
}

/// A node's latency histograms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NodeLatencies {
    /// From the arrival of a PUBLISH to its PUBACK or PUBREC.
    pub acknowledged: LatencyHistogram,
    /// From the arrival of a PUBLISH until it is sent to a subscriber. This is sampled: one message
    /// at a time is tracked, and only to subscribers connected to the same node.
    pub delivered: LatencyHistogram,
    /// The time from a proposal at a shard's leader until the entry is committed.
    pub replicated: LatencyHistogram,
}

/// Node-wide statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NodeView {
    /// Connected clients.
    pub connections: u64,
    /// Maximum number of client connections.
    pub connections_max: u64,
    /// Subscriptions of this node's clean sessions, which are not stored in any shard.
    pub clean_subscriptions: u64,
    /// Traffic and connection counters.
    pub counters: NodeCounters,
    /// Latency histograms.
    pub latency: NodeLatencies,
    /// All shards of the cluster, as far as this node knows them.
    pub shards: Vec<ShardView>,
}

/// A shard, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ShardView {
    /// The shard ID.
    pub shard: ShardId,
    /// The shard's leader, if known.
    pub leader: Option<NodeId>,
    /// The latest term in which the shard had a leader.
    pub term: u64,
    /// Statistics of the shard's content. Only the leader reports them.
    pub held: Option<ShardStats>,
}

/// Statistics of a shard's replicas and content, as reported by its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ShardStats {
    /// Each replica's lag behind the leader, in entries. `None` for a disconnected replica.
    pub behind: BTreeMap<NodeId, Option<u64>>,
    /// Sessions, connected or not.
    pub sessions: u64,
    /// Sessions that are not connected.
    pub away: u64,
    /// Subscriptions of the shard's sessions.
    pub subscriptions: u64,
    /// Retained messages, without those under `$SYS`.
    pub retained: u64,
    /// Messages that are stored, in queues or retained.
    pub messages: u64,
    /// Queued messages. A message queued for several sessions counts once per session.
    pub queued_messages: u64,
    /// The total size of the queued messages, in bytes.
    pub queued_bytes: u64,
    /// The queue that is closest to its limits, if any queue has messages.
    pub fullest: Option<FullestQueue>,
}

/// The queue of a shard that is closest to its limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FullestQueue {
    /// The client identifier of the queue's session.
    pub client: ByteString,
    /// The percentage of the queue's limit that is in use.
    pub percent: u8,
}

/// A connected client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClientView {
    /// The client identifier.
    pub client: ByteString,
    /// The user name, if any.
    pub user: Option<ByteString>,
    /// The client's remote address.
    pub address: String,
    /// "3.1.1" (also for 3.1) or "5.0".
    pub protocol: &'static str,
    /// The connection duration in seconds.
    pub connected_s: u64,
    /// Whether the session ends with the connection.
    pub clean: bool,
    /// The number of subscriptions of a clean session. Those of a durable session are reported in
    /// `HomeSessionView`.
    pub subscriptions: u64,
    /// PUBLISH packets received from the client.
    pub messages_received: u64,
    /// PUBLISH packets sent to the client.
    pub messages_sent: u64,
    /// Bytes received from the client.
    pub bytes_received: u64,
    /// Bytes sent to the client.
    pub bytes_sent: u64,
    /// Bytes buffered for the client and not yet written to its socket.
    pub bytes_waiting: u64,
}

/// A session, as seen in the shards that one node leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SessionView {
    /// The client identifier.
    pub client: ByteString,
    /// The session's state in its home shard; `None` if another node leads that shard.
    pub home: Option<HomeSessionView>,
    /// Messages queued for the session.
    pub messages: u64,
    /// The total size of the queued messages, in bytes.
    pub bytes: u64,
}

/// The state of a session in its home shard, which owns the session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HomeSessionView {
    /// The home shard.
    pub shard: ShardId,
    /// The node that the client is connected to, if any.
    pub connected_to: Option<NodeId>,
    /// The number of subscriptions.
    pub subscriptions: u64,
    /// Seconds until the session expires unless the client reconnects. `None` if it never expires
    /// or is connected.
    pub expires_in_s: Option<u64>,
}

/// A retained message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RetainedView {
    /// The topic name.
    pub topic: ByteString,
    /// The payload length in bytes.
    pub bytes: u64,
    /// A preview of the payload, if it is UTF-8 text.
    pub text: Option<String>,
    /// The client identifier of the publisher.
    pub publisher: ByteString,
}

/// A topic filter and its subscriber count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SubscriptionView {
    /// The topic filter.
    pub filter: ByteString,
    /// The number of sessions subscribed to the filter.
    pub subscribers: u64,
}

/// The retained messages and subscriptions known to a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TopicsView {
    /// Retained messages of the shards that the node leads, sorted by topic. Those under `$SYS` are
    /// listed only if there is a search term.
    pub retained: ListPage<RetainedView>,
    /// Subscriptions of sessions in the shards that the node leads, and of the node's clean
    /// sessions. Filters with the most subscribers come first.
    pub subscriptions: ListPage<SubscriptionView>,
}

/// A preview of up to 100 bytes of `payload`, or `None` if those bytes are not UTF-8 text.
pub(crate) fn payload_preview(payload: &[u8]) -> Option<String> {
    const PREVIEW_BYTES: usize = 100;
    let preview = &payload[..payload.len().min(PREVIEW_BYTES)];
    match std::str::from_utf8(preview) {
        Ok(text) => Some(text.to_owned()),
        // Truncation may have split a multi-byte character.
        Err(error) if payload.len() > PREVIEW_BYTES && error.error_len().is_none() => {
            std::str::from_utf8(&preview[..error.valid_up_to()]).ok().map(str::to_owned)
        }
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::payload_preview;

    #[test]
    fn preview_is_text_only_and_ends_at_a_character_boundary() {
        assert_eq!(payload_preview(b"21.5").as_deref(), Some("21.5"));
        assert_eq!(payload_preview(&[0xFF, 1]), None);
        let long = "é".repeat(80);
        assert_eq!(payload_preview(long.as_bytes()), Some("é".repeat(50)));
        let odd = format!("x{long}");
        assert_eq!(payload_preview(odd.as_bytes()), Some(format!("x{}", "é".repeat(49))));
        assert_eq!(
            payload_preview("é".as_bytes().split_at(1).0),
            None,
            "a partial character is not valid UTF-8"
        );
    }
}
