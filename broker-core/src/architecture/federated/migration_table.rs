//! A table of migrations or pending CONNECTs that can be searched and polled without a scan.

use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};

/// Entries by key, with an index by client identifier and the set of keys that are due for a poll.
/// An entry becomes due when it is inserted or updated. All results are in key order.
#[derive(Debug)]
pub(super) struct MigrationTable<K, V> {
    entries: BTreeMap<K, (ByteString, V)>,
    by_client: BTreeMap<ByteString, BTreeSet<K>>,
    due: BTreeSet<K>,
}

impl<K: Copy + Ord, V> MigrationTable<K, V> {
    /// Adds an entry, or replaces the entry with the same key.
    pub(super) fn insert(&mut self, key: K, client_id: ByteString, value: V) {
        self.remove(key);
        self.by_client.entry(client_id.clone()).or_default().insert(key);
        self.entries.insert(key, (client_id, value));
        self.due.insert(key);
    }

    pub(super) fn remove(&mut self, key: K) -> Option<V> {
        let (client_id, value) = self.entries.remove(&key)?;
        let keys = self.by_client.get_mut(&client_id).expect("every entry is indexed");
        keys.remove(&key);
        if keys.is_empty() {
            self.by_client.remove(&client_id);
        }
        self.due.remove(&key);
        Some(value)
    }

    pub(super) fn contains(&self, key: K) -> bool {
        self.entries.contains_key(&key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (K, &V)> {
        self.entries.iter().map(|(key, (_, value))| (*key, value))
    }

    pub(super) fn keys(&self) -> Vec<K> {
        self.entries.keys().copied().collect()
    }

    /// The entries of one client.
    pub(super) fn of_client(&self, client_id: &ByteString) -> impl Iterator<Item = (K, &V)> {
        self.by_client.get(client_id).into_iter().flatten().map(|key| (*key, &self.entries[key].1))
    }

    /// Borrows an entry for a change, and makes the entry due.
    pub(super) fn update(&mut self, key: K) -> Option<&mut V> {
        let (_, value) = self.entries.get_mut(&key)?;
        self.due.insert(key);
        Some(value)
    }

    /// Borrows an entry for a poll, which does not make the entry due again.
    pub(super) fn poll(&mut self, key: K) -> Option<&mut V> {
        self.entries.get_mut(&key).map(|(_, value)| value)
    }

    /// Takes the keys to poll: the keys that are due, or all keys if `all` is set.
    pub(super) fn take_due(&mut self, all: bool) -> Vec<K> {
        if self.entries.is_empty() {
            return Vec::new();
        }
        let due = std::mem::take(&mut self.due);
        if all { self.keys() } else { due.into_iter().collect() }
    }
}

impl<K, V> Default for MigrationTable<K, V> {
    fn default() -> Self {
        MigrationTable { entries: BTreeMap::new(), by_client: BTreeMap::new(), due: BTreeSet::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::MigrationTable;

    fn table() -> MigrationTable<u64, char> {
        let mut table = MigrationTable::default();
        for (key, client_id, value) in [(3, "a", 'x'), (2, "b", 'y'), (1, "a", 'z')] {
            table.insert(key, client_id.into(), value);
        }
        table
    }

    #[test]
    fn client_index_follows_replacements_and_removals() {
        let mut table = table();
        assert!(table.of_client(&"a".into()).eq([(1, &'z'), (3, &'x')]));
        table.insert(3, "b".into(), 'w');
        assert_eq!(table.remove(1), Some('z'));
        assert!(table.of_client(&"b".into()).eq([(2, &'y'), (3, &'w')]));
        assert_eq!(table.by_client.len(), 1, "a client without entries is removed from the index");
    }

    #[test]
    fn only_inserted_and_updated_entries_are_due() {
        let mut table = table();
        assert_eq!(table.take_due(false), [1, 2, 3]);
        assert_eq!(table.poll(1), Some(&mut 'z'));
        assert_eq!(table.update(2), Some(&mut 'y'));
        assert_eq!(table.update(3), Some(&mut 'x'));
        table.remove(3);
        assert_eq!(table.take_due(false), [2]);
        assert!(table.take_due(false).is_empty());
        assert_eq!(table.take_due(true), [1, 2]);
    }
}
