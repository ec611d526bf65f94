//! Reads the sections of a snapshot item by item, within a [`StepBudget`]. Each method reverses the encoder's
//! method for the same kind of section, and returns `None` if the bytes are malformed.

use super::incremental::{ITEM_WORK, StepBudget};
use super::shared_map::SharedMap;
use super::shared_queue::SharedQueue;
use bytes::Bytes;
use serde::de::DeserializeOwned;

/// The number of copied bytes that are charged as one unit of the step's [`StepBudget`].
const COPIED_BYTES_PER_WORK: usize = 16;

/// A position in a snapshot.
pub(crate) struct SnapshotReader {
    bytes: Vec<u8>,
    position: usize,
    pub(crate) budget: StepBudget,
}

impl SnapshotReader {
    /// Joins the chunks, because an item can span several of them.
    pub(crate) async fn new(chunks: Vec<Bytes>, budget: StepBudget) -> Self {
        let mut bytes = Vec::with_capacity(chunks.iter().map(Bytes::len).sum());
        for chunk in chunks {
            bytes.extend_from_slice(&chunk);
            budget.spend(chunk.len() / COPIED_BYTES_PER_WORK).await;
        }
        SnapshotReader { bytes, position: 0, budget }
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.position == self.bytes.len()
    }

    /// Reads one item.
    pub(crate) async fn value<T: DeserializeOwned>(&mut self) -> Option<T> {
        let (value, len) = self.take()?;
        self.budget.spend(len.max(ITEM_WORK)).await;
        Some(value)
    }

    /// Reads a list, and passes each item to `add`.
    pub(crate) async fn each<T: DeserializeOwned>(&mut self, mut add: impl FnMut(T)) -> Option<()> {
        for _ in 0..self.value::<usize>().await? {
            add(self.value().await?);
        }
        Some(())
    }

    pub(crate) async fn list<T: DeserializeOwned>(&mut self) -> Option<Vec<T>> {
        let mut list = Vec::new();
        self.each(|item| list.push(item)).await?;
        Some(list)
    }

    pub(crate) async fn map<K, V>(&mut self) -> Option<SharedMap<K, V>>
    where
        K: DeserializeOwned + Ord + Clone,
        V: DeserializeOwned + Clone,
    {
        let mut map = SharedMap::new();
        self.each(|(key, value): (K, V)| drop(map.insert(key, value))).await?;
        Some(map)
    }

    pub(crate) async fn queue<T: DeserializeOwned + Clone>(&mut self) -> Option<SharedQueue<T>> {
        let mut queue = SharedQueue::default();
        self.each(|item| queue.push_back(item)).await?;
        Some(queue)
    }

    /// Decodes a value, and returns it with its length.
    pub(crate) fn take<T: DeserializeOwned>(&mut self) -> Option<(T, usize)> {
        let unread = &self.bytes[self.position..];
        let (value, rest) = postcard::take_from_bytes(unread).ok()?;
        let len = unread.len() - rest.len();
        self.position += len;
        Some((value, len))
    }
}
