//! The hub queue: a single queue that a shard keeps for all clean sessions of one gateway.
//!
//! The gateway tracks the subscriptions of the individual sessions, so the hub queue stores no QoS,
//! identifiers or options. It has the same limits as a session's queue.

use crate::base::ids::{Offset, Position};
use crate::base::shared_map::SharedMap;
use crate::base::shared_queue::SharedQueue;
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use crate::compat::names::shard_hub::*;

/// A message for the clean sessions of a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HubEntry {
    /// The message's offset in the shard's message store.
    pub offset: Offset,
    /// For a retained message, the tag of the SUBSCRIBE that requested it. `None` for a message to
    /// all matching subscribers.
    pub tag: Option<u64>,
}

/// The subscriptions and queued messages that a shard holds for one gateway's clean sessions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HubQueue {
    /// The number of sessions subscribed to each filter.
    filters: SharedMap<TopicFilter, u32>,
    base: Position,
    entries: SharedQueue<HubEntry>,
    bytes: u64,
}

impl HubQueue {
    /// The first position that the gateway has not acknowledged.
    pub fn base(&self) -> Position {
        self.base
    }

    /// The position that the next message will get.
    pub fn tail(&self) -> Position {
        Position(self.base.0 + self.entries.len() as u64)
    }

    /// The entry at `position`; `None` outside `base..tail`.
    pub fn get(&self, position: Position) -> Option<&HubEntry> {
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

    /// Adds a subscriber to `filter`. True if it is the first.
    pub(super) fn hear(&mut self, filter: &TopicFilter) -> bool {
        let count = self.filters.get_or_insert_with(filter, || 0);
        *count += 1;
        *count == 1
    }

    /// Removes a subscriber from `filter`. True if it was the last.
    pub(super) fn unhear(&mut self, filter: &TopicFilter) -> bool {
        let Some(count) = self.filters.get_mut(filter) else { return false };
        *count -= 1;
        let gone = *count == 0;
        if gone {
            self.filters.remove(filter);
        }
        gone
    }

    pub(super) fn push(&mut self, entry: HubEntry, bytes: u64) {
        self.entries.push_back(entry);
        self.bytes += bytes;
    }

    /// Removes the first entry if its position is below `upto`, and returns its offset.
    pub(super) fn pop_below(&mut self, upto: Position, bytes: impl Fn(Offset) -> u64) -> Option<Offset> {
        if self.base >= upto {
            return None;
        }
        let entry = self.entries.pop_front()?;
        self.base = self.base.next();
        self.bytes -= bytes(entry.offset);
        Some(entry.offset)
    }

    /// The fields, in snapshot order.
    pub(super) fn parts(&self) -> (&SharedMap<TopicFilter, u32>, Position, &SharedQueue<HubEntry>, u64) {
        (&self.filters, self.base, &self.entries, self.bytes)
    }

    /// All entries, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &HubEntry> {
        self.entries.iter()
    }
}
