//! Per-connection queues of outgoing messages.

use crate::base::ids::ShardId;
use crate::base::seldom::Nothing;
use crate::base::time::Instant;
use crate::codec::packet::QoS;
use crate::message::Message;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// A message queued at a connection, with its delivery options.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The message.
    pub message: Rc<Message>,
    /// The QoS to deliver with.
    pub qos: QoS,
    /// The RETAIN flag to send.
    pub retain: bool,
    /// Subscription identifiers to send.
    pub subscription_ids: Vec<u32>,
}

/// A clean session's FIFO queue of QoS 1 and 2 messages that are not sent yet.
#[derive(Debug, Default)]
pub(super) struct LocalQueue(pub(super) VecDeque<Delivery>);

impl Nothing for LocalQueue {
    const NOTHING: &'static Self = &LocalQueue(VecDeque::new());
}

/// A connection's QoS 0 messages that wait for the retained messages of new subscriptions, by
/// shard.
#[derive(Debug, Default)]
pub(super) struct RetainedBarrier {
    pub(super) shards: BTreeMap<ShardId, ShardBarrier>,
}

#[derive(Debug, Default)]
pub(super) struct ShardBarrier {
    /// The number of subscriptions whose retained messages may not all have arrived.
    pub(super) subscriptions: u32,
    pub(super) deliveries: VecDeque<Delivery>,
}

impl Nothing for RetainedBarrier {
    const NOTHING: &'static Self = &RetainedBarrier { shards: BTreeMap::new() };
}

impl RetainedBarrier {
    /// Whether QoS 0 messages from `shard` must be buffered.
    pub(super) fn holds(&self, shard: ShardId) -> bool {
        self.shards.contains_key(&shard)
    }

    /// Returns the buffer for QoS 0 messages from `shard`, if they are being held back.
    pub(super) fn of(&mut self, shard: ShardId) -> Option<&mut VecDeque<Delivery>> {
        self.shards.get_mut(&shard).map(|waiting| &mut waiting.deliveries)
    }

    /// Returns the number of buffered messages over all shards.
    pub(super) fn len(&self) -> usize {
        self.shards.values().map(|waiting| waiting.deliveries.len()).sum()
    }
}

/// A connection's backlog of QoS 0 messages that wait for space in the send buffer.
#[derive(Debug, Default)]
pub(super) struct Qos0Backlog {
    pub(super) queue: VecDeque<Delivery>,
    /// When the backlog became non-empty or the socket last accepted bytes, whichever is later.
    pub(super) since: Instant,
}

impl Nothing for Qos0Backlog {
    const NOTHING: &'static Self = &Qos0Backlog { queue: VecDeque::new(), since: Instant::ZERO };
}

impl Qos0Backlog {
    /// Whether the backlog is empty.
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the number of messages in the backlog.
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Records that the socket has accepted bytes, which resets the stall timeout.
    pub(super) fn note_taken(&mut self, now: Instant) {
        self.since = now;
    }
}
