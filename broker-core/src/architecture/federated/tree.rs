//! The link-state spanning tree. Every node learns the links of all nodes, and so computes the same
//! tree.
//!
//! Each node advertises its links with an increasing sequence number. The tree consists of the
//! shortest paths from the node with the lowest identifier. An edge carries messages only while
//! both ends agree on the topology, which prevents loops.

use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use crate::base::rng::mix;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A node's link-state advertisement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct View {
    /// The sequence number, which increases with each change.
    pub(super) number: u64,
    pub(super) links: BTreeSet<NodeId>,
}

/// The link-state database: the latest known links of every node.
#[derive(Debug)]
pub(super) struct Tree {
    own: NodeId,
    views: BTreeMap<NodeId, View>,
}

impl Tree {
    /// Creates a database without links. `number` must exceed all sequence numbers from the node's
    /// earlier runs.
    pub(super) fn new(own: NodeId, number: u64) -> Self {
        Tree { own, views: BTreeMap::from([(own, View { number, links: BTreeSet::new() })]) }
    }

    /// Returns the latest advertisement of each known node.
    pub(super) fn views(&self) -> &BTreeMap<NodeId, View> {
        &self.views
    }

    /// Sets this node's links. True if they have changed.
    pub(super) fn set_links(&mut self, links: BTreeSet<NodeId>) -> bool {
        let own = self.views.entry(self.own).or_default();
        let is_new = own.links != links;
        if is_new {
            *own = View { number: own.number + 1, links };
        }
        is_new
    }

    /// Stores another node's advertisement if it is newer than the known one. Returns whether it
    /// was.
    pub(super) fn learn(&mut self, node: NodeId, view: View) -> bool {
        let is_new = node != self.own && self.views.get(&node).is_none_or(|known| known.number < view.number);
        if is_new {
            self.views.insert(node, view);
        }
        is_new
    }

    /// Returns this node's neighbours in the tree, and a hash of the reachable topology.
    pub(super) fn edges(&self) -> (BTreeSet<NodeId>, u64) {
        let reached = self.reached();
        let topology_hash = reached.keys().fold(0, |sum, node| {
            mix(sum ^ mix(u64::from(node.0)).wrapping_add(self.views.get(node).map_or(0, |view| view.number)))
        });
        let is_edge = |(node, parent): (&NodeId, &NodeId)| {
            if node == parent {
                None
            } else if *node == self.own {
                Some(*parent)
            } else {
                (*parent == self.own).then_some(*node)
            }
        };
        (reached.iter().filter_map(is_edge).collect_btree(), topology_hash)
    }

    /// Returns all reachable nodes, each with its parent in the tree rooted at the lowest
    /// identifier.
    fn reached(&self) -> BTreeMap<NodeId, NodeId> {
        let root = *self.walk(self.own).keys().next().expect("a node reaches itself");
        self.walk(root)
    }

    /// Runs a breadth-first search from `start` over links that both ends advertise. Returns each
    /// reached node with its parent.
    fn walk(&self, start: NodeId) -> BTreeMap<NodeId, NodeId> {
        let mut reached = BTreeMap::from([(start, start)]);
        let mut round = vec![start];
        while !round.is_empty() {
            let mut next = Vec::new();
            for node in round {
                for other in self.views.get(&node).into_iter().flat_map(|view| &view.links) {
                    let is_mutual = self.views.get(other).is_some_and(|view| view.links.contains(&node));
                    if is_mutual && !reached.contains_key(other) {
                        reached.insert(*other, node);
                        next.push(*other);
                    }
                }
            }
            next.sort_unstable();
            round = next;
        }
        reached
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, NodeId, Tree, View};

    /// Returns the trees of nodes 1 to 4, given the linked pairs.
    fn trees(links: &[(u32, u32)]) -> Vec<Tree> {
        let of = |node: u32| {
            let ends = links.iter().flat_map(|(a, b)| [(*a, *b), (*b, *a)]);
            ends.filter(|(a, _)| *a == node).map(|(_, b)| NodeId(b)).collect::<BTreeSet<_>>()
        };
        let tree = |own: u32| {
            let mut tree = Tree::new(NodeId(own), 7);
            assert!(tree.set_links(of(own)) || of(own).is_empty());
            for node in (1..=4).filter(|node| *node != own) {
                assert!(tree.learn(NodeId(node), View { number: 8, links: of(node) }));
            }
            tree
        };
        (1..=4).map(tree).collect()
    }

    fn edges(links: &[(u32, u32)]) -> Vec<Vec<u32>> {
        let edges = |tree: &Tree| tree.edges().0.into_iter().map(|node| node.0).collect();
        trees(links).iter().map(edges).collect()
    }

    #[test]
    fn all_nodes_come_to_the_same_tree() {
        let mesh = [(1, 2), (1, 3), (1, 4), (2, 3), (2, 4), (3, 4)];
        assert_eq!(edges(&mesh), [vec![2, 3, 4], vec![1], vec![1], vec![1]]);
        // Without the link between 1 and 4, the path goes through their lowest common neighbour.
        assert_eq!(
            edges(&[(1, 2), (1, 3), (2, 3), (2, 4), (3, 4)]),
            [vec![2, 3], vec![1, 4], vec![1], vec![2]]
        );
        assert_eq!(edges(&[(1, 2), (3, 4)]), [vec![2], vec![1], vec![4], vec![3]]);
        let topology_hashes: BTreeSet<u64> = trees(&mesh).iter().map(|tree| tree.edges().1).collect();
        assert_eq!(topology_hashes.len(), 1);
    }

    #[test]
    fn stale_advertisement_is_ignored() {
        let mut tree = Tree::new(NodeId(1), 0);
        let view = |number| View { number, links: BTreeSet::from([NodeId(1)]) };
        assert!(
            tree.learn(NodeId(2), view(5))
                && !tree.learn(NodeId(2), view(5))
                && !tree.learn(NodeId(2), view(4))
        );
        assert!(!tree.learn(NodeId(1), view(9)), "advertisements about this node are ignored");
        let before = tree.edges();
        assert_eq!(before.0, BTreeSet::new(), "only one end advertises the link");
        assert!(tree.set_links(BTreeSet::from([NodeId(2)])));
        assert_ne!(tree.edges(), before);
    }
}
