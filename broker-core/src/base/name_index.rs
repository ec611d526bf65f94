//! An index from names to numeric IDs that does not store the names.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher as _};

/// Maps names to numeric IDs. Only a 64-bit hash of each name is stored, so the caller must verify
/// each candidate ID. It is infeasible to craft many names with the same hash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NameIndex(BTreeSet<(u64, u64)>);

impl NameIndex {
    /// Returns the first ID that is stored under the hash of `name` and that `is_match` confirms.
    pub(crate) fn find(&self, name: &str, is_match: impl Fn(u64) -> bool) -> Option<u64> {
        let hash = hash(name);
        self.0.range((hash, 0)..=(hash, u64::MAX)).map(|(_, number)| *number).find(|number| is_match(*number))
    }

    /// Indexes `number` under `name`. Returns false if the entry already exists.
    pub(crate) fn insert(&mut self, name: &str, number: u64) -> bool {
        self.0.insert((hash(name), number))
    }

    /// Removes the entry for `name` and `number`. Returns false if there is none.
    pub(crate) fn remove(&mut self, name: &str, number: u64) -> bool {
        self.0.remove(&(hash(name), number))
    }

    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

fn hash(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(name.as_bytes());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::NameIndex;

    #[test]
    fn id_is_found_by_name() {
        let names = ["a", "b", "a"];
        let mut by_name = NameIndex::default();
        assert!((0..).zip(names).all(|(number, name)| by_name.insert(name, number)));
        assert_eq!(by_name.find("b", |_| true), Some(1));
        assert_eq!(by_name.find("a", |number| number > 0), Some(2), "the predicate rejects ID 0");
        assert_eq!(by_name.find("c", |_| true), None);
        assert!(by_name.remove("a", 2) && !by_name.remove("a", 2));
        assert_eq!((by_name.find("a", |number| number > 0), by_name.len()), (None, 2));
    }
}
