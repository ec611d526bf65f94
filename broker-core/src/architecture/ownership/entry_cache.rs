//! Keeps log entries in decoded form from their proposal or validation until they are applied.

use crate::base::ids::LogIndex;
use crate::shard::ShardEntry;
use bytes::Bytes;
use std::collections::VecDeque;

/// These limits bound the memory while a group cannot commit. Other entries are decoded again.
const ENTRIES_MAX: usize = 1_024;
const ENTRY_BYTES_MAX: usize = 1_024;

/// Decoded entries in log order. An entry is used only if its encoding is that of the committed entry, so
/// the cache needs no invalidation when the log is truncated.
#[derive(Debug, Default)]
pub(super) struct EntryCache(VecDeque<(LogIndex, Bytes, ShardEntry)>);

impl EntryCache {
    /// Stores the entry that `data` encodes, in place of all entries from `index` on.
    #[inline(always)]
    pub(super) fn insert(&mut self, index: LogIndex, data: Bytes, entry: ShardEntry) {
        if self.0.back().is_some_and(|(cached, ..)| *cached >= index) {
            self.truncate(index);
        }
        if self.0.len() < ENTRIES_MAX && data.len() <= ENTRY_BYTES_MAX {
            self.0.push_back((index, data, entry));
        }
    }

    #[cold]
    fn truncate(&mut self, index: LogIndex) {
        self.0.truncate(self.0.partition_point(|(cached, ..)| *cached < index));
    }

    /// Removes the entries up to `index`, and returns the one that `data` encodes.
    #[inline]
    pub(super) fn take(&mut self, index: LogIndex, data: &[u8]) -> Option<ShardEntry> {
        loop {
            let (_, encoded, _) = self.0.front().filter(|(cached, ..)| *cached <= index)?;
            if std::ptr::eq(&**encoded, data) || encoded == data {
                return self.0.pop_front().map(|(.., entry)| entry);
            }
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ENTRIES_MAX, EntryCache, LogIndex, ShardEntry};
    use crate::base::time::WallTime;
    use crate::replication::local::encode_entry;
    use crate::shard::Op;

    fn entry(number: u64) -> ShardEntry {
        ShardEntry { at: WallTime::from_millis(number), stamp: None, op: Op::Tick }
    }

    fn cache_of(count: u64) -> EntryCache {
        let mut cache = EntryCache::default();
        (1..=count)
            .for_each(|index| cache.insert(LogIndex(index), encode_entry(&entry(index)), entry(index)));
        cache
    }

    #[test]
    fn overwritten_entry_is_not_returned() {
        let mut cache = cache_of(3);
        assert_eq!(cache.take(LogIndex(2), &encode_entry(&entry(20))), None);
        assert_eq!(cache.take(LogIndex(3), &encode_entry(&entry(3))), Some(entry(3)));
        assert!(cache.0.is_empty());
    }

    #[test]
    fn uncommitted_entries_are_bounded() {
        assert_eq!(cache_of(5_000).0.len(), ENTRIES_MAX);
    }
}
