//! The state that a connection has while its [response barrier](super::response_barrier) or its
//! [SUBACK barrier](super::suback_barrier) is up.

use super::delivery_queues::Delivery;
use crate::base::time::Instant;
use crate::codec::packet::Packet;
use crate::shard::ShardSet;
use crate::topic::trie::SubscriptionTrie;
use std::cell::Cell;
use std::rc::Rc;

/// Holds back a connection's responses until the queued or retained messages that precede them are sent.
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
    /// Whether `packet` must be held back. PUBREL never is, because it is part of a message delivery. No
    /// SUBACK can occur, because SUBSCRIBE packets wait while the barrier exists.
    pub(crate) fn holds(&self, packet: &Packet) -> bool {
        use Packet::{PingResp, PubAck, PubComp, PubRec, UnsubAck};
        !self.is_abandoned && matches!(packet, PubAck(_) | PubRec(_) | PubComp(_) | UnsubAck(_) | PingResp)
    }
}

/// Holds back a new subscription's messages until its SUBACK is sent. Messages from a shard's queue stay in
/// that queue instead.
#[derive(Debug)]
pub(crate) struct SubackBarrier {
    pub(super) filters: SubscriptionTrie<(), ()>,
    /// Whether the connection had subscriptions before this SUBSCRIBE. Receiving a message from a shard's
    /// queue implies that it had.
    pub(super) has_older_subscriptions: bool,
    /// When to stop waiting for the SUBACK. Set once a held message may also match an older subscription.
    pub(super) deadline: Option<Instant>,
    pub(super) deliveries: Vec<Delivery>,
    /// The number of `deliveries` without RETAIN.
    pub(super) live: u32,
    /// The memory used by the messages in `deliveries`.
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

    /// Whether the wait has a timeout, because a held message may also match an older subscription.
    pub(crate) fn has_deadline(&self) -> bool {
        self.deadline.is_some()
    }
}
