//! A trie of topic levels, with its nodes stored in one vector.
//!
//! Nodes refer to each other by index, so traversals can loop instead of recursing. Recursion could
//! overflow the stack, because a topic may have 65,536 levels.

use std::collections::BTreeMap;
use std::fmt;

/// The index of a node in its tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeIndex(u32);

/// The root node, whose children are the first topic levels.
pub(crate) const ROOT: NodeIndex = NodeIndex(0);

/// A node of the trie, representing one topic level.
#[derive(Clone)]
pub(crate) struct TreeNode<T> {
    /// `None` for a leaf, as most nodes are.
    pub(crate) children: Option<Box<Children>>,
    /// The parent node. The root is its own parent.
    pub(crate) parent: NodeIndex,
    /// The value stored for the path that ends at this node.
    pub(crate) content: T,
}

/// The child nodes of a node, by level name.
#[derive(Clone, Default)]
pub(crate) struct Children {
    pub(crate) plus: Option<NodeIndex>,
    /// The names that fit into a number, which needs no allocation and is compared at once.
    short: BTreeMap<u128, NodeIndex>,
    long: BTreeMap<Box<str>, NodeIndex>,
}

impl Children {
    #[inline]
    pub(crate) fn get(&self, level: &str) -> Option<NodeIndex> {
        match as_number(level) {
            Some(PLUS) => self.plus,
            Some(number) => self.short.get(&number).copied(),
            None => self.long.get(level).copied(),
        }
    }

    fn get_or_insert(&mut self, level: &str, child: NodeIndex) -> NodeIndex {
        *match as_number(level) {
            Some(PLUS) => self.plus.get_or_insert(child),
            Some(number) => self.short.entry(number).or_insert(child),
            None => self.long.entry(level.into()).or_insert(child),
        }
    }

    fn remove(&mut self, level: &str) -> Option<NodeIndex> {
        match as_number(level) {
            Some(PLUS) => self.plus.take(),
            Some(number) => self.short.remove(&number),
            None => self.long.remove(level),
        }
    }

    fn nodes(&self) -> impl Iterator<Item = NodeIndex> {
        self.plus.iter().chain(self.short.values()).chain(self.long.values()).copied()
    }

    fn by_name(&self) -> BTreeMap<String, NodeIndex> {
        let name = |number: u128| String::from_utf8_lossy(&number.to_be_bytes()).replace('\0', "");
        let numbers = self.plus.map(|_| PLUS).into_iter().chain(self.short.keys().copied());
        numbers.map(name).chain(self.long.keys().map(ToString::to_string)).zip(self.nodes()).collect()
    }

    fn has_names_of(&self, other: &Children) -> bool {
        self.plus.is_some() == other.plus.is_some()
            && self.short.keys().eq(other.short.keys())
            && self.long.keys().eq(other.long.keys())
    }
}

const PLUS: u128 = b'+' as u128;

/// Different levels give different numbers, because no level contains U+0000.
#[inline]
fn as_number(level: &str) -> Option<u128> {
    let number = || level.bytes().fold(0, |number, byte| number << 8 | u128::from(byte));
    (level.len() <= size_of::<u128>()).then(number)
}

impl<T: Default> TreeNode<T> {
    fn new(parent: NodeIndex) -> Self {
        TreeNode { children: None, parent, content: T::default() }
    }
}

/// Shows the children by name, for the dumps of a shard's state.
impl<T: fmt::Debug> fmt::Debug for TreeNode<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TreeNode")
            .field("children", &self.children.as_deref().map(Children::by_name).unwrap_or_default())
            .field("parent", &self.parent)
            .field("content", &self.content)
            .finish()
    }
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
        TopicLevelTree { nodes: vec![TreeNode::new(ROOT)], free: Vec::new() }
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
            at = self.node(at).children.as_ref()?.get(level)?;
        }
        Some(at)
    }

    /// The node at the end of `path`, creating any missing nodes.
    pub(crate) fn make<'p>(&mut self, path: impl Iterator<Item = &'p str>) -> NodeIndex {
        let mut at = ROOT;
        for level in path {
            let unused = NodeIndex(u32::try_from(self.nodes.len()).expect("2^32 nodes do not fit in memory"));
            let unused = self.free.last().copied().unwrap_or(unused);
            let child =
                self.nodes[at.0 as usize].children.get_or_insert_default().get_or_insert(level, unused);
            if child == unused {
                let node = TreeNode::new(at);
                match self.free.pop() {
                    Some(_) => self.nodes[child.0 as usize] = node,
                    None => self.nodes.push(node),
                }
            }
            at = child;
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
            if node.children.is_some() || !is_empty(&node.content) {
                return;
            }
            let parent = node.parent;
            let siblings = &mut self.nodes[parent.0 as usize].children;
            let removed = siblings.as_mut().and_then(|siblings| siblings.remove(name));
            siblings.take_if(|siblings| siblings.nodes().next().is_none());
            assert_eq!(removed, Some(at), "`names` must be the path from the node to the root");
            self.nodes[at.0 as usize].content = T::default();
            self.free.push(at);
            at = parent;
        }
        self.shrink_if_empty();
    }

    /// Releases the node vector's capacity if only the root is left.
    fn shrink_if_empty(&mut self) {
        if self.nodes[0].children.is_none() {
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
            match (&left.children, &right.children) {
                _ if left.content != right.content => return false,
                (None, None) => {}
                (Some(left), Some(right)) if left.has_names_of(right) => {
                    pending.extend(left.nodes().zip(right.nodes()));
                }
                _ => return false,
            }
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
