//! The state that a connection has while its [response barrier](super::response_barrier) or its
//! [SUBACK barrier](super::suback_barrier) is up.

use super::delivery_queues::Delivery;
use crate::base::time::Instant;
use crate::codec::packet::Packet;
use crate::shard::ShardSet;
use crate::topic::trie::SubscriptionTrie;
use std::cell::Cell;
use std::rc::Rc;

/// The responses that wait for earlier messages. It exists only while the barrier is up.
#[derive(Debug)]
pub(crate) struct ResponseBarrier {
    pub(super) deadline: Instant,
    /// The shards whose leaders have not yet confirmed that they have pushed the session's queue.
    pub(super) awaited: ShardSet,
    pub(super) responses: Vec<Packet>,
    /// Whether the responses have stopped waiting. The next delivery pass removes the barrier.
    pub(super) is_abandoned: bool,
}

impl ResponseBarrier {
    /// Whether `packet` must wait. PUBREL belongs to a delivery, and a SUBSCRIBE is not even routed while
    /// the barrier is up.
    pub(crate) fn holds(&self, packet: &Packet) -> bool {
        use Packet::{PingResp, PubAck, PubComp, PubRec, UnsubAck};
        !self.is_abandoned && matches!(packet, PubAck(_) | PubRec(_) | PubComp(_) | UnsubAck(_) | PingResp)
    }
}

/// The messages that wait for a SUBACK. Those of a shard's queue wait in that queue instead.
#[derive(Debug)]
pub(crate) struct SubackBarrier {
    pub(super) filters: SubscriptionTrie<(), ()>,
    /// Whether the connection had subscriptions before. A message from a shard's queue implies that.
    pub(super) has_older_subscriptions: bool,
    /// Set once a message waits that an older subscription may be owed.
    pub(super) deadline: Option<Instant>,
    pub(super) deliveries: Vec<Delivery>,
    /// The number of `deliveries` without RETAIN.
    pub(super) live: u32,
    /// The memory that `deliveries` keep alive.
    pub(super) bytes: u64,
    /// The sum of `bytes` over all barriers of the node.
    pub(super) node_bytes: Rc<Cell<u64>>,
}

impl Drop for SubackBarrier {
    fn drop(&mut self) {
        self.node_bytes.update(|sum| sum - self.bytes);
    }
}

impl SubackBarrier {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether a message waits that an older subscription may be owed.
    pub(crate) fn has_deadline(&self) -> bool {
        self.deadline.is_some()
    }
}
