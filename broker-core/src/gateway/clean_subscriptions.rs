//! The gateway's subscription index, which matches messages to connected clean sessions.
//!
//! A shard keeps a single *clean-session queue* for all clean sessions of a gateway. The gateway uses this
//! index to distribute each message from the shard among those sessions.

use crate::base::ids::{ConnId, ShardId};
use crate::codec::packet::QoS;
use crate::message::Message;
use crate::shard::ShardSet;
use crate::shard::session::Subscription;
use crate::topic::TopicFilter;
use crate::topic::trie::SubscriptionTrie;

/// How to deliver a message on one connection. Overlapping subscriptions give the highest QoS and
/// all identifiers. \[MQTT-3.3.4-2, -3\]
#[derive(Debug)]
pub struct DeliveryRoute {
    /// The connection.
    pub conn: ConnId,
    /// The QoS to deliver with.
    pub qos: QoS,
    /// The RETAIN flag to send.
    pub retain: bool,
    /// Subscription identifiers to send.
    pub subscription_ids: Vec<u32>,
}

/// The subscriptions of the connected clean sessions.
#[derive(Debug)]
pub struct CleanSubscriptions {
    routes: SubscriptionTrie<ConnId, CleanSubscription>,
}

/// The path by which a message reaches the gateway from its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryPath {
    /// The message goes through the queue that the shard keeps for all clean sessions of this
    /// gateway.
    Queued,
    /// The message is sent directly, bypassing the queue that the shard keeps for this gateway.
    /// This applies to QoS 0 messages, publishes that skip the Raft log, and all messages on a
    /// single-shard node.
    Unlogged,
}

/// A clean session's subscription, and the shards for which it is active. It is activated
/// separately for each shard and [`DeliveryPath`], so that it does not match messages that were
/// published before the shard recorded it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CleanSubscription {
    /// The subscription's options and identifier.
    pub subscription: Subscription,
    /// The shards that have recorded the subscription. The subscription matches messages that
    /// arrive from these shards by [`DeliveryPath::Unlogged`].
    pub passing: ShardSet,
    /// The shards whose queue for this gateway has been delivered up to the position at which the
    /// subscription starts. The subscription matches messages that arrive from these shards by
    /// [`DeliveryPath::Queued`].
    pub queued: ShardSet,
}

impl CleanSubscription {
    /// Creates a subscription that matches no messages until it is activated for a shard.
    pub(crate) fn new(subscription: Subscription) -> Self {
        CleanSubscription { subscription, passing: ShardSet::default(), queued: ShardSet::default() }
    }

    /// Activates the subscription for messages from `shard` that arrive by `path`. Returns false if
    /// it was already active.
    pub(crate) fn activate(&mut self, shard: ShardId, path: DeliveryPath) -> bool {
        self.shards(path).insert(shard)
    }

    fn is_active(&self, shard: ShardId, path: DeliveryPath) -> bool {
        match path {
            DeliveryPath::Queued => self.queued.contains(shard),
            DeliveryPath::Unlogged => self.passing.contains(shard),
        }
    }

    fn shards(&mut self, path: DeliveryPath) -> &mut ShardSet {
        match path {
            DeliveryPath::Queued => &mut self.queued,
            DeliveryPath::Unlogged => &mut self.passing,
        }
    }
}

impl CleanSubscriptions {
    /// Creates an empty index.
    pub(crate) fn new() -> Self {
        CleanSubscriptions { routes: SubscriptionTrie::new() }
    }

    /// Adds or replaces a subscription.
    pub(crate) fn subscribe(&mut self, conn: ConnId, filter: &TopicFilter, entry: CleanSubscription) {
        self.routes.insert(filter, conn, entry);
    }

    /// Removes a subscription.
    pub(crate) fn unsubscribe(&mut self, conn: ConnId, filter: &TopicFilter) {
        self.routes.remove(filter, &conn);
    }

    /// Fills `found` with one route for each connection that receives `message`, ordered by
    /// connection. Skips the subscriptions for which `excludes` returns true.
    pub fn routes(
        &self,
        message: &Message,
        (shard, path): (ShardId, DeliveryPath),
        excludes: impl Fn(ConnId, &Subscription) -> bool,
        found: &mut Vec<DeliveryRoute>,
    ) {
        found.clear();
        if self.routes.is_empty() {
            return;
        }
        self.routes.for_each_match(&message.topic, |conn, entry| {
            if !entry.is_active(shard, path) {
                return;
            }
            let subscription = &entry.subscription;
            if excludes(*conn, subscription) {
                return;
            }
            found.push(DeliveryRoute {
                conn: *conn,
                qos: message.qos.min(subscription.options.qos),
                retain: message.retain && subscription.options.retain_as_published,
                subscription_ids: subscription.id.into_iter().collect(),
            });
        });
        if found.is_sorted_by(|a, b| a.conn < b.conn) {
            return;
        }
        found.sort_by_key(|route| route.conn);
        found.dedup_by(|later, kept| {
            let same = later.conn == kept.conn;
            if same {
                kept.merge(later);
            }
            same
        });
    }
}

impl Default for CleanSubscriptions {
    fn default() -> Self {
        CleanSubscriptions::new()
    }
}

impl DeliveryRoute {
    fn merge(&mut self, other: &mut DeliveryRoute) {
        self.qos = self.qos.max(other.qos);
        self.retain |= other.retain;
        self.subscription_ids.append(&mut other.subscription_ids);
    }
}
