//! The keys that recent revisions of the settings have changed.

use super::SettingKey;
use crate::base::shared_map::SyncMap;
use std::sync::Arc;

/// The memory limit of the journal, which is enough for tens of thousands of changed keys.
const BYTES_MAX: usize = 4 << 20;
/// The approximate memory for a key, apart from its text.
const KEY_OVERHEAD_BYTES: usize = 64;

/// A bounded history of changed keys. It is neither stored nor compared, so replicas may differ in it.
#[derive(Clone, Default)]
pub(super) struct SettingsJournal {
    /// The journal holds every change after this revision.
    since: u64,
    /// For a revision, every key that has changed since the previous revision in the map. This includes a key
    /// that has returned to its earlier value, because another member may be at a revision in between.
    keys: SyncMap<u64, Arc<[SettingKey]>>,
    bytes: usize,
}

impl SettingsJournal {
    pub(super) fn starting_at(revision: u64) -> Self {
        SettingsJournal { since: revision, ..SettingsJournal::default() }
    }

    /// Adds the keys of the newest revision, and drops the oldest revisions beyond the limit.
    pub(super) fn record(&mut self, revision: u64, keys: Arc<[SettingKey]>) {
        self.bytes += size_of(&keys);
        self.keys.insert(revision, keys);
        while self.bytes > threshold!(SettingsJournalBytes, BYTES_MAX)
            && let Some((&oldest, keys)) = self.keys.first().filter(|(oldest, _)| **oldest < revision)
        {
            (self.since, self.bytes) = (oldest, self.bytes - size_of(keys));
            self.keys.remove(&oldest);
        }
    }

    /// The sorted keys that may have changed after `revision`. `None` if the journal begins later.
    pub(super) fn keys_after(&self, revision: u64) -> Option<Vec<&SettingKey>> {
        if revision < self.since {
            return None;
        }
        let later = self.keys.iter_from(|other| other.cmp(&revision.saturating_add(1)));
        let mut keys: Vec<&SettingKey> = later.flat_map(|(_, keys)| keys.iter()).collect();
        keys.sort_unstable();
        keys.dedup();
        Some(keys)
    }
}

fn size_of(keys: &[SettingKey]) -> usize {
    KEY_OVERHEAD_BYTES + keys.iter().map(|key| key.len() + KEY_OVERHEAD_BYTES).sum::<usize>()
}
