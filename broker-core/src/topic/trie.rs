//! The subscription index: maps topic filters to subscribers, and is queried once per message.
//!
//! Most filters have no wildcard, so those are kept in a sorted map and only the others in a trie.
//! With 100,000 exact filters, a map lookup takes 0.09 (warm) to 1.0 (cold) microseconds, and a
//! trie lookup 0.18 to 1.4. A hash table would halve that, but a fixed hash lets clients choose
//! colliding filters, and a keyed hash needs a seed. The gain would be negligible next to the
//! system calls that deliver the message. Matching allocates only where both a literal
//! level and `+` match.

use super::level_tree::{ROOT, TopicLevelTree, TreeNode};
use super::name::{levels, split_level};
use super::{TopicFilter, TopicName};
use std::collections::BTreeMap;
use std::mem;

/// Subscribers by topic filter. `K` identifies a subscriber, and `V` holds its subscription
/// options.
///
/// Share names are ignored: the caller tracks shared subscriptions separately, keyed by group.
#[derive(Clone, Debug, PartialEq)]
pub struct SubscriptionTrie<K, V> {
    exact: BTreeMap<Box<str>, Subscribers<K, V>>,
    wildcard: TopicLevelTree<NodeSubscribers<K, V>>,
    len: usize,
}

/// The subscriptions whose filter ends at a trie node.
#[derive(Clone, Debug, PartialEq)]
struct NodeSubscribers<K, V> {
    /// Subscribers whose filter ends at this level.
    here: Subscribers<K, V>,
    /// Subscribers whose filter continues with `/#` (at the root: the filter `#`). They are stored
    /// here because `a/#` also matches `a`. \[MQTT-4.7.1-2\]
    below: Subscribers<K, V>,
}

impl<K: Ord, V> SubscriptionTrie<K, V> {
    /// An empty index.
    pub fn new() -> Self {
        SubscriptionTrie { exact: BTreeMap::new(), wildcard: TopicLevelTree::new(), len: 0 }
    }

    /// Subscribes `subscriber` to `filter`. Returns the previous options if the subscription
    /// already existed.
    pub fn insert(&mut self, filter: &TopicFilter, subscriber: K, options: V) -> Option<V> {
        let path = TriePath::of(filter);
        let subscribers = if path.is_exact() {
            self.exact_or_new(filter.as_str())
        } else {
            let node = self.wildcard.make(path.levels());
            self.wildcard.content_mut(node).at(path)
        };
        let old = subscribers.insert(subscriber, options);
        self.len += usize::from(old.is_none());
        old
    }

    /// Removes the subscription of `subscriber` to `filter`, and returns its options.
    pub fn remove(&mut self, filter: &TopicFilter, subscriber: &K) -> Option<V> {
        let path = TriePath::of(filter);
        let old = if path.is_exact() {
            let subscribers = self.exact.get_mut(filter.as_str())?;
            let old = subscribers.remove(subscriber)?;
            if subscribers.is_empty() {
                self.exact.remove(filter.as_str());
            }
            old
        } else {
            let node = self.wildcard.find(path.levels())?;
            let old = self.wildcard.content_mut(node).at(path).remove(subscriber)?;
            self.wildcard.prune(node, path.levels_from_right(), NodeSubscribers::is_empty);
            old
        };
        self.len -= 1;
        Some(old)
    }

    /// The options of the subscription of `subscriber` to `filter`.
    pub fn get(&self, filter: &TopicFilter, subscriber: &K) -> Option<&V> {
        let path = TriePath::of(filter);
        if path.is_exact() {
            return self.exact.get(filter.as_str())?.get(subscriber);
        }
        let subscribers = &self.wildcard.node(self.wildcard.find(path.levels())?).content;
        if path.hash { subscribers.below.get(subscriber) } else { subscribers.here.get(subscriber) }
    }

    /// Calls `visit` for each subscription that matches `topic`, so a subscriber with overlapping
    /// filters is visited more than once. The order depends only on the current subscriptions:
    /// filter by filter, and within a filter sorted by `K`. \[MQTT-4.7.1, 4.7.2-1\]
    pub fn for_each_match(&self, topic: &TopicName, mut visit: impl FnMut(&K, &V)) {
        if self.is_empty() {
            return;
        }
        if let Some(subscribers) = self.exact.get(topic.as_str()) {
            subscribers.for_each(&mut visit);
        }
        // A node, and the levels of the topic below it.
        let (mut at, mut rest) = (ROOT, Some(topic.as_str()));
        // The `+` children that wait until their literal sibling is done.
        let mut pending = Vec::new();
        loop {
            let TreeNode { children, content, .. } = self.wildcard.node(at);
            // A wildcard in the first level does not match a topic that begins with `$`. [MQTT-4.7.2-1]
            let allows_wildcard = at != ROOT || !topic.is_dollar();
            if allows_wildcard {
                content.below.for_each(&mut visit);
            }
            let mut next = None;
            match (rest, children) {
                (None, _) => content.here.for_each(&mut visit),
                (Some(_), None) => {}
                (Some(levels), Some(children)) => {
                    let level;
                    (level, rest) = split_level(levels);
                    let literal = children.get(level);
                    let plus = children.plus.filter(|_| allows_wildcard);
                    if let (Some(_), Some(plus)) = (literal, plus) {
                        pending.push((plus, rest));
                    }
                    next = literal.or(plus).map(|child| (child, rest));
                }
            }
            let Some(step) = next.or_else(|| pending.pop()) else { return };
            (at, rest) = step;
        }
    }

    /// Whether there are no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of subscriptions.
    pub fn len(&self) -> usize {
        self.len
    }
}

impl<K: Ord, V> SubscriptionTrie<K, V> {
    fn exact_or_new(&mut self, filter: &str) -> &mut Subscribers<K, V> {
        // Look up twice instead of using `entry`, so that the key is allocated only for a new
        // filter.
        if !self.exact.contains_key(filter) {
            self.exact.insert(filter.into(), Subscribers::default());
        }
        self.exact.get_mut(filter).expect("the filter exists or was just inserted")
    }
}

impl<K: Ord, V> Default for SubscriptionTrie<K, V> {
    fn default() -> Self {
        SubscriptionTrie::new()
    }
}

/// A topic filter as a path through the trie.
#[derive(Clone, Copy)]
struct TriePath<'f> {
    /// The filter without a trailing `/#`; `None` for the filter `#`.
    text: Option<&'f str>,
    /// Whether the filter ends in `#`.
    hash: bool,
}

impl<'f> TriePath<'f> {
    fn of(filter: &'f TopicFilter) -> Self {
        let text = filter.as_str();
        match text.strip_suffix('#') {
            None => TriePath { text: Some(text), hash: false },
            Some(parent) => TriePath { text: parent.strip_suffix('/'), hash: true },
        }
    }

    fn is_exact(self) -> bool {
        // In a valid filter, any '+' is a wildcard level.
        !self.hash && self.text.is_some_and(|text| !text.contains('+'))
    }

    fn levels(self) -> impl Iterator<Item = &'f str> {
        self.text.into_iter().flat_map(levels)
    }

    fn levels_from_right(self) -> impl Iterator<Item = &'f str> {
        self.text.into_iter().flat_map(|text| text.rsplit('/'))
    }
}

impl<K: Ord, V> NodeSubscribers<K, V> {
    fn at(&mut self, path: TriePath<'_>) -> &mut Subscribers<K, V> {
        if path.hash { &mut self.below } else { &mut self.here }
    }

    fn is_empty(&self) -> bool {
        self.here.is_empty() && self.below.is_empty()
    }
}

/// Equal subscribers may be stored in different variants.
impl<K: PartialEq, V: PartialEq> PartialEq for Subscribers<K, V> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Subscribers::Inline(one), Subscribers::Inline(other)) => one == other,
            (Subscribers::Many(many), Subscribers::Many(other)) => many == other,
            (Subscribers::Inline(one), Subscribers::Many(many))
            | (Subscribers::Many(many), Subscribers::Inline(one)) => {
                many.iter().eq(one.iter().map(|(key, value)| (key, value)))
            }
        }
    }
}

impl<K, V> Default for NodeSubscribers<K, V> {
    fn default() -> Self {
        NodeSubscribers { here: Subscribers::default(), below: Subscribers::default() }
    }
}

/// The subscribers of one filter. A single subscriber, the common case, is stored inline, because a
/// `BTreeMap` node allocates space for eleven entries.
#[derive(Clone, Debug)]
enum Subscribers<K, V> {
    Inline(Option<(K, V)>),
    Many(BTreeMap<K, V>),
}

impl<K: Ord, V> Subscribers<K, V> {
    fn insert(&mut self, subscriber: K, options: V) -> Option<V> {
        match self {
            Subscribers::Many(map) => map.insert(subscriber, options),
            Subscribers::Inline(Some((key, value))) if *key == subscriber => {
                Some(mem::replace(value, options))
            }
            Subscribers::Inline(only) => {
                match only.take() {
                    None => *only = Some((subscriber, options)),
                    Some(first) => *self = Subscribers::Many(BTreeMap::from([first, (subscriber, options)])),
                }
                None
            }
        }
    }

    fn remove(&mut self, subscriber: &K) -> Option<V> {
        match self {
            Subscribers::Inline(only) => only.take_if(|(key, _)| key == subscriber).map(|(_, value)| value),
            Subscribers::Many(map) => {
                let old = map.remove(subscriber);
                if map.len() <= 1 {
                    *self = Subscribers::Inline(map.pop_first());
                }
                old
            }
        }
    }

    fn get(&self, subscriber: &K) -> Option<&V> {
        match self {
            Subscribers::Inline(only) => {
                only.as_ref().filter(|(key, _)| key == subscriber).map(|(_, value)| value)
            }
            Subscribers::Many(map) => map.get(subscriber),
        }
    }
}

impl<K, V> Subscribers<K, V> {
    fn is_empty(&self) -> bool {
        matches!(self, Subscribers::Inline(None))
    }

    #[inline]
    fn for_each(&self, visit: &mut impl FnMut(&K, &V)) {
        match self {
            Subscribers::Inline(only) => only.iter().for_each(|(key, value)| visit(key, value)),
            Subscribers::Many(map) => map.iter().for_each(|(key, value)| visit(key, value)),
        }
    }
}

impl<K, V> Default for Subscribers<K, V> {
    fn default() -> Self {
        Subscribers::Inline(None)
    }
}
