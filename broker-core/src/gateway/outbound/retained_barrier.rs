//! Keeps live QoS 0 messages from overtaking the retained messages of a new subscription. Retained
//! messages arrive through a queue or a [cursor](super::retained_pacing), which QoS 0 messages bypass.

use super::delivery_queues::Delivery;
use crate::base::ids::{ConnId, QueuePos, ShardId};
use crate::base::lazy_box::StaticEmpty;
use crate::codec::packet::QoS;
use crate::gateway::intent::ClientIntent;
use crate::shard::retained_op::RetainedOp;
use crate::topic::TopicFilter;
use std::collections::{BTreeMap, VecDeque};

/// A connection's QoS 0 messages that wait for the retained messages of new subscriptions, by
/// shard.
#[derive(Debug, Default)]
pub(crate) struct RetainedBarrier {
    shards: BTreeMap<ShardId, ShardBarrier>,
    /// The cursors whose last batch has not been sent, oldest first.
    pub(super) cursors: Vec<PacedRetainedCursor>,
}

#[derive(Debug, Default)]
struct ShardBarrier {
    /// The number of subscriptions whose first batch of retained messages may not have arrived.
    subscriptions: u32,
    /// Whether any of `deliveries` was buffered while a cursor was open.
    is_behind_cursor: bool,
    deliveries: VecDeque<Delivery>,
}

/// The gateway's state of a retained cursor.
#[derive(Debug)]
pub(super) struct PacedRetainedCursor {
    pub(super) shard: ShardId,
    /// `None` stands for all cursors of a durable session in the shard.
    pub(super) clean: Option<CleanSessionCursor>,
    pub(super) batch: RetainedBatch,
}

/// The subscription of a clean session's cursor.
#[derive(Debug)]
pub(crate) struct CleanSessionCursor {
    pub(crate) tag: u64,
    pub(crate) filter: TopicFilter,
    /// The granted QoS and No Local.
    pub(crate) options: (QoS, bool),
}

/// The state of a cursor's latest batch.
#[derive(Clone, Copy, Debug)]
pub(super) enum RetainedBatch {
    /// `is_stale` is set if the shard may have opened another cursor after it answered the request.
    Requested { is_stale: bool },
    /// `end` is the position after the batch in a durable session's queue.
    Arrived { end: QueuePos, is_last: bool },
}

impl StaticEmpty for RetainedBarrier {
    const NOTHING: &'static Self = &RetainedBarrier { shards: BTreeMap::new(), cursors: Vec::new() };
}

impl RetainedBarrier {
    /// Records a new subscription whose retained messages from `shard` are pending.
    pub(crate) fn raise(&mut self, shard: ShardId) {
        self.shards.entry(shard).or_default().subscriptions += 1;
    }

    /// Records that the first batch of one subscription has arrived from `shard`.
    pub(super) fn lower(&mut self, shard: ShardId) {
        if let Some(barrier) = self.shards.get_mut(&shard) {
            barrier.subscriptions -= 1;
        }
    }

    /// Takes the buffered messages from `shard`, unless they must still wait.
    pub(super) fn release(&mut self, shard: ShardId) -> Option<VecDeque<Delivery>> {
        if self.shards.get(&shard)?.subscriptions > 0 || self.has_cursor(shard) {
            return None;
        }
        self.shards.remove(&shard).map(|barrier| barrier.deliveries)
    }

    /// Whether the first batches of all subscriptions have arrived.
    pub(super) fn is_down(&self) -> bool {
        self.shards.values().all(|barrier| barrier.subscriptions == 0)
    }

    /// Whether QoS 0 messages from `shard` must be buffered.
    pub(crate) fn holds(&self, shard: ShardId) -> bool {
        self.shards.contains_key(&shard) || self.has_cursor(shard)
    }

    /// Whether messages that a subscription lowers to QoS 0 must be buffered too. The wait for a cursor can
    /// be long, and they would pass the older QoS 0 messages of their topic.
    pub(super) fn holds_downgraded(&self, shard: ShardId) -> bool {
        self.has_cursor(shard) || self.shards.get(&shard).is_some_and(|barrier| barrier.is_behind_cursor)
    }

    pub(crate) fn has_cursor(&self, shard: ShardId) -> bool {
        self.cursors.iter().any(|cursor| cursor.shard == shard)
    }

    pub(crate) fn has_cursors(&self) -> bool {
        !self.cursors.is_empty()
    }

    /// The latest batch of the clean subscription `tag`, or of the durable session.
    pub(super) fn batch_mut(&mut self, shard: ShardId, tag: Option<u64>) -> Option<&mut RetainedBatch> {
        let mut cursors = self.cursors.iter_mut().filter(|cursor| cursor.shard == shard);
        cursors.find(|it| it.clean.as_ref().map(|clean| clean.tag) == tag).map(|it| &mut it.batch)
    }

    /// The requests that close a clean session's cursors for `filter`, or all of them.
    pub(crate) fn close_requests(
        &self,
        conn: ConnId,
        filter: Option<&TopicFilter>,
    ) -> impl Iterator<Item = ClientIntent> {
        self.cursors.iter().filter_map(move |cursor| {
            let clean =
                cursor.clean.as_ref().filter(|it| filter.is_none_or(|filter| it.filter == *filter))?;
            Some(ClientIntent::Retained {
                conn,
                shard: cursor.shard,
                op: RetainedOp::CloseClean { tag: clean.tag },
            })
        })
    }

    /// Returns the buffer for QoS 0 messages from `shard`, if they must wait for retained messages.
    pub(crate) fn buffer_mut(&mut self, shard: ShardId) -> Option<&mut VecDeque<Delivery>> {
        if self.has_cursor(shard) {
            marker!(HeldBehindRetainedCursor);
            self.shards.entry(shard).or_default().is_behind_cursor = true;
        }
        self.shards.get_mut(&shard).map(|barrier| &mut barrier.deliveries)
    }

    /// Iterates over the buffered messages of all shards.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Delivery> {
        self.shards.values().flat_map(|barrier| &barrier.deliveries)
    }

    /// Returns the number of buffered messages over all shards.
    pub(crate) fn len(&self) -> usize {
        self.shards.values().map(|barrier| barrier.deliveries.len()).sum()
    }
}
