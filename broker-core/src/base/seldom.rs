//! A lazily allocated box, for fields that are usually empty.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::{Deref, DerefMut};

/// A type with a static empty value, which all unallocated boxes can share.
pub trait Nothing: Default + 'static {
    /// The shared empty value.
    const NOTHING: &'static Self;
}

/// A lazily boxed `T`. It dereferences to `T` and allocates on the first mutable access.
///
/// Avoid mutable borrows for read-only access, because they allocate.
#[derive(Clone)]
pub struct Seldom<T>(Option<Box<T>>);

impl<T> Seldom<T> {
    /// An empty box, without an allocation.
    pub const fn nothing() -> Self {
        Seldom(None)
    }
}

impl<T: Nothing> Seldom<T> {
    /// Boxes `value`, always allocating.
    pub fn new(value: T) -> Self {
        Seldom(Some(Box::new(value)))
    }

    /// Boxes `value`, without allocating if it equals the empty value.
    pub fn of(value: T) -> Self
    where
        T: PartialEq,
    {
        if value == *T::NOTHING { Seldom(None) } else { Seldom::new(value) }
    }

    /// Takes the value and frees the allocation, leaving the box empty.
    pub fn take(&mut self) -> T {
        self.0.take().map_or_else(T::default, |value| *value)
    }
}

/// Formats the inner value.
impl<T: Nothing + fmt::Debug> fmt::Debug for Seldom<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl<T: Nothing + PartialEq> PartialEq for Seldom<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Nothing + Eq> Eq for Seldom<T> {}

/// Serializes as the inner value.
impl<T: Nothing + Serialize> Serialize for Seldom<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl<'de, T: Nothing + PartialEq + Deserialize<'de>> Deserialize<'de> for Seldom<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Seldom::of)
    }
}

impl<T> Default for Seldom<T> {
    fn default() -> Self {
        Seldom(None)
    }
}

impl<T: Nothing> Deref for Seldom<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::NOTHING)
    }
}

impl<T: Nothing> DerefMut for Seldom<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl<T: 'static> Nothing for Vec<T> {
    const NOTHING: &'static Self = &Vec::new();
}

impl<T: Ord + 'static> Nothing for BTreeSet<T> {
    const NOTHING: &'static Self = &BTreeSet::new();
}

impl<K: Ord + 'static, V: 'static> Nothing for BTreeMap<K, V> {
    const NOTHING: &'static Self = &BTreeMap::new();
}

#[cfg(test)]
mod tests {
    use super::Seldom;

    #[test]
    fn allocates_only_while_it_holds_a_value() {
        let mut list = Seldom::<Vec<u8>>::default();
        assert!(list.is_empty() && list.0.is_none());
        list.push(7);
        assert_eq!(*list, [7]);
        assert_eq!(list.take(), [7]);
        assert!(list.is_empty() && list.0.is_none());
        assert_eq!(size_of::<Seldom<Vec<u8>>>(), size_of::<usize>());
    }
}
