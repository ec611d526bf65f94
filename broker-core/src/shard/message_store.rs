//! The shard's message store. Messages are reference-counted, and shared by all queues.
//!
//! A message is in one of three places:
//! - *pinned* in memory, if a later entry may need its content: retained messages, those for clean-session
//!   queues, and those for shared subscriptions without group queues;
//! - *unsealed*, in memory, if it is among the newest for other subscriptions;
//! - *sealed* in a [segment](super::backlog).

use super::backlog::segments::BacklogSegments;
use super::backlog::{StoredMessage, weight};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Offset, ShardId};
use crate::base::shared_map::SharedMap;
use crate::base::snapshot_reader::SnapshotReader;
use crate::base::time::WallTime;
use crate::message::Message;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;
use std::iter;
use std::rc::Rc;

/// The most segments that one entry creates. Bounds the pause when an upgrade moves a large backlog to disk.
const SEALS_PER_ENTRY_MAX: usize = 8;

/// Reference-counted messages by offset. Offsets are never reused.
#[derive(Clone, Default, PartialEq, Serialize)]
pub(super) struct MessageStore {
    next: Offset,
    /// The pinned messages, which are all messages until segments are enabled.
    by_offset: SharedMap<Offset, StoredMessage>,
    /// The total size of the messages in memory.
    #[serde(skip)]
    bytes: u64,
    /// The newest messages, which may later move to a segment on disk. Their offsets follow all segments.
    #[serde(skip)]
    unsealed: SharedMap<Offset, StoredMessage>,
    #[serde(skip)]
    unsealed_weight: u64,
    /// The messages in memory that expire.
    #[serde(skip)]
    expiring: BTreeSet<(WallTime, Offset)>,
    #[serde(skip)]
    pub(super) segments: BacklogSegments,
}

impl MessageStore {
    /// Reads the [parts](MessageStore::parts) from a snapshot.
    pub(super) async fn read(reader: &mut SnapshotReader) -> Option<Self> {
        let mut store = MessageStore { next: reader.value().await?, ..MessageStore::default() };
        reader.each(|(offset, stored)| store.insert(offset, stored, true)).await?;
        Some(store)
    }

    /// Adds a pinned message with one reference.
    pub(super) fn append(&mut self, message: Rc<Message>) -> Offset {
        self.append_as(message, true)
    }

    /// Adds a message with one reference. If `is_pinned`, it stays in memory. Otherwise it may move to disk,
    /// so only the log entry being applied may add references.
    pub(super) fn append_as(&mut self, message: Rc<Message>, is_pinned: bool) -> Offset {
        let offset = self.next;
        self.next = offset.next();
        self.insert(offset, StoredMessage { message, references: 1 }, is_pinned || !self.seals());
        offset
    }

    /// Adds a reference to a message.
    ///
    /// # Panics
    /// If no message is in memory at `offset`.
    pub(super) fn retain(&mut self, offset: Offset) {
        self.resident_mut(offset).expect("a referenced message is in the store").references += 1;
    }

    /// Like [`MessageStore::size_of`] for a message in memory, but faster for the newest message.
    pub(super) fn resident_size(&mut self, offset: Offset) -> u64 {
        self.resident_mut(offset).expect("a referenced message is in the store").message.size()
    }

    #[inline]
    fn resident_mut(&mut self, offset: Offset) -> Option<&mut StoredMessage> {
        if offset.next() == self.next {
            return self.unsealed.get_last_mut(&offset).or_else(|| self.by_offset.get_last_mut(&offset));
        }
        self.unsealed.get_mut(&offset).or_else(|| self.by_offset.get_mut(&offset))
    }

    /// Releases a reference, and removes the message if it was the last.
    ///
    /// # Panics
    /// If no message is stored at `offset`.
    pub(super) fn release(&mut self, offset: Offset) {
        let Some(stored) = self.resident_mut(offset) else {
            return self.segments.release(offset);
        };
        stored.references -= 1;
        if stored.references == 0 {
            self.remove(offset);
        }
    }

    /// Like [`MessageStore::release`], and returns the size of the message.
    pub(super) fn release_sized(&mut self, offset: Offset) -> u64 {
        // Subscribers usually acknowledge the oldest message.
        if self.unsealed.first().is_some_and(|(oldest, stored)| *oldest == offset && stored.references == 1) {
            return self.remove(offset).message.size();
        }
        let Some(stored) = self.resident_mut(offset) else {
            let size = self.size_of(offset);
            self.release(offset);
            return size;
        };
        stored.references -= 1;
        if stored.references == 0 { self.remove(offset).message.size() } else { stored.message.size() }
    }

    /// The message at `offset`.
    ///
    /// # Panics
    /// If no message is in memory at `offset`.
    pub(super) fn get(&self, offset: Offset) -> &Rc<Message> {
        self.resident(offset).expect("a referenced message is in the store")
    }

    /// The message at `offset`, unless it is sealed. The result is the same on all replicas.
    pub(super) fn resident(&self, offset: Offset) -> Option<&Rc<Message>> {
        self.unsealed.get(&offset).or_else(|| self.by_offset.get(&offset)).map(|stored| &stored.message)
    }

    /// The message at `offset`, unless it is sealed and not in this node's cache.
    pub(super) fn loaded(&self, offset: Offset) -> Option<&Rc<Message>> {
        self.resident(offset).or_else(|| self.segments.cached(offset))
    }

    /// Replaces the content of the pinned message at `offset`, and keeps its references.
    pub(super) fn replace_pinned(&mut self, offset: Offset, message: Rc<Message>) {
        let stored = self.remove(offset);
        self.insert(offset, StoredMessage { message, ..stored }, true);
    }

    pub(super) fn is_pinned(&self, offset: Offset) -> bool {
        self.by_offset.contains_key(&offset)
    }

    /// The size of the message at `offset`, wherever it is stored.
    pub(super) fn size_of(&self, offset: Offset) -> u64 {
        let size =
            self.resident(offset).map(|message| message.size()).or_else(|| self.segments.size_of(offset));
        size.expect("a referenced message is in the store")
    }

    /// A time by which the message at `offset` has expired. For a sealed message it is up to a second late.
    pub(super) fn expires_at(&self, offset: Offset) -> Option<WallTime> {
        self.resident(offset).map_or_else(|| self.segments.expires_at(offset), |message| message.expires_at)
    }

    /// No result of [`MessageStore::expires_at`] is before this time.
    pub(super) fn earliest_expiry(&self) -> Option<WallTime> {
        self.expiring.first().map(|(at, _)| *at).into_iter().chain(self.segments.earliest_expiry()).min()
    }

    /// The offsets of all messages in order, each repeated once per reference.
    pub(super) fn references(&self) -> impl Iterator<Item = Offset> {
        let count = |(offset, stored): (&Offset, &StoredMessage)| (*offset, stored.references);
        let mut pinned = self.by_offset.iter().map(count).peekable();
        let mut others = self.segments.references().chain(self.unsealed.iter().map(count)).peekable();
        let merged = iter::from_fn(move || {
            pinned.next_if(|one| others.peek().is_none_or(|other| one < other)).or_else(|| others.next())
        });
        merged.flat_map(|(offset, references)| iter::repeat_n(offset, references as usize))
    }

    /// The next offset and the pinned messages, in snapshot order.
    pub(super) fn parts(&self) -> (Offset, &SharedMap<Offset, StoredMessage>) {
        (self.next, &self.by_offset)
    }

    /// The number of stored messages.
    pub(super) fn len(&self) -> usize {
        self.by_offset.len() + self.unsealed.len() + self.segments.messages()
    }

    /// The total size of the messages in memory, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The approximate size of the messages in a snapshot, with one queue slot each.
    pub(super) fn snapshot_bytes(&self, level: FeatureLevel) -> u64 {
        const SEALED_MESSAGE_BYTES: u64 = 8;
        let unwritten: u64 = self.segments.unwritten().map(|(id, _)| u64::from(id.len)).sum();
        let resident = (self.by_offset.len() + self.unsealed.len()) as u64;
        let mut sealed = SEALED_MESSAGE_BYTES * self.segments.messages() as u64;
        if level >= FeatureLevel::COMPRESSED_INDEXES {
            sealed = sealed.min(self.segments.index_bytes());
        }
        self.bytes + weight(0) * resident + sealed + unwritten
    }

    /// Whether segments are enabled.
    pub(super) fn seals(&self) -> bool {
        self.segments.policy.is_some()
    }

    /// Allows the messages stored before segments were enabled to move to disk, except for `pinned`.
    pub(super) fn unpin_except(&mut self, pinned: &BTreeSet<Offset>) {
        for (offset, stored) in self.by_offset.clone().iter().filter(|(offset, _)| !pinned.contains(offset)) {
            self.by_offset.remove(offset);
            self.unsealed_weight += weight(stored.message.size());
            self.unsealed.insert(*offset, stored.clone());
        }
    }

    /// Moves the oldest messages into segments while the unsealed ones exceed the policy's memory limit.
    pub(super) fn seal_excess(&mut self, shard: ShardId, level: FeatureLevel) {
        let Some(policy) = self.segments.policy else { return };
        for _ in 0..threshold!(SealsPerEntry, SEALS_PER_ENTRY_MAX) {
            if self.unsealed_weight <= policy.memory_bytes.into() {
                return;
            }
            let target = self.unsealed_weight.saturating_sub(policy.segment_bytes.max(1).into());
            let mut messages: Vec<(Offset, StoredMessage)> = Vec::new();
            while self.unsealed_weight > target
                && let Some((&offset, _)) = self.unsealed.first()
                && messages.first().is_none_or(|(first, _)| offset.0 - first.0 <= u32::MAX.into())
            {
                messages.push((offset, self.remove(offset)));
            }
            self.segments.seal(shard, &messages, level);
        }
    }

    pub(super) fn unsealed_weight(&self) -> u64 {
        self.unsealed_weight
    }

    pub(super) fn unsealed(&self) -> &SharedMap<Offset, StoredMessage> {
        &self.unsealed
    }

    /// Adds the sealable messages from a snapshot of `shard`. `None` if they are inconsistent.
    pub(super) async fn read_backlog(
        &mut self,
        shard: ShardId,
        level: FeatureLevel,
        reader: &mut SnapshotReader,
    ) -> Option<()> {
        let policy = reader.value().await?;
        reader.each(|(offset, stored)| self.insert(offset, stored, false)).await?;
        self.segments = BacklogSegments::read(shard, policy, level, reader).await?;
        let sealed = self.segments.by_last.iter().map(|(last, _)| last);
        let offsets = sealed.chain(self.unsealed.iter().map(|(offset, _)| offset));
        offsets.chain([&self.next]).is_sorted_by(|one, next| one < next).then_some(())
    }

    fn insert(&mut self, offset: Offset, stored: StoredMessage, is_pinned: bool) {
        let size = stored.message.size();
        self.bytes += size;
        self.expiring.extend(stored.message.expires_at.map(|at| (at, offset)));
        if is_pinned {
            self.by_offset.insert(offset, stored);
        } else {
            self.unsealed_weight += weight(size);
            self.unsealed.push(offset, stored);
        }
    }

    fn remove(&mut self, offset: Offset) -> StoredMessage {
        let is_oldest = self.unsealed.first().is_some_and(|(oldest, _)| *oldest == offset);
        let unsealed = if is_oldest { self.unsealed.pop_first() } else { self.unsealed.remove(&offset) };
        self.unsealed_weight -= unsealed.as_ref().map_or(0, |stored| weight(stored.message.size()));
        let stored = unsealed.or_else(|| self.by_offset.remove(&offset)).expect("the message is in memory");
        self.bytes -= stored.message.size();
        if let Some(at) = stored.message.expires_at {
            self.expiring.remove(&(at, offset));
        }
        stored
    }
}

/// Shows only the fields that snapshots hold.
impl fmt::Debug for MessageStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MessageStore { next, by_offset, unsealed, segments, bytes: _, unsealed_weight: _, expiring: _ } =
            self;
        let mut fields = f.debug_struct("MessageStore");
        fields.field("next", next).field("by_offset", by_offset);
        if self.seals() {
            fields.field("unsealed", unsealed).field("segments", segments);
        }
        fields.finish()
    }
}
