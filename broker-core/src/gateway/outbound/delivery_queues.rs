//! Per-connection queues of outgoing messages.

use crate::base::ids::ShardId;
use crate::base::lazy_box::Empty;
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
pub(crate) struct LocalQueue(pub(crate) VecDeque<Delivery>);

impl Empty for LocalQueue {
    const NOTHING: &'static Self = &LocalQueue(VecDeque::new());
}

/// A connection's QoS 0 messages that wait for the retained messages of new subscriptions, by
/// shard.
#[derive(Debug, Default)]
pub(crate) struct RetainedBarrier {
    pub(crate) shards: BTreeMap<ShardId, ShardBarrier>,
}

#[derive(Debug, Default)]
pub(crate) struct ShardBarrier {
    /// The number of subscriptions whose retained messages may not all have arrived.
    pub(crate) subscriptions: u32,
    pub(crate) deliveries: VecDeque<Delivery>,
}

impl Empty for RetainedBarrier {
    const NOTHING: &'static Self = &RetainedBarrier { shards: BTreeMap::new() };
}

impl RetainedBarrier {
    /// Whether QoS 0 messages from `shard` must be buffered.
    pub(crate) fn holds(&self, shard: ShardId) -> bool {
        self.shards.contains_key(&shard)
    }

    /// Returns the buffer for QoS 0 messages from `shard`, if they are being held back.
    pub(crate) fn of(&mut self, shard: ShardId) -> Option<&mut VecDeque<Delivery>> {
        self.shards.get_mut(&shard).map(|waiting| &mut waiting.deliveries)
    }

    /// Returns the number of buffered messages over all shards.
    pub(crate) fn len(&self) -> usize {
        self.shards.values().map(|waiting| waiting.deliveries.len()).sum()
    }
}

/// A connection's backlog of QoS 0 messages that wait for space in the send buffer.
#[derive(Debug, Default)]
pub(crate) struct Qos0Backlog {
    pub(crate) queue: VecDeque<Delivery>,
    /// When the backlog became non-empty or the socket last accepted bytes, whichever is later.
    pub(crate) since: Instant,
}

impl Empty for Qos0Backlog {
    const NOTHING: &'static Self = &Qos0Backlog { queue: VecDeque::new(), since: Instant::ZERO };
}

impl Qos0Backlog {
    /// Whether the backlog is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the number of messages in the backlog.
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Records that the socket has accepted bytes, which resets the stall timeout.
    pub(crate) fn note_taken(&mut self, now: Instant) {
        self.since = now;
    }
}
