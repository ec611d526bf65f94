//! The times at which clients last wrote the retained messages of a shard.

use crate::base::ids::Offset;
use crate::base::shared_map::SharedMap;
use crate::base::time::WallTime;
use crate::message::Message;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use xxhash_rust::xxh64::xxh64;

/// How many deletions of retained messages a shard remembers. No other limit bounds them.
const DELETIONS_MAX: usize = 4_096;

/// When clients last set or deleted retained messages. Will messages do not count, so one never
/// supersedes another.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::shard) struct RetainedWrites {
    pub(in crate::shard) stored_at: SharedMap<Offset, WallTime>,
    /// The most recent deletions of retained messages, oldest first.
    pub(in crate::shard) deletions: VecDeque<RetainedDeletion>,
}

/// A retained publish with an empty payload. Topic and client identifier are hashed, as each may be 64 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::shard) struct RetainedDeletion {
    topic: u64,
    /// For a will message, the 32-bit checksum of the deleted payload instead.
    publisher: u64,
    at: WallTime,
}

impl RetainedWrites {
    pub(in crate::shard) fn on_deleted(&mut self, message: &Message, at: WallTime) {
        let (topic, publisher) = hashed_names(message);
        self.push(RetainedDeletion { topic, publisher, at });
    }

    pub(in crate::shard) fn on_deleted_by_will(&mut self, will: &Message, checksum: u32, at: WallTime) {
        self.push(RetainedDeletion { topic: hashed_names(will).0, publisher: checksum.into(), at });
    }

    /// The time of the last deletion of the topic of `message`, if a will message has deleted a payload with
    /// this `checksum`.
    pub(in crate::shard) fn deleted_by_will_at(&self, message: &Message, checksum: u32) -> Option<WallTime> {
        let (topic, _) = hashed_names(message);
        let last = self.deletions.iter().rfind(|deletion| deletion.topic == topic)?;
        (last.publisher == u64::from(checksum)).then_some(last.at)
    }

    /// Whether the last deletion of the topic of `will` came from another client, and after `due_at`.
    pub(in crate::shard) fn is_deleted_after(&self, will: &Message, due_at: WallTime) -> bool {
        let (topic, publisher) = hashed_names(will);
        let mut recent = self.deletions.iter().rev().take_while(|deletion| deletion.at > due_at);
        let last = recent.find(|deletion| deletion.topic == topic && deletion.publisher > u32::MAX.into());
        last.is_some_and(|last| last.publisher != publisher)
    }

    fn push(&mut self, deletion: RetainedDeletion) {
        if self.deletions.len() == DELETIONS_MAX {
            self.deletions.pop_front();
        }
        self.deletions.push_back(deletion);
    }
}

fn hashed_names(message: &Message) -> (u64, u64) {
    (xxh64(message.topic.as_str().as_bytes(), 0), xxh64(message.publisher.as_bytes(), 0))
}
