//! The deprecated predecessor of [`RetainedTopics`](crate::topic::RetainedTopics). Unlike its
//! successor, it does not require values to be `Clone`.

use crate::topic::level_tree::{LevelTree, NodeIndex, ROOT, TreeNode};
use crate::topic::{TopicFilter, TopicName};
use std::collections::btree_map::Range;
use std::ops::Bound::Included;

/// A map from topic names to values that can also be searched by topic filter.
///
/// A search visits the matches and the nodes that it must pass to find them. A literal filter level
/// is a single lookup, regardless of the number of topics.
#[derive(Clone, Debug)]
#[deprecated(note = "use `RetainedTopics`")]
pub struct RetainedStore<V> {
    topics: LevelTree<Option<(TopicName, V)>>,
    len: usize,
}

impl<V> RetainedStore<V> {
    /// An empty store.
    pub fn new() -> Self {
        RetainedStore { topics: LevelTree::new(), len: 0 }
    }

    /// Sets the value of `topic`, and returns the previous value.
    pub fn set(&mut self, topic: TopicName, value: V) -> Option<V> {
        let node = self.topics.make(topic.levels());
        let old = self.topics.content_mut(node).replace((topic, value));
        self.len += usize::from(old.is_none());
        old.map(|(_, value)| value)
    }

    /// Removes `topic` and returns its value.
    pub fn remove(&mut self, topic: &TopicName) -> Option<V> {
        let node = self.topics.find(topic.levels())?;
        let (_, value) = self.topics.content_mut(node).take()?;
        self.topics.prune(node, topic.as_str().rsplit('/'), Option::is_none);
        self.len -= 1;
        Some(value)
    }

    /// The value of `topic`.
    pub fn get(&self, topic: &TopicName) -> Option<&V> {
        let node = self.topics.find(topic.levels())?;
        self.topics.node(node).content.as_ref().map(|(_, value)| value)
    }

    /// Calls `visit` for each topic that matches `filter`, sorted level by level. The share name is
    /// ignored: the caller must skip shared subscriptions, which get no retained messages.
    /// \[MQTT-4.7.1, 4.7.2-1\]
    pub fn for_each_match(&self, filter: &TopicFilter, mut visit: impl FnMut(&TopicName, &V)) {
        let mut levels: Vec<&str> = filter.levels().collect();
        let below = levels.pop_if(|last| *last == "#").is_some();
        let dollar = levels.first().is_some_and(|first| *first != "+");
        Search { levels, below, dollar }.walk(&self.topics).for_each(|(topic, value)| visit(topic, value));
    }

    /// Iterates over all topics and their values, sorted level by level.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicName, &V)> {
        Search { levels: Vec::new(), below: true, dollar: true }.walk(&self.topics)
    }

    /// Whether the store is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of topics with a value.
    pub fn len(&self) -> usize {
        self.len
    }
}

impl<V> Default for RetainedStore<V> {
    fn default() -> Self {
        RetainedStore::new()
    }
}

/// The filter that a traversal matches against.
struct Search<'f> {
    /// The levels of the filter, without a trailing `#`.
    levels: Vec<&'f str>,
    /// Whether the filter ends in `#`, so that all descendant topics match too.
    below: bool,
    /// Whether topics that start with `$` can match. A leading wildcard excludes them. \[MQTT-4.7.2-1\]
    dollar: bool,
}

impl Search<'_> {
    fn includes(&self, depth: usize) -> bool {
        depth == self.levels.len() || (self.below && depth > self.levels.len())
    }

    /// The children of `node` that may lead to a match.
    fn branches<'s, T>(&self, depth: usize, node: &'s TreeNode<T>) -> Range<'s, Box<str>, NodeIndex> {
        match self.levels.get(depth) {
            None if !self.below => Range::default(),
            None | Some(&"+") => node.children.range::<str, _>(..),
            Some(&level) => node.children.range::<str, _>((Included(level), Included(level))),
        }
    }

    /// Iterates depth-first over the matching topics. The stack holds one entry per level of the
    /// current topic.
    fn walk<V>(self, topics: &LevelTree<Option<(TopicName, V)>>) -> impl Iterator<Item = (&TopicName, &V)> {
        let mut stack = vec![self.branches(0, topics.node(ROOT))];
        std::iter::from_fn(move || {
            loop {
                let depth = stack.len();
                let dollar = self.dollar || depth > 1;
                let Some((_, &child)) = stack.last_mut()?.find(|(name, _)| dollar || !name.starts_with('$'))
                else {
                    stack.pop();
                    continue;
                };
                let node = topics.node(child);
                stack.push(self.branches(depth, node));
                if self.includes(depth)
                    && let Some((topic, value)) = &node.content
                {
                    return Some((topic, value));
                }
            }
        })
    }
}
