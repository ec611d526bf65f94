//! An ordered map of large values.

use std::collections::BTreeMap;
use std::collections::btree_map;
use std::ops::Index;

/// A [`BTreeMap`] with boxed values. The nodes of a `BTreeMap` are half empty when keys are
/// inserted in ascending order, as sequential IDs are. With large inline values, that would waste
/// half of the memory.
#[derive(Debug)]
pub(crate) struct BoxedMap<K, V>(BTreeMap<K, Box<V>>);

impl<K: Ord, V> BoxedMap<K, V> {
    /// An empty map.
    pub(crate) const fn new() -> Self {
        BoxedMap(BTreeMap::new())
    }

    /// The value of `key`.
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.0.get(key).map(|value| &**value)
    }

    /// A mutable reference to the value of `key`.
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key).map(|value| &mut **value)
    }

    /// Inserts a value for `key`, and returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.0.insert(key, Box::new(value)).map(|value| *value)
    }

    /// Removes `key` and returns its value.
    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        self.0.remove(key).map(|value| *value)
    }

    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Iterates over the keys in ascending order.
    pub(crate) fn keys(&self) -> btree_map::Keys<'_, K, Box<V>> {
        self.0.keys()
    }

    /// All values, in the order of their keys.
    pub(crate) fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.0.values().map(|value| &**value)
    }

    /// All keys and values, in the order of the keys.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.0.iter().map(|(key, value)| (key, &**value))
    }

    /// Iterates over the entries in key order, with mutable references to the values.
    pub(crate) fn iter_mut(&mut self) -> impl DoubleEndedIterator<Item = (&K, &mut V)> {
        self.0.iter_mut().map(|(key, value)| (key, &mut **value))
    }
}

impl<K: Ord, V> Index<&K> for BoxedMap<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        &self.0[key]
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for BoxedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        BoxedMap(entries.into_iter().map(|(key, value)| (key, Box::new(value))).collect())
    }
}

impl<K: Ord, V> Default for BoxedMap<K, V> {
    fn default() -> Self {
        BoxedMap::new()
    }
}
