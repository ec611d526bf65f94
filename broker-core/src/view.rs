//! What a node shows to people who watch it: numbers, shards, clients, sessions and topics.
//!
//! Looking changes nothing. What a question costs grows with what the node holds, so a driver asks
//! at most once a second, and only while somebody watches.

pub mod health;
mod latency;
mod trace;
mod wanted;

use crate::base::ids::{NodeId, ShardId};
use crate::event::DropReason;
use bytestring::ByteString;
use health::Health;
pub use latency::{LATENCY_BOUNDS_US, Latency};
use serde::Serialize;
use std::collections::BTreeMap;
pub use trace::{Direction, TraceOf, Traced, TracedMessage, TracedPacket};
pub use wanted::{ClientOrder, Found, Wanted};

/// A node that can be looked at.
pub trait View {
    /// The node as a whole, and all shards as it knows them.
    fn node(&self) -> NodeView;
    /// All shards without what they hold. This costs the same however many sessions there are.
    fn shards(&self) -> Vec<ShardView>;
    /// What can need attention: the counters, and of each shard only its leader, how far its
    /// replicas are behind, and its fullest queue.
    fn concerns(&self) -> NodeView;
    /// The clients that are connected to it, in this order.
    fn clients(&self, wanted: &Wanted, order: ClientOrder) -> Found<ClientView>;
    /// Sessions in the shards that it leads; those with the longest queues first.
    fn sessions(&self, wanted: &Wanted) -> Found<SessionView>;
    /// Retained messages and subscriptions.
    fn topics(&self, wanted: &Wanted) -> TopicsView;
    /// The health of the cluster as this node observes it. The cost does not depend on the number
    /// of sessions. `None` if the implementation does not observe it.
    fn health(&self) -> Option<Health> {
        None
    }
    /// The user who owns the session of `client`, if this node leads its `shard`.
    fn session_user(&self, shard: ShardId, client: &str) -> Option<ByteString> {
        let _ = (shard, client);
        None
    }
}

/// What a node has counted since its process began, without what other nodes sent to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counters {
    /// PUBLISH packets from clients.
    pub messages_received: u64,
    /// PUBLISH packets to clients.
    pub messages_sent: u64,
    /// Messages that somebody did not get, by reason.
    pub messages_dropped: BTreeMap<DropReason, u64>,
    /// Bytes from clients.
    pub bytes_received: u64,
    /// Bytes to clients.
    pub bytes_sent: u64,
    /// Packets from clients.
    pub packets_received: u64,
    /// Packets to clients.
    pub packets_sent: u64,
    /// Clients that were let in.
    pub connects: u64,
    /// Clients that were not, by reason code.
    pub refused: BTreeMap<u8, u64>,
}

/// How long messages took.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Latencies {
    /// From the arrival of a PUBLISH to its PUBACK or PUBREC.
    pub acknowledged: Latency,
    /// From the arrival of a PUBLISH until it is sent to a subscriber. This is a sample: one
    /// message at a time is followed, and only to subscribers that are connected to the same node.
    pub delivered: Latency,
    /// From a proposal at a shard's leader until it is committed.
    pub replicated: Latency,
}

/// A node as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NodeView {
    /// Connected clients.
    pub connections: u64,
    /// How many can be connected.
    pub connections_max: u64,
    /// Subscriptions of clean sessions, which only their node knows.
    pub clean_subscriptions: u64,
    /// Counters.
    pub counters: Counters,
    /// Latencies.
    pub latency: Latencies,
    /// All shards of the cluster, as far as this node knows them.
    pub shards: Vec<ShardView>,
}

/// A shard, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ShardView {
    /// Its number.
    pub shard: ShardId,
    /// The member that leads it, if that is known.
    pub leader: Option<NodeId>,
    /// The latest term in which anybody led it.
    pub term: u64,
    /// What it holds; only its leader says so.
    pub held: Option<ShardHeld>,
}

/// What a shard holds, as its leader knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ShardHeld {
    /// How many entries each replica is behind the leader. `None` if it is not connected.
    pub behind: BTreeMap<NodeId, Option<u64>>,
    /// Sessions, connected or not.
    pub sessions: u64,
    /// Sessions that are not connected.
    pub away: u64,
    /// What sessions have subscribed to.
    pub subscriptions: u64,
    /// Retained messages, without those under `$SYS`.
    pub retained: u64,
    /// Messages that are stored, in queues or retained.
    pub messages: u64,
    /// Messages that wait in queues. One that waits for several sessions counts for each.
    pub queued_messages: u64,
    /// Their bytes.
    pub queued_bytes: u64,
    /// The queue that is nearest to its limits, if any has messages.
    pub fullest: Option<FullestQueue>,
}

/// A queue that may soon be full.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FullestQueue {
    /// Whose.
    pub client: ByteString,
    /// How much of its limit is used, in percent.
    pub percent: u8,
}

/// A connected client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClientView {
    /// Its client identifier.
    pub client: ByteString,
    /// Its user, if it has one.
    pub user: Option<ByteString>,
    /// Where it connects from.
    pub address: String,
    /// "3.1.1" (also for 3.1) or "5.0".
    pub protocol: &'static str,
    /// For how long it has been connected, in seconds.
    pub connected_s: u64,
    /// Whether its session ends with the connection.
    pub clean: bool,
    /// Subscriptions of a clean session. Those of others are with their sessions.
    pub subscriptions: u64,
    /// PUBLISH packets from it.
    pub messages_received: u64,
    /// PUBLISH packets to it.
    pub messages_sent: u64,
    /// Bytes from it.
    pub bytes_received: u64,
    /// Bytes to it.
    pub bytes_sent: u64,
    /// Bytes that its socket has not taken yet.
    pub bytes_waiting: u64,
}

/// A session, as far as the shards know it that one node leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SessionView {
    /// The client identifier.
    pub client: ByteString,
    /// The session itself; `None` if another node leads its shard.
    pub home: Option<SessionHome>,
    /// Messages that wait for it.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// A session in its own shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SessionHome {
    /// That shard.
    pub shard: ShardId,
    /// The node that its client is connected to, if it is.
    pub connected_to: Option<NodeId>,
    /// What it has subscribed to.
    pub subscriptions: u64,
    /// In how many seconds it ends, unless its client comes back. `None`: it does not, or is
    /// connected.
    pub expires_in_s: Option<u64>,
}

/// A retained message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RetainedView {
    /// Its topic.
    pub topic: ByteString,
    /// The length of its payload.
    pub bytes: u64,
    /// How the payload begins, if it is text.
    pub text: Option<String>,
    /// The client that has published it.
    pub publisher: ByteString,
}

/// A filter, and how many sessions have subscribed to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SubscriptionView {
    /// The filter.
    pub filter: ByteString,
    /// How many sessions.
    pub subscribers: u64,
}

/// What there is to see of topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TopicsView {
    /// Retained messages of the shards that the node leads, by topic. Only a search finds those
    /// under `$SYS`.
    pub retained: Found<RetainedView>,
    /// Subscriptions of sessions in these shards, and of clean sessions of the node's clients; the
    /// most popular first.
    pub subscriptions: Found<SubscriptionView>,
}

/// How a payload begins, if it is text: for people who look at it.
pub fn beginning(payload: &[u8]) -> Option<String> {
    const SHOWN_BYTES: usize = 100;
    let shown = &payload[..payload.len().min(SHOWN_BYTES)];
    match std::str::from_utf8(shown) {
        Ok(text) => Some(text.to_owned()),
        // A character may be cut in two.
        Err(error) if payload.len() > SHOWN_BYTES && error.error_len().is_none() => {
            std::str::from_utf8(&shown[..error.valid_up_to()]).ok().map(str::to_owned)
        }
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::beginning;

    #[test]
    fn only_text_is_shown_and_no_character_is_cut() {
        assert_eq!(beginning(b"21.5").as_deref(), Some("21.5"));
        assert_eq!(beginning(&[0xFF, 1]), None);
        let long = "é".repeat(80);
        assert_eq!(beginning(long.as_bytes()), Some("é".repeat(50)));
        let odd = format!("x{long}");
        assert_eq!(beginning(odd.as_bytes()), Some(format!("x{}", "é".repeat(49))));
        assert_eq!(beginning("é".as_bytes().split_at(1).0), None, "half a character is no text");
    }
}
