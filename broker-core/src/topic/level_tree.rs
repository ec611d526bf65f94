//! A trie of topic levels, with its nodes stored in one vector.
//!
//! Nodes refer to each other by index, so traversals can loop instead of recursing. Recursion could
//! overflow the stack, because a topic may have 65,536 levels. Children are sorted by name, so
//! traversal order does not depend on node indices or on insertion order.

use std::collections::BTreeMap;

/// The index of a node in its tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeIndex(u32);

/// The root node, whose children are the first topic levels.
pub(crate) const ROOT: NodeIndex = NodeIndex(0);

/// A node of the trie, representing one topic level.
#[derive(Clone, Debug)]
pub(crate) struct TreeNode<T> {
    /// The child nodes by level name. Names are copied, because a slice would keep the whole packet
    /// in memory.
    pub(crate) children: BTreeMap<Box<str>, NodeIndex>,
    /// The parent node. The root is its own parent.
    pub(crate) parent: NodeIndex,
    /// The value stored for the path that ends at this node.
    pub(crate) content: T,
}

/// A trie that maps paths of topic levels to values.
#[derive(Clone, Debug)]
pub(crate) struct TopicLevelTree<T> {
    nodes: Vec<TreeNode<T>>,
    free: Vec<NodeIndex>,
}

impl<T: Default> TopicLevelTree<T> {
    /// A tree with only an empty root.
    pub(crate) fn new() -> Self {
        let root = TreeNode { children: BTreeMap::new(), parent: ROOT, content: T::default() };
        TopicLevelTree { nodes: vec![root], free: Vec::new() }
    }

    /// The node at index `id`.
    pub(crate) fn node(&self, id: NodeIndex) -> &TreeNode<T> {
        &self.nodes[id.0 as usize]
    }

    /// A mutable reference to the value of the node at index `id`.
    pub(crate) fn content_mut(&mut self, id: NodeIndex) -> &mut T {
        &mut self.nodes[id.0 as usize].content
    }

    /// The node at the end of `path`.
    pub(crate) fn find<'p>(&self, path: impl Iterator<Item = &'p str>) -> Option<NodeIndex> {
        let mut at = ROOT;
        for level in path {
            at = *self.node(at).children.get(level)?;
        }
        Some(at)
    }

    /// The node at the end of `path`, creating any missing nodes.
    pub(crate) fn make<'p>(&mut self, path: impl Iterator<Item = &'p str>) -> NodeIndex {
        let mut at = ROOT;
        for level in path {
            at = match self.node(at).children.get(level) {
                Some(&child) => child,
                None => self.add_child(at, level),
            };
        }
        at
    }

    /// Removes `at` and then its ancestors, for as long as the node has no children and its value
    /// satisfies `is_empty`. `names` are the levels of the path to `at`, in reverse order.
    pub(crate) fn prune<'p>(
        &mut self,
        mut at: NodeIndex,
        names: impl Iterator<Item = &'p str>,
        is_empty: impl Fn(&T) -> bool,
    ) {
        for name in names {
            let node = self.node(at);
            if !node.children.is_empty() || !is_empty(&node.content) {
                return;
            }
            let parent = node.parent;
            let removed = self.nodes[parent.0 as usize].children.remove(name);
            assert_eq!(removed, Some(at), "`names` must be the path from the node to the root");
            self.nodes[at.0 as usize].content = T::default();
            self.free.push(at);
            at = parent;
        }
        self.shrink_if_empty();
    }

    fn add_child(&mut self, parent: NodeIndex, level: &str) -> NodeIndex {
        let node = TreeNode { children: BTreeMap::new(), parent, content: T::default() };
        let id = match self.free.pop() {
            Some(id) => {
                self.nodes[id.0 as usize] = node;
                id
            }
            None => {
                self.nodes.push(node);
                NodeIndex(u32::try_from(self.nodes.len() - 1).expect("2^32 nodes do not fit in memory"))
            }
        };
        self.nodes[parent.0 as usize].children.insert(level.into(), id);
        id
    }

    /// Releases the node vector's capacity if only the root is left.
    fn shrink_if_empty(&mut self) {
        if self.nodes[0].children.is_empty() {
            self.nodes.truncate(1);
            self.nodes.shrink_to_fit();
            self.free = Vec::new();
        }
    }
}

/// Trees are equal if they have the same paths and values, whatever the indices of their nodes.
impl<T: PartialEq> PartialEq for TopicLevelTree<T> {
    fn eq(&self, other: &Self) -> bool {
        let (mut next, mut pending) = (Some((ROOT, ROOT)), Vec::new());
        while let Some((left, right)) = next {
            let (left, right) = (&self.nodes[left.0 as usize], &other.nodes[right.0 as usize]);
            if left.content != right.content || !left.children.keys().eq(right.children.keys()) {
                return false;
            }
            pending.extend(left.children.values().copied().zip(right.children.values().copied()));
            next = pending.pop();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::TopicLevelTree;

    #[test]
    fn equality_ignores_the_order_of_insertion() {
        let tree = |paths: [(&str, u8); 2]| {
            let mut tree = TopicLevelTree::<u8>::new();
            for (path, value) in paths {
                let node = tree.make(path.split('/'));
                *tree.content_mut(node) = value;
            }
            tree
        };
        assert_eq!(tree([("a/b", 1), ("c", 2)]), tree([("c", 2), ("a/b", 1)]));
        assert_ne!(tree([("a/b", 1), ("c", 2)]), tree([("a/b", 3), ("c", 2)]));
        assert_ne!(tree([("a/b", 1), ("c", 2)]), tree([("a/x", 1), ("c", 2)]));
    }

    #[test]
    fn prune_removes_only_unused_nodes() {
        let mut tree = TopicLevelTree::<u8>::new();
        let short = tree.make(["a", "b"].into_iter());
        *tree.content_mut(short) = 1;
        let long = tree.make(["a", "b", "c", "d"].into_iter());
        let side = tree.make(["x"].into_iter());
        *tree.content_mut(side) = 1;

        tree.prune(long, ["d", "c", "b", "a"].into_iter(), |&content| content == 0);
        assert_eq!(tree.find(["a", "b", "c"].into_iter()), None);
        assert_eq!(tree.find(["a", "b"].into_iter()), Some(short));
        assert_eq!(tree.free.len(), 2);

        tree.make(["x", "y", "z"].into_iter());
        assert_eq!((tree.nodes.len(), tree.free.len()), (6, 0), "freed indices are reused");
    }

    #[test]
    fn an_empty_tree_keeps_no_nodes() {
        let mut tree = TopicLevelTree::<u8>::new();
        let node = tree.make(["a", "", "b"].into_iter());
        tree.prune(node, ["b", "", "a"].into_iter(), |_| true);
        assert_eq!((tree.nodes.len(), tree.free.len()), (1, 0));
    }
}
