//! Keeps live QoS 0 messages from overtaking the retained messages of a new subscription. Retained
//! messages arrive through the shard's queue for this gateway, which QoS 0 messages bypass.

use super::delivery_queues::Delivery;
use crate::base::ids::ShardId;
use crate::base::lazy_box::Empty;
use std::collections::{BTreeMap, VecDeque};

/// A connection's QoS 0 messages that wait for the retained messages of new subscriptions, by
/// shard.
#[derive(Debug, Default)]
pub(crate) struct RetainedBarrier {
    shards: BTreeMap<ShardId, ShardBarrier>,
}

#[derive(Debug, Default)]
struct ShardBarrier {
    /// The number of subscriptions whose retained messages may not all have arrived.
    subscriptions: u32,
    deliveries: VecDeque<Delivery>,
}

impl Empty for RetainedBarrier {
    const NOTHING: &'static Self = &RetainedBarrier { shards: BTreeMap::new() };
}

impl RetainedBarrier {
    /// Records a new subscription whose retained messages from `shard` are pending.
    pub(crate) fn raise(&mut self, shard: ShardId) {
        self.shards.entry(shard).or_default().subscriptions += 1;
    }

    /// Records that the retained messages of one subscription have arrived from `shard`. After the
    /// last pending subscription, returns the buffered messages.
    pub(super) fn lower(&mut self, shard: ShardId) -> Option<VecDeque<Delivery>> {
        let barrier = self.shards.get_mut(&shard)?;
        barrier.subscriptions -= 1;
        if barrier.subscriptions > 0 {
            return None;
        }
        self.shards.remove(&shard).map(|barrier| barrier.deliveries)
    }

    /// Whether the retained messages of all subscriptions have arrived.
    pub(super) fn is_down(&self) -> bool {
        self.shards.is_empty()
    }

    /// Whether QoS 0 messages from `shard` must be buffered.
    pub(crate) fn holds(&self, shard: ShardId) -> bool {
        self.shards.contains_key(&shard)
    }

    /// Returns the buffer for QoS 0 messages from `shard`, if they must wait for retained messages.
    pub(crate) fn buffer_mut(&mut self, shard: ShardId) -> Option<&mut VecDeque<Delivery>> {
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
