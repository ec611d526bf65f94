//! The clean-session queue: a single queue that a shard keeps for all clean sessions of one gateway.
//!
//! The gateway tracks the subscriptions of the individual sessions, so the clean-session queue stores no QoS,
//! identifiers or options. From feature level 4 on, it never drops a message: backpressure on publishers
//! and on new subscriptions bounds it, and the gateway applies the limits of each session.

use super::apply_result::SideEffect;
use super::entry::QueueLimits;
use super::message_store::MessageStore;
use super::request_id::{GatewayId, UnloggedPublishId};
use crate::base::ids::{Offset, QueuePos};
use crate::base::shared_map::SharedMap;
use crate::base::shared_queue::SharedQueue;
use crate::event::DropReason;
use crate::topic::trie::SubscriptionTrie;
use crate::topic::{TopicFilter, TopicName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Once a gateway's queue holds this many retained messages, subscriptions that match many more must wait.
pub(crate) const RETAINED_WINDOW: u64 = 4_096;
/// A subscription that matches at most this many retained messages gets `SMALL_RETAINED_WINDOW`.
pub(crate) const SMALL_SUBSCRIPTION: u64 = 64;
/// The higher threshold for subscriptions with few retained messages, so that large ones do not starve them.
const SMALL_RETAINED_WINDOW: u64 = 16 * RETAINED_WINDOW;

/// The length of a gateway's queue for clean sessions at which backpressure is applied to publishers.
const CONGESTED_MESSAGES: u64 = 16_384;
const CONGESTED_BYTES: u64 = 256 << 20;

/// A message for the clean sessions of a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanQueueEntry {
    /// The message's offset in the shard's message store.
    pub offset: Offset,
    /// For a retained message, the gateway's ID of the SUBSCRIBE that requested it. `None` for a
    /// message to all matching subscribers.
    pub tag: Option<u64>,
}

/// The subscriptions and queued messages that a shard holds for one gateway's clean sessions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CleanSessionQueue {
    /// The number of sessions subscribed to each filter.
    filters: SharedMap<TopicFilter, u32>,
    base: QueuePos,
    entries: SharedQueue<CleanQueueEntry>,
    /// The number of retained messages in the queue. Recomputed by [`CleanSessionQueues::new`].
    #[serde(skip)]
    retained: u64,
    bytes: u64,
}

impl CleanSessionQueue {
    /// The first position that the gateway has not acknowledged.
    pub fn base(&self) -> QueuePos {
        self.base
    }

    /// The position that the next message will get.
    pub fn tail(&self) -> QueuePos {
        QueuePos(self.base.0 + self.entries.len() as u64)
    }

    /// The entry at `position`; `None` outside `base..tail`.
    pub fn get(&self, position: QueuePos) -> Option<&CleanQueueEntry> {
        let index = position.0.checked_sub(self.base.0)?;
        self.entries.get(usize::try_from(index).ok()?)
    }

    /// The number of queued messages and their total size in bytes.
    pub fn backlog(&self) -> (u64, u64) {
        (self.entries.len() as u64, self.bytes)
    }

    /// The filters with at least one subscriber.
    pub fn filters(&self) -> impl Iterator<Item = &TopicFilter> {
        self.filters.iter().map(|(filter, _)| filter)
    }

    /// The number of subscribers of each filter.
    pub fn subscriber_counts(&self) -> impl Iterator<Item = (&TopicFilter, u32)> {
        self.filters.iter().map(|(filter, count)| (filter, *count))
    }

    /// Whether the publishers of further messages must wait for the gateway.
    pub(crate) fn is_congested(&self) -> bool {
        self.entries.len() as u64 - self.retained >= threshold!(CleanQueueMessages, CONGESTED_MESSAGES)
            || self.bytes >= CONGESTED_BYTES
    }

    /// Whether a subscription may add `count` retained messages now.
    pub(super) fn admits_retained(&self, count: u64) -> bool {
        match count {
            0 => true,
            1..=SMALL_SUBSCRIPTION => {
                self.retained < threshold!(CleanRetainedMessages, SMALL_RETAINED_WINDOW)
            }
            _ => self.retained < threshold!(CleanRetainedMessages, RETAINED_WINDOW),
        }
    }

    fn count_retained(&self) -> u64 {
        self.iter().filter(|entry| entry.tag.is_some()).count() as u64
    }

    /// Adds a subscriber to `filter`. True if it is the first.
    pub(super) fn subscribe(&mut self, filter: &TopicFilter) -> bool {
        // Most filters are new, and need only this search.
        let Some(count) = self.filters.insert(filter.clone(), 1) else { return true };
        self.filters.insert(filter.clone(), count + 1);
        false
    }

    /// Removes a subscriber from `filter`. True if it was the last.
    pub(super) fn unsubscribe(&mut self, filter: &TopicFilter) -> bool {
        let Some(count) = self.filters.get_mut(filter) else { return false };
        *count -= 1;
        let is_last = *count == 0;
        if is_last {
            self.filters.remove(filter);
        }
        is_last
    }

    pub(super) fn push(&mut self, entry: CleanQueueEntry, bytes: u64) {
        self.entries.push_back(entry);
        self.bytes += bytes;
        self.retained += u64::from(entry.tag.is_some());
    }

    /// Removes the first entry if its position is below `upto`, and returns its offset.
    pub(super) fn pop_below(&mut self, upto: QueuePos, bytes: impl Fn(Offset) -> u64) -> Option<Offset> {
        if self.base >= upto {
            return None;
        }
        let entry = self.entries.pop_front()?;
        self.base = self.base.next();
        self.bytes -= bytes(entry.offset);
        self.retained -= u64::from(entry.tag.is_some());
        Some(entry.offset)
    }

    /// The fields, in snapshot order.
    pub(super) fn parts(
        &self,
    ) -> (&SharedMap<TopicFilter, u32>, QueuePos, &SharedQueue<CleanQueueEntry>, u64) {
        (&self.filters, self.base, &self.entries, self.bytes)
    }

    /// All entries, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &CleanQueueEntry> {
        self.entries.iter()
    }
}

/// The IDs of queued messages that were first tried as unlogged publishes, keyed by gateway and
/// queue position. The gateway uses the ID to avoid delivering such a message twice.
pub(super) type UnloggedIds = SharedMap<(GatewayId, QueuePos), UnloggedPublishId>;

/// The clean-session queues of all gateways that subscribe to a shard's topics.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CleanSessionQueues {
    by_gateway: BTreeMap<GatewayId, CleanSessionQueue>,
    /// Marks the queued messages that may already have been delivered without a log entry.
    unlogged_ids: UnloggedIds,
    /// An index of the queues' filters.
    routes: SubscriptionTrie<GatewayId, ()>,
}

impl CleanSessionQueues {
    pub(super) fn new(
        mut by_gateway: BTreeMap<GatewayId, CleanSessionQueue>,
        unlogged_ids: UnloggedIds,
    ) -> Self {
        let mut routes = SubscriptionTrie::new();
        for (gateway, clean_queue) in &mut by_gateway {
            clean_queue.retained = clean_queue.count_retained();
            for filter in clean_queue.filters() {
                routes.insert(filter, *gateway, ());
            }
        }
        CleanSessionQueues { by_gateway, unlogged_ids, routes }
    }

    pub(super) fn by_gateway(&self) -> &BTreeMap<GatewayId, CleanSessionQueue> {
        &self.by_gateway
    }

    pub(super) fn unlogged_ids(&self) -> &UnloggedIds {
        &self.unlogged_ids
    }

    /// The gateways with a filter that matches `topic`, in ascending order.
    pub(super) fn subscribers(&self, topic: &TopicName) -> Vec<GatewayId> {
        let mut gateways = Vec::new();
        if !self.routes.is_empty() {
            self.routes.for_each_match(topic, |gateway, ()| gateways.push(*gateway));
            gateways.sort_unstable();
            gateways.dedup();
        }
        gateways
    }

    /// Counts one more subscriber to `filter` at a gateway, creating its queue if necessary.
    pub(super) fn subscribe(&mut self, gateway: GatewayId, filter: &TopicFilter) {
        if self.by_gateway.entry(gateway).or_default().subscribe(filter) {
            self.routes.insert(filter, gateway, ());
        }
    }

    /// Reverses one [`CleanSessionQueues::subscribe`].
    pub(super) fn unsubscribe(&mut self, gateway: GatewayId, filter: &TopicFilter) {
        if self.by_gateway.get_mut(&gateway).is_some_and(|clean_queue| clean_queue.unsubscribe(filter)) {
            self.routes.remove(filter, &gateway);
        }
    }

    /// Appends a message to a gateway's queue. If the queue has reached `limits`, the message is dropped
    /// with a recorded reason.
    pub(super) fn enqueue(
        &mut self,
        gateway: GatewayId,
        entry: CleanQueueEntry,
        unlogged_id: Option<UnloggedPublishId>,
        messages: &mut MessageStore,
        limits: Option<&QueueLimits>,
        effects: &mut Vec<SideEffect>,
    ) {
        let Some(clean_queue) = self.by_gateway.get_mut(&gateway) else { return };
        let message = messages.get(entry.offset);
        let (count, bytes) = clean_queue.backlog();
        let size = message.size();
        if limits.is_some_and(|limits| {
            count >= u64::from(limits.queue_messages_max) || bytes + size > limits.queue_bytes_max
        }) {
            let message = message.clone();
            effects.push(SideEffect::Dropped { client_id: None, message, reason: DropReason::QueueFull });
            return;
        }
        if let Some(unlogged_id) = unlogged_id {
            self.unlogged_ids.insert((gateway, clean_queue.tail()), unlogged_id);
        }
        clean_queue.push(entry, size);
        messages.retain(entry.offset);
        effects.push(SideEffect::CleanReady(gateway));
    }

    /// Discards the positions below `upto` from a gateway's queue.
    pub(super) fn acknowledge(&mut self, gateway: GatewayId, upto: QueuePos, messages: &mut MessageStore) {
        let Some(clean_queue) = self.by_gateway.get_mut(&gateway) else { return };
        let mut position = clean_queue.base();
        while let Some(offset) = clean_queue.pop_below(upto, |offset| messages.get(offset).size()) {
            messages.release(offset);
            if !self.unlogged_ids.is_empty() {
                self.unlogged_ids.remove(&(gateway, position));
            }
            position = position.next();
        }
    }

    /// Removes the queues of the gateway ID `lost` and of the IDs that its node used before a
    /// restart or lost lease.
    pub(super) fn remove_gateway(&mut self, lost: GatewayId, messages: &mut MessageStore) {
        for (gateway, clean_queue) in self.by_gateway.extract_if(.., |gateway, _| gateway.is_covered_by(lost))
        {
            for filter in clean_queue.filters() {
                self.routes.remove(filter, &gateway);
            }
            for (position, entry) in (clean_queue.base().0..).map(QueuePos).zip(clean_queue.iter()) {
                messages.release(entry.offset);
                self.unlogged_ids.remove(&(gateway, position));
            }
        }
    }

    /// Asserts that the backlog sizes and the indexes agree with the queues.
    pub(super) fn check(&self, messages: &MessageStore) {
        for (gateway, clean_queue) in &self.by_gateway {
            let bytes: u64 = clean_queue.iter().map(|entry| messages.get(entry.offset).size()).sum();
            assert_eq!(clean_queue.backlog().1, bytes, "backlog of gateway {gateway}");
            assert_eq!(
                clean_queue.retained,
                clean_queue.count_retained(),
                "retained messages of gateway {gateway}"
            );
            let is_routed = |filter| self.routes.get(filter, gateway).is_some();
            assert!(clean_queue.filters().all(is_routed), "a filter of gateway {gateway} has no route");
        }
        let filters = self.by_gateway.values().map(|clean_queue| clean_queue.filters().count());
        assert_eq!(self.routes.len(), filters.sum::<usize>(), "number of hub routes");
        for ((gateway, position), _) in self.unlogged_ids.iter() {
            let entry = self.by_gateway.get(gateway).and_then(|clean_queue| clean_queue.get(*position));
            assert!(entry.is_some(), "an unlogged publish ID of gateway {gateway} has no queued message");
        }
    }
}
