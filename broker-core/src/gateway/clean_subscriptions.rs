//! The subscription of a connected clean session, and the paths by which its messages arrive.

use crate::base::ids::ShardId;
use crate::shard::ShardSet;
use crate::shard::session::Subscription;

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

    /// Activates the subscription for messages from `shard` that arrive by `path`.
    pub(super) fn activated(mut self, shard: ShardId, path: DeliveryPath) -> Self {
        match path {
            DeliveryPath::Queued => self.queued.insert(shard),
            DeliveryPath::Unlogged => self.passing.insert(shard),
        };
        self
    }

    pub(super) fn is_active(&self, shard: ShardId, path: DeliveryPath) -> bool {
        match path {
            DeliveryPath::Queued => self.queued.contains(shard),
            DeliveryPath::Unlogged => self.passing.contains(shard),
        }
    }
}
