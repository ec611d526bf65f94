//! The deprecated predecessor of [`RetainedTopics`](crate::topic::RetainedTopics). Unlike its
//! successor, it does not require values to be `Clone`.

use crate::topic::level_tree::{LevelTree, NodeIndex, ROOT, TreeNode};
use crate::topic::{TopicFilter, TopicName};
use std::collections::btree_map;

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
        RetainedWalk::new(&self.topics, Search { levels, below, dollar: false })
            .for_each(|(topic, value)| visit(topic, value));
    }

    /// Iterates over all topics and their values, sorted level by level.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicName, &V)> {
        RetainedWalk::new(&self.topics, Search { levels: Vec::new(), below: true, dollar: true })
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
    /// Whether a wildcard in the first level matches topics that start with `$`. \[MQTT-4.7.2-1\]
    dollar: bool,
}

impl Search<'_> {
    fn includes(&self, depth: usize) -> bool {
        depth == self.levels.len() || (self.below && depth > self.levels.len())
    }

    fn branches<'s, T>(&self, depth: usize, node: &'s TreeNode<T>) -> LevelBranches<'s> {
        match self.levels.get(depth) {
            Some(&"+") => LevelBranches::All(node.children.iter()),
            Some(&level) => LevelBranches::One(node.children.get(level).copied()),
            None if self.below => LevelBranches::All(node.children.iter()),
            None => LevelBranches::One(None),
        }
    }
}

/// The children of one node that are still to be visited.
enum LevelBranches<'s> {
    One(Option<NodeIndex>),
    All(btree_map::Iter<'s, Box<str>, NodeIndex>),
}

impl LevelBranches<'_> {
    fn next(&mut self, dollar: bool) -> Option<NodeIndex> {
        match self {
            LevelBranches::One(child) => child.take(),
            LevelBranches::All(children) => {
                children.find(|(name, _)| dollar || !name.starts_with('$')).map(|(_, &child)| child)
            }
        }
    }
}

/// A depth-first iterator over the matching topics. Its stack holds one entry per level of the
/// current topic.
struct RetainedWalk<'s, 'f, V> {
    topics: &'s LevelTree<Option<(TopicName, V)>>,
    wanted: Search<'f>,
    stack: Vec<LevelBranches<'s>>,
}

impl<'s, 'f, V> RetainedWalk<'s, 'f, V> {
    fn new(topics: &'s LevelTree<Option<(TopicName, V)>>, wanted: Search<'f>) -> Self {
        let stack = vec![wanted.branches(0, topics.node(ROOT))];
        RetainedWalk { topics, wanted, stack }
    }
}

impl<'s, V> Iterator for RetainedWalk<'s, '_, V> {
    type Item = (&'s TopicName, &'s V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let depth = self.stack.len();
            let dollar = self.wanted.dollar || depth > 1;
            let Some(child) = self.stack.last_mut()?.next(dollar) else {
                self.stack.pop();
                continue;
            };
            let node = self.topics.node(child);
            self.stack.push(self.wanted.branches(depth, node));
            if self.wanted.includes(depth)
                && let Some((topic, value)) = &node.content
            {
                return Some((topic, value));
            }
        }
    }
}
