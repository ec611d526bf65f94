//! Reads the sections of a snapshot item by item, within a [`Budget`]. Each method reverses the method of
//! [`ShardSnapshotEncoder`](super::encoder::ShardSnapshotEncoder) for the same kind of section, and returns
//! `None` if the bytes are malformed.

use super::budget::{Budget, ITEM_WORK, SLOT_WORK};
use crate::base::shared_map::SharedMap;
use crate::base::shared_queue::SharedQueue;
use crate::shard::by_session::BySession;
use crate::shard::participant::Participant;
use crate::shard::queue::Queue;
use crate::shard::queue::slots::{Element, Slots};
use bytes::Bytes;
use serde::de::DeserializeOwned;

/// The number of bytes that are copied for one unit of work.
const COPIED_BYTES_PER_WORK: usize = 16;

/// A position in a snapshot.
pub(in crate::shard) struct SnapshotReader {
    bytes: Vec<u8>,
    position: usize,
    pub(in crate::shard) budget: Budget,
}

impl SnapshotReader {
    /// Joins the chunks, because an item can span several of them.
    pub(super) async fn new(chunks: Vec<Bytes>, budget: Budget) -> Self {
        let mut bytes = Vec::with_capacity(chunks.iter().map(Bytes::len).sum());
        for chunk in chunks {
            bytes.extend_from_slice(&chunk);
            budget.spend(chunk.len() / COPIED_BYTES_PER_WORK).await;
        }
        SnapshotReader { bytes, position: 0, budget }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.position == self.bytes.len()
    }

    /// Reads one item.
    pub(in crate::shard) async fn value<T: DeserializeOwned>(&mut self) -> Option<T> {
        let (value, len) = self.take()?;
        self.budget.spend(len.max(ITEM_WORK)).await;
        Some(value)
    }

    /// Reads a list, and passes each item to `add`.
    pub(in crate::shard) async fn each<T: DeserializeOwned>(&mut self, mut add: impl FnMut(T)) -> Option<()> {
        for _ in 0..self.value::<usize>().await? {
            add(self.value().await?);
        }
        Some(())
    }

    pub(super) async fn list<T: DeserializeOwned>(&mut self) -> Option<Vec<T>> {
        let mut list = Vec::new();
        self.each(|item| list.push(item)).await?;
        Some(list)
    }

    pub(in crate::shard) async fn map<K, V>(&mut self) -> Option<SharedMap<K, V>>
    where
        K: DeserializeOwned + Ord + Clone,
        V: DeserializeOwned + Clone,
    {
        let mut map = SharedMap::new();
        self.each(|(key, value): (K, V)| drop(map.insert(key, value))).await?;
        Some(map)
    }

    pub(in crate::shard) async fn queue<T: DeserializeOwned + Clone>(&mut self) -> Option<SharedQueue<T>> {
        let mut queue = SharedQueue::default();
        self.each(|item| queue.push_back(item)).await?;
        Some(queue)
    }

    pub(super) async fn participants(&mut self) -> Option<BySession<Participant>> {
        let mut participants = BySession::default();
        for _ in 0..self.value::<usize>().await? {
            let (session, client_id, epoch, bound, span, routes, inbound) = self.value().await?;
            let queue = self.session_queue().await?;
            participants
                .insert(session, Participant { client_id, epoch, bound, span, routes, inbound, queue });
        }
        Some(participants)
    }

    async fn session_queue(&mut self) -> Option<Queue> {
        let (base, count): (_, usize) = self.value().await?;
        let mut slots = Slots::default();
        for _ in 0..count {
            let (element, len): (Element, _) = self.take()?;
            self.budget.spend(len.max(element.slots() * SLOT_WORK)).await;
            slots.push_element(element)?;
        }
        Some(Queue::from_parts(base, slots, self.value().await?))
    }

    /// Decodes a value, and returns it with its length.
    fn take<T: DeserializeOwned>(&mut self) -> Option<(T, usize)> {
        let unread = &self.bytes[self.position..];
        let (value, rest) = postcard::take_from_bytes(unread).ok()?;
        let len = unread.len() - rest.len();
        self.position += len;
        Some((value, len))
    }
}
