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

/// When clients last set or deleted retained messages. Will messages are not recorded, so one never
/// supersedes another.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::shard) struct RetainedWrites {
    pub(in crate::shard) stored_at: SharedMap<Offset, WallTime>,
    /// The most recent deletions of retained messages, oldest first.
    pub(in crate::shard) deletions: VecDeque<Deletion>,
}

/// A retained publish with an empty payload. Topic and client identifier are hashed, as each may be 64 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::shard) struct Deletion {
    topic: u64,
    publisher: u64,
    at: WallTime,
}

impl RetainedWrites {
    pub(in crate::shard) fn on_deleted(&mut self, message: &Message, at: WallTime) {
        if self.deletions.len() == DELETIONS_MAX {
            self.deletions.pop_front();
        }
        let (topic, publisher) = hashed_names(message);
        self.deletions.push_back(Deletion { topic, publisher, at });
    }

    /// Whether the last deletion of the topic of `will` came from another client, and after `due_at`.
    pub(in crate::shard) fn is_deleted_after(&self, will: &Message, due_at: WallTime) -> bool {
        let (topic, publisher) = hashed_names(will);
        let mut recent = self.deletions.iter().rev().take_while(|deletion| deletion.at > due_at);
        recent.find(|deletion| deletion.topic == topic).is_some_and(|last| last.publisher != publisher)
    }
}

fn hashed_names(message: &Message) -> (u64, u64) {
    (xxh64(message.topic.as_str().as_bytes(), 0), xxh64(message.publisher.as_bytes(), 0))
}
