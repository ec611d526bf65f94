//! A lazily allocated box, for fields that are usually empty.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::ops::{Deref, DerefMut};

/// A type with a static empty value, which all unallocated boxes can share.
pub trait StaticEmpty: Default + 'static {
    /// The shared empty value.
    const NOTHING: &'static Self;
}

/// A lazily boxed `T`. It dereferences to `T` and allocates on the first mutable access.
///
/// Avoid mutable borrows for read-only access, because they allocate.
#[derive(Clone)]
pub struct LazyBox<T>(Option<Box<T>>);

impl<T> LazyBox<T> {
    /// An empty box, without an allocation.
    pub(crate) const fn empty() -> Self {
        LazyBox(None)
    }
}

impl<T: StaticEmpty> LazyBox<T> {
    /// Boxes `value`, always allocating.
    pub(crate) fn new(value: T) -> Self {
        LazyBox(Some(Box::new(value)))
    }

    /// Boxes `value`, without allocating if it equals the empty value.
    pub(crate) fn of(value: T) -> Self
    where
        T: PartialEq,
    {
        if value == *T::NOTHING { LazyBox(None) } else { LazyBox::new(value) }
    }

    /// Takes the value and frees the allocation, leaving the box empty.
    pub(crate) fn take(&mut self) -> T {
        self.0.take().map_or_else(T::default, |value| *value)
    }
}

/// Formats the inner value.
impl<T: StaticEmpty + fmt::Debug> fmt::Debug for LazyBox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl<T: StaticEmpty + PartialEq> PartialEq for LazyBox<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: StaticEmpty + Eq> Eq for LazyBox<T> {}

/// Serializes as the inner value.
impl<T: StaticEmpty + Serialize> Serialize for LazyBox<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl<'de, T: StaticEmpty + PartialEq + Deserialize<'de>> Deserialize<'de> for LazyBox<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(LazyBox::of)
    }
}

impl<T> Default for LazyBox<T> {
    fn default() -> Self {
        LazyBox(None)
    }
}

impl<T: StaticEmpty> Deref for LazyBox<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::NOTHING)
    }
}

impl<T: StaticEmpty> DerefMut for LazyBox<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl<T: 'static> StaticEmpty for Vec<T> {
    const NOTHING: &'static Self = &Vec::new();
}

impl<T: 'static> StaticEmpty for VecDeque<T> {
    const NOTHING: &'static Self = &VecDeque::new();
}

impl<T: Ord + 'static> StaticEmpty for BTreeSet<T> {
    const NOTHING: &'static Self = &BTreeSet::new();
}

impl<K: Ord + 'static, V: 'static> StaticEmpty for BTreeMap<K, V> {
    const NOTHING: &'static Self = &BTreeMap::new();
}

#[cfg(test)]
mod tests {
    use super::LazyBox;

    #[test]
    fn allocates_only_while_it_holds_a_value() {
        let mut list = LazyBox::<Vec<u8>>::default();
        assert!(list.is_empty() && list.0.is_none());
        list.push(7);
        assert_eq!(*list, [7]);
        assert_eq!(list.take(), [7]);
        assert!(list.is_empty() && list.0.is_none());
        assert_eq!(size_of::<LazyBox<Vec<u8>>>(), size_of::<usize>());
    }
}
