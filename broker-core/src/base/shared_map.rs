//! A copy-on-write ordered map that clones in constant time.
//!
//! It is a B-tree with reference-counted nodes. A clone shares all nodes, and a mutation first
//! copies the shared nodes on the path from the root: about four for a million entries. Unshared
//! nodes are mutated in place, so a map without clones costs about as much as an ordinary B-tree.
//!
//! Snapshots rely on this: a clone preserves the state at one point while the original keeps
//! changing.

mod pointer;

pub use pointer::{ArcPointer, PointerKind, RcPointer};

use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::mem;
use std::rc::Rc;
use std::slice;

/// Maximum entries in a leaf, and maximum children of an inner node.
const WIDTH_MAX: usize = 32;
/// A node narrower than this is merged with a sibling, if the result is small enough.
const WIDTH_MIN: usize = WIDTH_MAX / 4;
/// A seek passes up to this many entries before it searches from the root.
const NEAR: usize = 2 * WIDTH_MAX;

/// A copy-on-write ordered map. Clones share all unmodified nodes.
#[derive(Clone)]
pub struct SharedMap<K, V, P: PointerKind = RcPointer> {
    root: NodePointer<K, V, P>,
    len: usize,
}

/// A [`SharedMap`] that threads can share.
pub type SyncMap<K, V> = SharedMap<K, V, ArcPointer>;

/// A B-tree node. All leaves are at the same depth.
#[derive(Clone)]
enum MapNode<K, V, P: PointerKind = RcPointer> {
    Leaf(Vec<(K, V)>),
    /// Children, each with a separator key that is greater than all keys of the previous child and
    /// at most the child's own smallest key. The first child's separator is ignored.
    Inner(Vec<ChildEntry<K, V, P>>),
}

type NodePointer<K, V, P> = <P as PointerKind>::To<MapNode<K, V, P>>;
type ChildEntry<K, V, P> = (K, NodePointer<K, V, P>);

impl<K, V> SharedMap<K, V> {
    /// An empty map.
    pub(crate) fn new() -> Self {
        SharedMap::default()
    }

    /// Returns a cursor over the current entries. It does not borrow the map and does not see later
    /// changes.
    pub(crate) fn walk(&self) -> MapCursor<K, V> {
        MapCursor { path: vec![(self.root.clone(), 0)] }
    }
}

impl<K, V, P: PointerKind> SharedMap<K, V, P> {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The first entry.
    pub fn first(&self) -> Option<(&K, &V)> {
        let mut node = &*self.root;
        loop {
            match node {
                MapNode::Leaf(entries) => return entries.first().map(|(key, value)| (key, value)),
                MapNode::Inner(children) => node = &children.first()?.1,
            }
        }
    }

    /// The entry that `number` selects. Different numbers reach all entries, but not equally often.
    pub fn sample(&self, number: u64) -> Option<(&K, &V)> {
        let (mut node, mut rest) = (&*self.root, number);
        loop {
            let width = node.width() as u64;
            let index = usize::try_from(rest.checked_rem(width)?).expect("the index is below the width");
            match node {
                MapNode::Leaf(entries) => return Some((&entries[index].0, &entries[index].1)),
                MapNode::Inner(children) => (node, rest) = (&*children[index].1, rest / width),
            }
        }
    }

    /// All entries, in order.
    pub fn iter(&self) -> Iter<'_, K, V, P> {
        let mut iter = Iter { ancestors: Vec::new(), leaf: [].iter(), seek_distance: 0 };
        iter.descend(&self.root);
        iter
    }

    /// All values, in the order of their keys.
    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Iterates from the first key for which `order` does not return [`Ordering::Less`].
    pub fn iter_from(&self, order: impl Fn(&K) -> Ordering) -> Iter<'_, K, V, P> {
        let mut iter = Iter { ancestors: Vec::new(), leaf: [].iter(), seek_distance: 0 };
        let mut node = &*self.root;
        loop {
            match node {
                MapNode::Leaf(entries) => {
                    let first = entries.partition_point(|(key, _)| order(key).is_lt());
                    iter.leaf = entries[first..].iter();
                    return iter;
                }
                MapNode::Inner(children) => {
                    let index = child_index(children, &order);
                    iter.ancestors.push(children[index + 1..].iter());
                    node = &children[index].1;
                }
            }
        }
    }

    /// Advances `iter` to the first key for which `order` does not return [`Ordering::Less`].
    ///
    /// Comparing a key is mostly a cache miss, so the search begins at the distance of the previous seek, and goes
    /// on one key at a time. Only a distant key is searched from the root.
    pub(crate) fn seek<'m>(&'m self, iter: &mut Iter<'m, K, V, P>, order: impl Fn(&K) -> Ordering) {
        let is_before = |(key, _): &(K, V)| order(key).is_lt();
        let (mut skipped, skipped_max) = (0, if iter.seek_distance < NEAR { NEAR } else { 1 });
        while skipped < skipped_max && iter.peek_key().is_some() {
            let rest = iter.leaf.as_slice();
            let (guessed, beyond) = rest.split_at(iter.seek_distance.saturating_sub(skipped).min(rest.len()));
            let mut count = guessed.iter().rposition(is_before).map_or(0, |index| index + 1);
            if count == guessed.len() {
                count += beyond.iter().take_while(|entry| is_before(entry)).count();
            }
            (iter.leaf, skipped) = (rest[count..].iter(), skipped + count);
            if count < rest.len() {
                iter.seek_distance = skipped;
                return;
            }
        }
        *iter = Iter { seek_distance: NEAR, ..self.iter_from(order) };
    }

    /// The value of the key for which `order` returns [`Ordering::Equal`].
    pub fn find(&self, order: impl Fn(&K) -> Ordering) -> Option<&V> {
        let mut node = &*self.root;
        loop {
            match node {
                MapNode::Leaf(entries) => {
                    return entries
                        .binary_search_by(|(key, _)| order(key))
                        .ok()
                        .map(|index| &entries[index].1);
                }
                MapNode::Inner(children) => node = &children[child_index(children, &order)].1,
            }
        }
    }
}

impl<K: Ord, V, P: PointerKind> SharedMap<K, V, P> {
    /// The value of a key.
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.find(|other| other.cmp(key))
    }

    /// Whether the map contains `key`.
    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }
}

impl<K: Ord + Clone, V: Clone, P: PointerKind> SharedMap<K, V, P> {
    /// A mutable reference to the value of `key`.
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let mut node = P::make_mut(&mut self.root);
        loop {
            match node {
                MapNode::Leaf(entries) => {
                    let index = entries.binary_search_by(|(other, _)| other.cmp(key)).ok()?;
                    return Some(&mut entries[index].1);
                }
                MapNode::Inner(children) => {
                    let index = child_index(children, &|other| other.cmp(key));
                    node = P::make_mut(&mut children[index].1);
                }
            }
        }
    }

    /// The entries of the last leaf.
    #[inline]
    fn last_leaf_mut(&mut self) -> &mut Vec<(K, V)> {
        let mut node = P::make_mut(&mut self.root);
        loop {
            match node {
                MapNode::Leaf(entries) => return entries,
                MapNode::Inner(children) => {
                    node = P::make_mut(&mut children.last_mut().expect("an inner node has children").1);
                }
            }
        }
    }

    /// The value of `key`, if that is the greatest key. Needs no search.
    pub(crate) fn get_last_mut(&mut self, key: &K) -> Option<&mut V> {
        self.last_leaf_mut().last_mut().filter(|(last, _)| last == key).map(|(_, value)| value)
    }

    /// Removes the first entry, and returns its value. Usually needs no search.
    pub(crate) fn pop_first(&mut self) -> Option<V> {
        let mut node = P::make_mut(&mut self.root);
        loop {
            match node {
                MapNode::Inner(children) => node = P::make_mut(&mut children[0].1),
                MapNode::Leaf(entries) if entries.len() > 1 => {
                    self.len -= 1;
                    return Some(entries.remove(0).1);
                }
                MapNode::Leaf(entries) => {
                    let key = entries.first()?.0.clone();
                    return self.remove(&key);
                }
            }
        }
    }

    /// Like [`SharedMap::insert`], but faster for ascending keys.
    pub(crate) fn push(&mut self, key: K, value: V) {
        let leaf = self.last_leaf_mut();
        if leaf.len() < WIDTH_MAX && leaf.last().is_some_and(|(last, _)| *last < key) {
            leaf.push((key, value));
            self.len += 1;
        } else {
            self.insert(key, value);
        }
    }

    /// A mutable reference to the value of `key`, inserting the result of `make` if the key is
    /// absent.
    pub(crate) fn get_or_insert_with(&mut self, key: &K, make: impl FnOnce() -> V) -> &mut V {
        if !self.contains_key(key) {
            self.insert(key.clone(), make());
        }
        self.get_mut(key).expect("the key exists or was just inserted")
    }

    /// Inserts a value for `key`, and returns the previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (before, split) = insert::<K, V, P>(&mut self.root, key, value);
        if let Some((key, right)) = split {
            let left = mem::replace(&mut self.root, P::allocate(MapNode::Inner(Vec::with_capacity(2))));
            if let MapNode::Inner(children) = P::make_mut(&mut self.root) {
                children.extend([(key.clone(), left), (key, right)]);
            }
        }
        self.len += usize::from(before.is_none());
        before
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let value = remove::<K, V, P>(&mut self.root, key)?;
        self.len -= 1;
        while let MapNode::Inner(children) = &*self.root {
            match &children[..] {
                [] => self.root = P::allocate(MapNode::Leaf(Vec::new())),
                [(_, only)] => self.root = only.clone(),
                _ => break,
            }
        }
        Some(value)
    }
}

/// The index of the child whose key range contains the key that `order` searches for.
fn child_index<K, T>(children: &[(K, T)], order: &impl Fn(&K) -> Ordering) -> usize {
    children[1..].partition_point(|(key, _)| order(key).is_le())
}

/// Inserts into a subtree. Returns the previous value, and the new right sibling if the node split.
fn insert<K: Ord + Clone, V: Clone, P: PointerKind>(
    node: &mut NodePointer<K, V, P>,
    key: K,
    value: V,
) -> (Option<V>, Option<ChildEntry<K, V, P>>) {
    match P::make_mut(node) {
        MapNode::Leaf(entries) => match entries.binary_search_by(|(other, _)| other.cmp(&key)) {
            Ok(index) => (Some(mem::replace(&mut entries[index].1, value)), None),
            Err(index) => {
                let right = insert_at(entries, index, (key, value));
                (None, right.map(|right| (right[0].0.clone(), P::allocate(MapNode::Leaf(right)))))
            }
        },
        MapNode::Inner(children) => {
            let index = child_index(children, &|other| other.cmp(&key));
            let (before, split) = insert::<K, V, P>(&mut children[index].1, key, value);
            let right = split.and_then(|child| insert_at(children, index + 1, child));
            (before, right.map(|right| (right[0].0.clone(), P::allocate(MapNode::Inner(right)))))
        }
    }
}

/// Inserts an item into a node. If the node is full, splits it and returns the right part. An item
/// appended at the end forms the right part alone, so that ascending inserts leave full nodes.
fn insert_at<T>(items: &mut Vec<T>, index: usize, item: T) -> Option<Vec<T>> {
    if items.len() < WIDTH_MAX {
        items.insert(index, item);
        return None;
    }
    if index == items.len() {
        let mut right = Vec::with_capacity(WIDTH_MAX);
        right.push(item);
        return Some(right);
    }
    let mut right = items.split_off(WIDTH_MAX / 2);
    match index.checked_sub(items.len()) {
        Some(index) if index > 0 => right.insert(index, item),
        _ => items.insert(index, item),
    }
    Some(right)
}

/// Removes `key` from a subtree. This may leave the node empty.
fn remove<K: Ord + Clone, V: Clone, P: PointerKind>(node: &mut NodePointer<K, V, P>, key: &K) -> Option<V> {
    match P::make_mut(node) {
        MapNode::Leaf(entries) => {
            let index = entries.binary_search_by(|(other, _)| other.cmp(key)).ok()?;
            Some(entries.remove(index).1)
        }
        MapNode::Inner(children) => {
            let index = child_index(children, &|other| other.cmp(key));
            let value = remove::<K, V, P>(&mut children[index].1, key)?;
            match children[index].1.width() {
                0 => drop(children.remove(index)),
                1..WIDTH_MIN => merge_with_next::<K, V, P>(children, index.saturating_sub(1)),
                _ => {}
            }
            Some(value)
        }
    }
}

/// Merges the child at `index` with its right sibling, if there is one and the merged node would be
/// at most three quarters full.
fn merge_with_next<K: Clone, V: Clone, P: PointerKind>(
    children: &mut Vec<ChildEntry<K, V, P>>,
    index: usize,
) {
    let [(_, left), (_, right), ..] = &children[index..] else { return };
    if left.width() + right.width() > WIDTH_MAX * 3 / 4 {
        return;
    }
    let (key, right) = children.remove(index + 1);
    match (P::make_mut(&mut children[index].1), P::unwrap_or_clone(right)) {
        (MapNode::Leaf(entries), MapNode::Leaf(more)) => entries.extend(more),
        (MapNode::Inner(children), MapNode::Inner(mut more)) => {
            // The separator key of the right node's first child is ignored and may be stale. After
            // the merge that child is no longer first, so use the parent's separator.
            more[0].0 = key;
            children.extend(more);
        }
        _ => unreachable!("all leaves are at the same depth"),
    }
}

impl<K, V, P: PointerKind> MapNode<K, V, P> {
    fn width(&self) -> usize {
        match self {
            MapNode::Leaf(entries) => entries.len(),
            MapNode::Inner(children) => children.len(),
        }
    }
}

/// An iterator over the entries in key order.
pub struct Iter<'m, K, V, P: PointerKind = RcPointer> {
    /// For each ancestor of the current leaf, the children that are still to be visited.
    ancestors: Vec<slice::Iter<'m, ChildEntry<K, V, P>>>,
    leaf: slice::Iter<'m, (K, V)>,
    /// The number of entries that the last [`SharedMap::seek`] has skipped, or at least [`NEAR`].
    seek_distance: usize,
}

impl<'m, K, V, P: PointerKind> Iter<'m, K, V, P> {
    /// The key of the next entry.
    pub(crate) fn peek_key(&mut self) -> Option<&'m K> {
        loop {
            if let Some((key, _)) = self.leaf.as_slice().first() {
                return Some(key);
            }
            match self.ancestors.last_mut()?.next() {
                Some((_, node)) => self.descend(node),
                None => drop(self.ancestors.pop()),
            }
        }
    }

    /// Descends to the leftmost leaf of `node`.
    fn descend(&mut self, mut node: &'m MapNode<K, V, P>) {
        loop {
            match node {
                MapNode::Leaf(entries) => return self.leaf = entries.iter(),
                MapNode::Inner(children) => {
                    let mut children = children.iter();
                    let Some((_, first)) = children.next() else { return };
                    self.ancestors.push(children);
                    node = first;
                }
            }
        }
    }
}

impl<'m, K, V, P: PointerKind> Iterator for Iter<'m, K, V, P> {
    type Item = (&'m K, &'m V);

    fn next(&mut self) -> Option<Self::Item> {
        self.peek_key()?;
        self.leaf.next().map(|(key, value)| (key, value))
    }
}

/// A cursor over a point-in-time view of a map. See [`SharedMap::walk`].
pub(crate) struct MapCursor<K, V> {
    /// The path from the root: each node, with the index of its next entry or child.
    path: Vec<(Rc<MapNode<K, V>>, usize)>,
}

impl<K, V> MapCursor<K, V> {
    /// Calls `visit` with the next entry. Returns `None` at the end.
    pub(crate) fn next<T>(&mut self, visit: impl FnOnce(&K, &V) -> T) -> Option<T> {
        loop {
            let (node, index) = self.path.last_mut()?;
            let at = *index;
            *index += 1;
            let child = match &**node {
                MapNode::Leaf(entries) => match entries.get(at) {
                    Some((key, value)) => return Some(visit(key, value)),
                    None => None,
                },
                MapNode::Inner(children) => children.get(at).map(|(_, child)| child.clone()),
            };
            match child {
                Some(child) => self.path.push((child, 0)),
                None => drop(self.path.pop()),
            }
        }
    }
}

impl<K, V, P: PointerKind> Default for SharedMap<K, V, P> {
    fn default() -> Self {
        SharedMap { root: P::allocate(MapNode::Leaf(Vec::new())), len: 0 }
    }
}

impl<K: fmt::Debug, V: fmt::Debug, P: PointerKind> fmt::Debug for SharedMap<K, V, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: PartialEq, V: PartialEq, P: PointerKind> PartialEq for SharedMap<K, V, P> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq, P: PointerKind> Eq for SharedMap<K, V, P> {}

impl<K: Ord + Clone, V: Clone, P: PointerKind> FromIterator<(K, V)> for SharedMap<K, V, P> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = SharedMap::default();
        entries.into_iter().for_each(|(key, value)| drop(map.insert(key, value)));
        map
    }
}

/// Serializes like a standard map.
impl<K: Serialize, V: Serialize, P: PointerKind> Serialize for SharedMap<K, V, P> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len))?;
        self.iter().try_for_each(|(key, value)| map.serialize_entry(key, value))?;
        map.end()
    }
}

impl<'de, K: Deserialize<'de> + Ord + Clone, V: Deserialize<'de> + Clone, P: PointerKind> Deserialize<'de>
    for SharedMap<K, V, P>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct MapVisitor<K, V, P>(PhantomData<(K, V, P)>);

        impl<'de, K: Deserialize<'de> + Ord + Clone, V: Deserialize<'de> + Clone, P: PointerKind> Visitor<'de>
            for MapVisitor<K, V, P>
        {
            type Value = SharedMap<K, V, P>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
                let mut map = SharedMap::default();
                while let Some((key, value)) = entries.next_entry()? {
                    map.insert(key, value);
                }
                Ok(map)
            }
        }

        deserializer.deserialize_map(MapVisitor(PhantomData))
    }
}

#[cfg(test)]
mod tests;
