//! The link-state spanning tree. Every node learns the links of all nodes, and so computes the same
//! tree.
//!
//! Each node advertises its links with an increasing sequence number. If all reachable nodes have link costs,
//! the tree is a minimum spanning tree. Otherwise it has the fewest hops from the node with the lowest
//! identifier. An edge carries messages only while both ends agree on the topology, which prevents loops.

use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use crate::base::rng::mix;
use serde::{Deserialize, Serialize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// A node's link-state advertisement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LinkStateAdvertisement {
    /// The sequence number, which increases with each change.
    pub(super) number: u64,
    pub(super) links: BTreeSet<NodeId>,
}

/// The costs that one process of a node has for its links.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LinkCosts {
    pub(super) boot_epoch: u64,
    pub(super) costs: BTreeMap<NodeId, u32>,
}

/// The bits of [`LinkStateAdvertisement::number`] below the node's boot epoch, which keeps the numbers
/// increasing across restarts.
pub(super) const SEQUENCE_BITS: u32 = 32;

/// The link-state database: the latest known links of every node.
#[derive(Debug)]
pub(super) struct LinkStateDatabase {
    own: NodeId,
    views: BTreeMap<NodeId, LinkStateAdvertisement>,
    costs: BTreeMap<NodeId, LinkCosts>,
}

impl LinkStateDatabase {
    /// Creates a database without links. `number` must exceed all sequence numbers from the node's
    /// earlier runs.
    pub(super) fn new(own: NodeId, number: u64) -> Self {
        let views = BTreeMap::from([(own, LinkStateAdvertisement { number, links: BTreeSet::new() })]);
        LinkStateDatabase { own, views, costs: BTreeMap::new() }
    }

    /// Returns the latest link costs of each node that is known to have any.
    pub(super) fn costs(&self) -> &BTreeMap<NodeId, LinkCosts> {
        &self.costs
    }

    /// Stores a node's link costs if they are newer than the known ones. Returns whether they were.
    pub(super) fn learn_costs(&mut self, node: NodeId, costs: LinkCosts) -> bool {
        let is_new = self.costs.get(&node).is_none_or(|known| known.boot_epoch < costs.boot_epoch);
        if is_new {
            self.costs.insert(node, costs);
        }
        is_new
    }

    /// Returns the latest advertisement of each known node.
    pub(super) fn views(&self) -> &BTreeMap<NodeId, LinkStateAdvertisement> {
        &self.views
    }

    /// Sets this node's links. True if they have changed.
    pub(super) fn set_links(&mut self, links: BTreeSet<NodeId>) -> bool {
        let own = self.views.entry(self.own).or_default();
        let is_new = own.links != links;
        if is_new {
            *own = LinkStateAdvertisement { number: own.number + 1, links };
        }
        is_new
    }

    /// Stores another node's advertisement if it is newer than the known one. Returns whether it
    /// was.
    pub(super) fn learn(&mut self, node: NodeId, view: LinkStateAdvertisement) -> bool {
        let is_new = node != self.own && self.views.get(&node).is_none_or(|known| known.number < view.number);
        if is_new {
            self.views.insert(node, view);
        }
        is_new
    }

    /// Returns this node's neighbours in the tree, and a hash of the reachable topology.
    pub(super) fn edges(&self) -> (BTreeSet<NodeId>, u64) {
        let mut reached = self.reached();
        let has_costs = reached.keys().all(|node| self.current_costs(*node).is_some());
        if let Some(root) = reached.keys().next().copied().filter(|_| has_costs) {
            reached = self.minimum_tree(root);
        }
        let topology_hash = reached.keys().fold(u64::from(has_costs), |sum, node| {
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

    /// The costs of the process that has sent the latest advertisement of `node`.
    fn current_costs(&self, node: NodeId) -> Option<&BTreeMap<NodeId, u32>> {
        let (known, view) = (self.costs.get(&node)?, self.views.get(&node)?);
        (known.boot_epoch == view.number >> SEQUENCE_BITS).then_some(&known.costs)
    }

    /// The nodes to which `node` has a link that both ends advertise.
    fn neighbours(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let links = self.views.get(&node).into_iter().flat_map(|view| &view.links).copied();
        links.filter(move |other| self.views.get(other).is_some_and(|view| view.links.contains(&node)))
    }

    /// Runs Prim's algorithm from `root`. Returns each reached node with its parent. A link costs the higher of
    /// the values at its ends, and a link without a value is the last resort.
    fn minimum_tree(&self, root: NodeId) -> BTreeMap<NodeId, NodeId> {
        let cost = |from, to| self.current_costs(from).and_then(|costs| costs.get(&to).copied());
        let (mut reached, mut candidates) = (BTreeMap::new(), BTreeSet::from([(0, root, root)]));
        while let Some((_, parent, node)) = candidates.pop_first() {
            if reached.contains_key(&node) {
                continue;
            }
            reached.insert(node, parent);
            for other in self.neighbours(node).filter(|other| !reached.contains_key(other)) {
                candidates.insert((
                    cost(node, other).max(cost(other, node)).unwrap_or(u32::MAX),
                    node,
                    other,
                ));
            }
        }
        reached
    }

    /// Runs a breadth-first search from `start` over links that both ends advertise. Returns each
    /// reached node with its parent.
    fn walk(&self, start: NodeId) -> BTreeMap<NodeId, NodeId> {
        let mut reached = BTreeMap::from([(start, start)]);
        let mut round = vec![start];
        while !round.is_empty() {
            let mut next = Vec::new();
            for node in round {
                for other in self.neighbours(node) {
                    if let Entry::Vacant(entry) = reached.entry(other) {
                        entry.insert(node);
                        next.push(other);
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
    use super::{BTreeSet, LinkCosts, LinkStateAdvertisement, LinkStateDatabase, NodeId};

    /// Returns the trees of nodes 1 to 4, given the linked pairs.
    fn trees(links: &[(u32, u32)]) -> Vec<LinkStateDatabase> {
        let of = |node: u32| {
            let ends = links.iter().flat_map(|(a, b)| [(*a, *b), (*b, *a)]);
            ends.filter(|(a, _)| *a == node).map(|(_, b)| NodeId(b)).collect::<BTreeSet<_>>()
        };
        let tree = |own: u32| {
            let mut tree = LinkStateDatabase::new(NodeId(own), 7);
            assert!(tree.set_links(of(own)) || of(own).is_empty());
            for node in (1..=4).filter(|node| *node != own) {
                assert!(tree.learn(NodeId(node), LinkStateAdvertisement { number: 8, links: of(node) }));
            }
            tree
        };
        (1..=4).map(tree).collect()
    }

    fn edges(links: &[(u32, u32)]) -> Vec<Vec<u32>> {
        let edges = |tree: &LinkStateDatabase| tree.edges().0.into_iter().map(|node| node.0).collect();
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
    fn the_tree_follows_the_costs_only_if_every_node_has_them() {
        let mut tree = trees(&[(1, 2), (1, 3), (1, 4), (2, 3), (2, 4), (3, 4)]).swap_remove(2);
        // The nodes lie on a line.
        let costs = |node: u32, boot_epoch| LinkCosts {
            boot_epoch,
            costs: (1..=4).map(|other| (NodeId(other), node.abs_diff(other))).collect(),
        };
        let star = tree.edges();
        (1..=3).for_each(|node| assert!(tree.learn_costs(NodeId(node), costs(node, 0))));
        assert_eq!(tree.edges(), star, "an older version needs the same tree and hash");
        assert!(tree.learn_costs(NodeId(4), costs(4, 0)));
        let (edges, topology_hash) = tree.edges();
        assert_eq!(edges, [2, 4].map(NodeId).into());
        assert_ne!(topology_hash, star.1);
        let links = [1, 2, 3].map(NodeId).into();
        assert!(tree.learn(NodeId(4), LinkStateAdvertisement { number: 1 << 32, links }));
        assert_eq!(tree.edges().0, star.0, "node 4 has restarted without costs");
    }

    #[test]
    fn stale_advertisement_is_ignored() {
        let mut tree = LinkStateDatabase::new(NodeId(1), 0);
        let view = |number| LinkStateAdvertisement { number, links: BTreeSet::from([NodeId(1)]) };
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
