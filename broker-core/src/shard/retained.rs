//! The retained messages of a shard's topics.
//!
//! Retained messages are part of the shard state, so they are replicated like the rest of it: each
//! replica stores a message when it applies the publish from the shard's log, and a lagging replica
//! receives the messages in a snapshot. Federated nodes share no log, and use
//! `architecture/federated/routes.rs` instead.

use super::deadlines::{Deadlines, TimeoutAction};
use super::entry::QueueLimits;
use super::late_wills::RetainedWrites;
use super::message_store::MessageStore;
use super::queue::{Queue, QueueSlot, QueuedMessage};
use super::retained_cursors::RetainedSource;
use crate::base::collect::CollectBTree as _;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::Offset;
use crate::base::incremental::{ITEM_WORK, StepBudget};
use crate::base::shared_map::SharedMap;
use crate::base::time::{Duration, WallTime};
use crate::codec::packet::QoS;
use crate::membership::ShardMap;
use crate::message::Message;
use crate::message::marks::ResendReason;
use crate::topic::{RetainedTopics, TopicFilter, TopicName};
use crc32c::crc32c;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The retained message of each topic, as a reference into the shard's [`MessageStore`].
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RetainedMessages {
    by_topic: RetainedTopics<Offset>,
    /// The total size of the retained messages.
    bytes: u64,
    /// The number of retained messages under `$SYS`.
    system_count: usize,
    writes: RetainedWrites,
    /// The checksum of the different payload that each retained message has replaced, from feature level 5 on.
    pub(super) replaced: SharedMap<Offset, u32>,
}

impl RetainedMessages {
    pub(super) fn new() -> Self {
        let (writes, replaced) = Default::default();
        RetainedMessages { by_topic: RetainedTopics::new(), bytes: 0, system_count: 0, writes, replaced }
    }

    /// Rebuilds the retained messages from a snapshot, and schedules their expiry. `None` if one of
    /// them is not in memory.
    pub(super) async fn restore(
        retained: Vec<(TopicName, Offset)>,
        writes: RetainedWrites,
        messages: &MessageStore,
        deadlines: &mut Deadlines,
        budget: &StepBudget,
    ) -> Option<Self> {
        let mut restored = RetainedMessages { writes, ..RetainedMessages::new() };
        for (topic, offset) in retained {
            if !messages.is_pinned(offset) {
                return None;
            }
            restored.insert(topic, offset, messages, deadlines);
            budget.spend(ITEM_WORK).await;
        }
        Some(restored)
    }

    pub(super) fn by_topic(&self) -> &RetainedTopics<Offset> {
        &self.by_topic
    }

    pub(super) fn system_count(&self) -> usize {
        self.system_count
    }

    pub(super) fn source<'a>(
        &'a self,
        messages: &'a MessageStore,
        placement: ShardMap,
        level: FeatureLevel,
    ) -> RetainedSource<'a> {
        RetainedSource { topics: &self.by_topic, messages, placement, level }
    }

    pub(super) fn writes(&self) -> &RetainedWrites {
        &self.writes
    }

    /// Records `at` as the time at which a client published `message`. Call after [`RetainedMessages::set`].
    pub(super) fn date_write(&mut self, message: &Message, at: WallTime) {
        match self.by_topic.get(&message.topic) {
            Some(offset) => _ = self.writes.stored_at.insert(*offset, at),
            None => self.writes.on_deleted(message, at),
        }
    }

    /// Whether the last write of the topic of `will` came from another client, and after `due_at`.
    ///
    /// A write by the will message's own client does not count. Its old connection may have written after
    /// `due_at`, which is only a lower bound, and its next connection gets no CONNACK before the will message
    /// is applied.
    pub(super) fn supersedes(&self, will: &Message, due_at: WallTime, messages: &MessageStore) -> bool {
        match self.by_topic.get(&will.topic) {
            Some(offset) => {
                self.writes.stored_at.get(offset).is_some_and(|at| *at > due_at)
                    && messages.get(*offset).publisher != will.publisher
            }
            None => self.writes.is_deleted_after(will, due_at),
        }
    }

    /// Records that `will`, which has no payload, is about to delete its topic's retained message.
    pub(super) fn date_deletion_by_will(&mut self, will: &Message, at: WallTime, messages: &MessageStore) {
        if let Some(replaced) = self.replaced_by(will, messages) {
            self.writes.on_deleted_by_will(will, replaced, at);
        }
    }

    /// Whether `copy` would undo the last write of this site: it has the payload that this write replaced, and
    /// the other broker may not have had the write when it made the copy.
    ///
    /// MQTT does not mark copies, so `copy` may be a new message. Any other payload is therefore accepted.
    pub(super) fn is_outdated_echo(&self, copy: &Message, now: WallTime, messages: &MessageStore) -> bool {
        let Some(ResendReason::Echo { unconfirmed_s }) = ResendReason::of(&copy.properties) else {
            return false;
        };
        let is_unconfirmed =
            |age: Duration| unconfirmed_s.is_none_or(|seconds| age <= Duration::from_secs(seconds.into()));
        let checksum = crc32c(&copy.payload);
        let Some(offset) = self.by_topic.get(&copy.topic) else {
            let deleted_at = self.writes.deleted_by_will_at(copy, checksum);
            return deleted_at.is_some_and(|at| is_unconfirmed(now.saturating_since(at)));
        };
        let current = messages.get(*offset);
        let written_at = current.arrived_at().filter(|_| !current.has_origin_time());
        let age = copy.arrived_at().zip(written_at).map(|(now, at)| now.saturating_since(at));
        current.publisher != copy.publisher
            && self.replaced.get(offset) == Some(&checksum)
            && age.is_none_or(is_unconfirmed)
    }

    /// Whether `message` is a bridge's copy of the message that its topic retains.
    pub(super) fn has_original_of(&self, message: &Message, messages: &MessageStore) -> bool {
        (message.is_copy() || message.is_repetition())
            && self
                .by_topic
                .get(&message.topic)
                .is_some_and(|offset| message.duplicates(messages.get(*offset)))
    }

    /// Like [`RetainedMessages::set`], and remembers the replaced payload for
    /// [`RetainedMessages::is_outdated_echo`].
    pub(super) fn replace(
        &mut self,
        message: &Rc<Message>,
        messages: &mut MessageStore,
        deadlines: &mut Deadlines,
    ) {
        let replaced = self.replaced_by(message, messages);
        self.set(message, messages, deadlines);
        if let Some((offset, replaced)) = self.by_topic.get(&message.topic).zip(replaced) {
            self.replaced.insert(*offset, replaced);
        }
    }

    /// The checksum of the topic's last payload that differs from that of `message`.
    fn replaced_by(&self, message: &Message, messages: &MessageStore) -> Option<u32> {
        let offset = self.by_topic.get(&message.topic)?;
        let current = &messages.get(*offset).payload;
        if *current == message.payload { self.replaced.get(offset).copied() } else { Some(crc32c(current)) }
    }

    /// Like [`RetainedMessages::set`] for a copy of an old message, which does not count as a write. An equal
    /// message stays, with its arrival time.
    pub(super) fn set_copy(
        &mut self,
        copy: &Rc<Message>,
        messages: &mut MessageStore,
        deadlines: &mut Deadlines,
    ) {
        let mut stored_at = None;
        if let Some(offset) = self.by_topic.get(&copy.topic) {
            let current = messages.get(*offset);
            let (old, new) = (&current.properties, &copy.properties);
            // A bridge may have lowered the QoS of this site's own message, and removed its properties.
            let is_own = current.publisher != copy.publisher;
            let is_equal = (current.qos, current.expires_at) == (copy.qos, copy.expires_at)
                && (&old.user, &old.extras, old.payload_format)
                    == (&new.user, &new.extras, new.payload_format);
            if current.payload == copy.payload && (is_own || is_equal) {
                return;
            }
            // The bridge's earlier write still supersedes a late will message.
            stored_at = self.writes.stored_at.get(offset).copied().filter(|_| !is_own);
        }
        self.set(copy, messages, deadlines);
        if let Some(at) = stored_at {
            self.date_write(copy, at);
        }
    }

    /// The retained messages that match a filter.
    pub(super) fn matching(&self, filter: &TopicFilter) -> Vec<Offset> {
        let mut offsets = Vec::new();
        self.by_topic.for_each_match(filter, |_, offset| offsets.push(*offset));
        offsets
    }

    /// Removes the retained messages that already wait in `queue` from `offsets`.
    ///
    /// An earlier subscription has queued the retained message's own offset. Its publish has queued the next
    /// offset, because a publish stores the message for the sessions right after retaining it. Offsets are
    /// compared because the queued message may be on disk.
    pub(super) fn exclude_queued(offsets: &mut Vec<Offset>, queue: &Queue, messages: &MessageStore) {
        let mut missing: BTreeSet<Offset> = offsets.iter().copied().collect_btree();
        for (_, slot) in queue.scan(queue.base()) {
            let QueueSlot::Waiting(QueuedMessage { offset, retain: true, .. }) = slot else { continue };
            let previous = Offset(offset.0.saturating_sub(1));
            if !missing.remove(&offset)
                && missing.contains(&previous)
                && messages.get(previous).qos > QoS::AtMostOnce
                && messages.size_of(previous) == messages.size_of(offset)
            {
                missing.remove(&previous);
            }
        }
        offsets.retain(|offset| missing.contains(offset));
    }

    /// `limits`, raised so that a queue can also hold every retained message once.
    pub(super) fn with_room_for_all(&self, limits: &QueueLimits) -> QueueLimits {
        let count = u32::try_from(self.by_topic.len()).unwrap_or(u32::MAX);
        QueueLimits {
            queue_messages_max: limits.queue_messages_max.saturating_add(count),
            queue_bytes_max: limits.queue_bytes_max.saturating_add(self.bytes),
            ..*limits
        }
    }

    /// Whether retaining `message` would exceed the limit on the count or the total size.
    pub(super) fn would_overflow(
        &self,
        message: &Message,
        messages: &MessageStore,
        limits: &QueueLimits,
    ) -> bool {
        if message.payload.is_empty() {
            return false;
        }
        let replaced = self.by_topic.get(&message.topic).map(|offset| messages.get(*offset).size());
        let bytes = self.bytes - replaced.unwrap_or(0) + message.size();
        let count = self.by_topic.len() + usize::from(replaced.is_none());
        count > limits.retained_messages_max as usize || bytes > limits.retained_bytes_max
    }

    /// Stores the retained message of a topic, or deletes it if the payload is empty.
    /// \[MQTT-3.3.1-5, -6, -7\]
    pub(super) fn set(
        &mut self,
        message: &Rc<Message>,
        messages: &mut MessageStore,
        deadlines: &mut Deadlines,
    ) {
        self.remove(&message.topic, messages, deadlines);
        if !message.payload.is_empty() {
            let offset = messages.append(message.clone());
            self.insert(message.topic.clone(), offset, messages, deadlines);
        }
    }

    /// Removes the expired message at `offset`, unless it has been replaced.
    pub(super) fn expire(
        &mut self,
        topic: &TopicName,
        offset: Offset,
        messages: &mut MessageStore,
        deadlines: &mut Deadlines,
    ) {
        if self.by_topic.get(topic) == Some(&offset) {
            self.remove(topic, messages, deadlines);
        }
    }

    /// Moves the expiry of `message`, which is stored at `offset`, if it is its topic's retained message.
    pub(super) fn reschedule(
        &self,
        offset: Offset,
        message: &Message,
        expires_at: Option<WallTime>,
        deadlines: &mut Deadlines,
    ) {
        if self.by_topic.get(&message.topic) == Some(&offset) {
            let timeout = || TimeoutAction::Retained(message.topic.clone(), offset);
            deadlines.cancel(message.expires_at, timeout);
            deadlines.schedule(expires_at, timeout);
        }
    }

    /// Asserts that each message is stored under its topic and that the total size is correct.
    pub(super) fn check(&self, messages: &MessageStore) {
        let (mut bytes, mut dated, mut replacing) = (0, 0, 0);
        for (topic, offset) in self.by_topic.iter() {
            dated += usize::from(self.writes.stored_at.contains_key(offset));
            replacing += usize::from(self.replaced.contains_key(offset));
            let message = messages.get(*offset);
            assert_eq!(*topic, message.topic, "a retained message must be stored under its topic");
            bytes += message.size();
        }
        assert_eq!(self.bytes, bytes, "total size of retained messages");
        let system = self.by_topic.iter().filter(|(topic, _)| topic.is_system());
        assert_eq!(self.system_count, system.count(), "number of retained messages under $SYS");
        assert_eq!(self.writes.stored_at.len(), dated, "a write time outlived its retained message");
        assert_eq!(self.replaced.len(), replacing, "a checksum outlived its retained message");
    }

    fn insert(
        &mut self,
        topic: TopicName,
        offset: Offset,
        messages: &MessageStore,
        deadlines: &mut Deadlines,
    ) {
        let message = messages.get(offset);
        self.bytes += message.size();
        self.system_count += usize::from(topic.is_system());
        deadlines.schedule(message.expires_at, || TimeoutAction::Retained(topic.clone(), offset));
        self.by_topic.set(topic, offset);
    }

    fn remove(&mut self, topic: &TopicName, messages: &mut MessageStore, deadlines: &mut Deadlines) {
        let Some(offset) = self.by_topic.remove(topic) else { return };
        let message = messages.get(offset);
        self.bytes -= message.size();
        self.system_count -= usize::from(topic.is_system());
        deadlines.cancel(message.expires_at, || TimeoutAction::Retained(topic.clone(), offset));
        self.writes.stored_at.remove(&offset);
        self.replaced.remove(&offset);
        messages.release(offset);
    }
}
