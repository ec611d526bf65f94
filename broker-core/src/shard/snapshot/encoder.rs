//! A point-in-time view of the shard state, encoded incrementally while entries continue to be
//! applied.
//!
//! Collections that grow with the number of clients and messages are shared copy-on-write: see
//! [`shared_map`](crate::base::shared_map). The rest is encoded immediately. The output is the
//! encoding of [`BaseSnapshot`](super::BaseSnapshot), followed by that of
//! [`SnapshotExtension`](super::SnapshotExtension).

use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::ids::SessionId;
use crate::base::incremental::{ITEM_WORK, SLOT_WORK};
use crate::base::shared_map::{MapCursor, SharedMap};
use crate::base::shared_queue::SharedQueue;
use crate::shard::backlog::segments::BacklogSegments;
use crate::shard::clean_queue::CleanSessionQueue;
use crate::shard::message_store::MessageStore;
use crate::shard::queue::encoding::{QueueEncoding, elements};
use crate::shard::session_state::SessionShardState;
use bytes::Bytes;
use serde::Serialize;
use std::collections::VecDeque;
use std::fmt;
use std::rc::Rc;

/// The size of each chunk of a snapshot but the last.
pub(crate) fn snapshot_chunk_bytes() -> usize {
    threshold!(SnapshotChunkBytes, 1 << 20)
}

/// The number of queue slots after which the encoder ends one item, its unit of incremental work.
const SLOTS_PER_ITEM: usize = 128;

/// A snapshot being encoded. Call [`ShardSnapshotEncoder::encode_step`] until it returns true, then take the
/// result with [`ShardSnapshotEncoder::into_chunks`].
pub struct ShardSnapshotEncoder {
    /// The sections still to be encoded, in order.
    sections: VecDeque<SectionEncoder>,
    chunks: Vec<Bytes>,
    /// The chunk being filled.
    chunk: Vec<u8>,
    /// Scratch buffer for the item being encoded.
    item: Vec<u8>,
}

/// Encodes the next item of a section into the buffer. Returns the item's minimum cost against the step's
/// byte budget, or `None` when the section is exhausted.
type SectionEncoder = Box<dyn FnMut(&mut Vec<u8>) -> Option<usize>>;

impl ShardSnapshotEncoder {
    /// Starts a snapshot with the format version byte `version`.
    pub(in crate::shard) fn new(version: u8) -> Self {
        ShardSnapshotEncoder {
            sections: VecDeque::new(),
            chunks: Vec::new(),
            chunk: vec![version],
            item: Vec::new(),
        }
    }

    /// Encodes about `bytes` more bytes, or fewer if the items are costly for their size. Returns true once
    /// the snapshot is complete.
    pub fn encode_step(&mut self, bytes: usize) -> bool {
        let mut done = 0;
        while let Some(section) = self.sections.front_mut() {
            if done >= bytes {
                return false;
            }
            if let Some(work) = section(&mut self.item) {
                done += self.item.len().max(work);
                self.flush_item();
            } else {
                self.sections.pop_front();
            }
        }
        true
    }

    /// Finishes encoding and returns the snapshot, in chunks of bounded size.
    pub fn into_chunks(mut self) -> Vec<Bytes> {
        while !self.encode_step(usize::MAX) {}
        self.end_chunk();
        self.chunks
    }

    /// Moves the scratch buffer's contents into the chunks.
    fn flush_item(&mut self) {
        let item = std::mem::take(&mut self.item);
        let mut rest = &item[..];
        while !rest.is_empty() {
            if self.chunk.len() == snapshot_chunk_bytes() {
                self.end_chunk();
            }
            let (head, later) = rest.split_at(rest.len().min(snapshot_chunk_bytes() - self.chunk.len()));
            self.chunk.extend_from_slice(head);
            rest = later;
        }
        self.item = item;
        self.item.clear();
    }

    fn end_chunk(&mut self) {
        let full = std::mem::take(&mut self.chunk);
        self.chunks.extend((!full.is_empty()).then(|| Bytes::from(full.into_boxed_slice())));
    }

    /// Encodes a small value immediately. Must precede all deferred sections.
    pub(in crate::shard) fn write_header(&mut self, value: &impl Serialize) {
        assert!(self.sections.is_empty(), "the header must be written before any deferred section");
        format::append(value, &mut self.item);
        self.flush_item();
    }

    /// Queues a single value for encoding.
    pub(in crate::shard) fn value(&mut self, value: impl Serialize + 'static) {
        let mut value = Some(value);
        self.sections.push_back(Box::new(move |out| {
            format::append(&value.take()?, out);
            Some(ITEM_WORK)
        }));
    }

    /// Queues a map for encoding.
    pub(in crate::shard) fn map<K: Serialize + 'static, V: Serialize + 'static>(
        &mut self,
        map: &SharedMap<K, V>,
    ) {
        self.each(map.len(), map.walk(), |key, value, out| format::append(&(key, value), out));
    }

    /// Queues a list for encoding, with one item per entry of a map.
    pub(in crate::shard) fn each<K: 'static, V: 'static>(
        &mut self,
        len: usize,
        mut entries: MapCursor<K, V>,
        append: impl Fn(&K, &V, &mut Vec<u8>) + 'static,
    ) {
        self.value(len);
        self.sections.push_back(Box::new(move |out| {
            entries.next(|key, value| append(key, value, out))?;
            Some(ITEM_WORK)
        }));
    }

    /// Adds a `SharedQueue` as the next section to encode.
    pub(in crate::shard) fn queue<T: Serialize + 'static>(&mut self, queue: &SharedQueue<T>) {
        self.value(queue.len());
        let mut blocks = queue.blocks();
        self.sections.push_back(Box::new(move |out| {
            blocks.next()?.iter().for_each(|item| format::append(item, out));
            Some(ITEM_WORK)
        }));
    }

    /// Adds a gateway's clean-session queue (the messages and topic filters of its clean sessions) as the
    /// next section to encode.
    pub(in crate::shard) fn clean_queue(&mut self, clean_queue: &CleanSessionQueue) {
        let (filters, base, entries, bytes) = clean_queue.parts();
        self.map(filters);
        self.value(base);
        self.queue(entries);
        self.value(bytes);
    }

    /// Adds the per-session state of the shard's topics as the next section to encode. A session's
    /// message queue can be long, so it is encoded in several steps.
    pub(in crate::shard) fn session_states(
        &mut self,
        len: usize,
        mut all: MapCursor<SessionId, Rc<SessionShardState>>,
        packing: QueueEncoding,
    ) {
        self.value(len);
        let mut current = None;
        self.sections.push_back(Box::new(move |out| {
            let Some((session_state, elements)) = &mut current else {
                current = all.next(|session, session_state| {
                    let (count, elements) =
                        elements(session_state.queue.slots(), session_state.queue.base(), packing);
                    format::append(&(session, session_state.before_slots(), count), out);
                    (session_state.clone(), elements)
                });
                return current.is_some().then_some(ITEM_WORK);
            };
            let mut slots = 0;
            while slots < threshold!(SnapshotItemSlots, SLOTS_PER_ITEM)
                && let Some((element, copied)) = elements.next()
            {
                format::append(&element, out);
                slots += copied;
            }
            if slots == 0 {
                format::append(&session_state.queue.after_slots(), out);
                current = None;
            }
            Some(ITEM_WORK.max(slots * SLOT_WORK))
        }));
    }

    /// Adds the policy and the sealable messages, if segments are enabled.
    pub(in crate::shard) fn backlog(
        &mut self,
        messages: &MessageStore,
        level: FeatureLevel,
        includes_unwritten: bool,
    ) {
        let BacklogSegments { policy: Some(policy), by_last, unwritten, .. } = &messages.segments else {
            return;
        };
        self.value(*policy);
        self.map(messages.unsealed());
        self.each(by_last.len(), by_last.walk(), move |_, segment, out| segment.describe(level, out));
        if includes_unwritten { self.map(unwritten) } else { self.value(0_usize) }
    }
}

impl fmt::Debug for ShardSnapshotEncoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardSnapshotEncoder").field("chunks", &self.chunks.len()).finish_non_exhaustive()
    }
}
