//! The entries that the admin API reads from a node. They borrow from its state.

use super::ClientView;
use crate::base::ids::{ConnId, NodeId, ShardId};
use crate::codec::packet::SubscriptionOptions;
use crate::topic::{TopicFilter, TopicName};

/// A connected client: its [`ClientView`], and the settings that the view omits.
#[derive(Debug)]
pub struct ClientEntry<'n> {
    /// The connection's identity and counters.
    pub view: ClientView,
    /// The negotiated keep alive in seconds; 0 if it is disabled.
    pub keep_alive_s: u16,
    /// The topic of the will.
    pub will_topic: Option<&'n TopicName>,
    /// The subscriptions of a clean session, except shared ones.
    pub subscriptions: Vec<(&'n TopicFilter, SubscriptionOptions)>,
}

/// A session in its home shard.
#[derive(Clone, Copy, Debug)]
pub struct SessionEntry<'n> {
    /// The client identifier.
    pub client: &'n str,
    /// The user who owns the session.
    pub user: Option<&'n str>,
    /// The home shard.
    pub shard: ShardId,
    /// The node that the client is connected to.
    pub connected_to: Option<NodeId>,
    /// Whether the session outlives its connection.
    pub is_durable: bool,
    /// The session expiry interval in seconds; `None` if the session never expires.
    pub expiry_s: Option<u32>,
    /// The time since the client disconnected. `None` if it is connected, or the time is unknown.
    pub offline_ms: Option<u64>,
    /// The number of subscriptions that the shard stores.
    pub subscriptions: u64,
}

/// The part of a session's queue that one shard holds.
#[derive(Clone, Copy, Debug)]
pub struct QueueEntry<'n> {
    /// The client identifier.
    pub client: &'n str,
    /// The number of unacknowledged messages.
    pub messages: u64,
    /// Their total size.
    pub bytes: u64,
}

/// A shared subscription that has a queue of its own.
#[derive(Clone, Debug)]
pub struct SharedGroupEntry<'n> {
    /// The filter, with `$share/NAME/`. It is also the `client` of the group's [`QueueEntry`]s.
    pub name: String,
    /// The first shard in which the filter can match.
    pub shard: ShardId,
    /// The client identifiers of the members, each with whether it is connected.
    pub members: Vec<(&'n str, bool)>,
}

/// The time that a redirected client has to reconnect, in seconds.
pub const RECONNECT_TIME_S: u32 = 30;

/// The harm that a reconnect within [`RECONNECT_TIME_S`] can do to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReconnectRisk {
    /// The session can expire, or the client would not resume it.
    Session,
    /// The client's will message can be published.
    Will,
    /// The connection has carried QoS 0 messages, which are neither queued nor resent.
    Qos0,
}

/// A connection that can be redirected to another node.
#[derive(Clone, Copy, Debug)]
pub struct RedirectCandidate<'n> {
    /// The connection.
    pub conn: ConnId,
    /// The client identifier.
    pub client: &'n str,
    /// The remote address.
    pub address: &'n str,
    /// The first known way in which a reconnect could harm the client, if any.
    pub risk: Option<ReconnectRisk>,
}
