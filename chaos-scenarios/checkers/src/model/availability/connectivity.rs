//! Splits a run into intervals in which no node or link fails or recovers, and finds the quorums that are
//! possible in each.

use super::impairments::{Impairment, ImpairmentKind, ImpairmentTarget};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};

/// A set of nodes. Bit `i` stands for the `i`-th node of the topology.
pub(super) type NodeSet = u64;

/// The indexes of the nodes in a set.
pub(super) fn members(mut set: NodeSet) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let index = (set != 0).then(|| set.trailing_zeros() as usize)?;
        set &= set - 1;
        Some(index)
    })
}

/// For each node, the nodes that it is connected to, itself included. Empty for a failed node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConnectivityGraph(Vec<NodeSet>);

impl ConnectivityGraph {
    fn complete(nodes: usize) -> Self {
        ConnectivityGraph(vec![NodeSet::MAX >> (NodeSet::BITS as usize - nodes); nodes])
    }

    fn remove(&mut self, nodes: &[NodeId], target: ImpairmentTarget) {
        let index = |node| nodes.iter().position(|known| *known == node).expect("a node of the topology");
        match target {
            ImpairmentTarget::Node(node) => {
                let index = index(node);
                self.0.iter_mut().for_each(|peers| *peers &= !(1 << index));
                self.0[index] = 0;
            }
            ImpairmentTarget::Link(a, b) => {
                let (a, b) = (index(a), index(b));
                self.0[a] &= !(1 << b);
                self.0[b] &= !(1 << a);
            }
        }
    }

    pub(super) fn peers(&self, node: usize) -> NodeSet {
        self.0[node]
    }

    pub(super) fn connects(&self, one: usize, other: usize) -> bool {
        self.0[one] >> other & 1 == 1
    }

    /// Whether both graphs have the same edges among `set`.
    pub(super) fn agrees_with(&self, other: &ConnectivityGraph, set: NodeSet) -> bool {
        members(set).all(|node| self.0[node] & set == other.0[node] & set)
    }

    /// Whether `size` nodes of `set` are all connected to each other.
    pub(super) fn has_clique(&self, set: NodeSet, size: u32) -> bool {
        if set.count_ones() < size {
            return false;
        }
        let missing_edge = members(set).find_map(|node| Some((node, members(set & !self.0[node]).next()?)));
        missing_edge.is_none_or(|(a, b)| {
            self.has_clique(set & !(1 << a), size) || (a != b && self.has_clique(set & !(1 << b), size))
        })
    }
}

/// An interval without a change of any node or link.
#[derive(Debug)]
pub(super) struct StableInterval {
    pub(super) from: Instant,
    pub(super) until: Instant,
    /// The nodes and links that work without extra delay, and have had time to catch up.
    pub(super) healthy: ConnectivityGraph,
    /// The nodes and links that may work.
    pub(super) possible: ConnectivityGraph,
    /// The nodes that are not members.
    pub(super) absent: NodeSet,
}

/// Splits the run into intervals wherever a node or link fails or recovers, and at the times in `splits`. A
/// node or link counts as healthy again once `catch_up` has passed since its impairment ended.
pub(super) fn segments(
    nodes: &[NodeId],
    impairments: &[Impairment],
    catch_up: Duration,
    splits: impl Iterator<Item = Instant>,
    end: Instant,
) -> Vec<StableInterval> {
    let changes = impairments.iter().flat_map(|one| [one.from, one.until, one.until + catch_up]);
    let mut times: Vec<Instant> =
        changes.chain(splits).filter(|at| *at < end).chain([Instant::ZERO, end]).collect();
    times.sort_unstable();
    times.dedup();
    let segment = |pair: &[Instant]| {
        let complete = ConnectivityGraph::complete(nodes.len());
        let mut segment = StableInterval {
            from: pair[0],
            until: pair[1],
            healthy: complete.clone(),
            possible: complete,
            absent: 0,
        };
        for one in impairments.iter().filter(|one| one.from <= pair[0] && pair[0] < one.until + catch_up) {
            segment.healthy.remove(nodes, one.target);
            if one.is_total() && pair[0] < one.until {
                segment.possible.remove(nodes, one.target);
                if one.effect == ImpairmentKind::Absent {
                    let index = nodes.iter().position(|node| one.target == ImpairmentTarget::Node(*node));
                    segment.absent |= index.map_or(0, |index| 1 << index);
                }
            }
        }
        segment
    };
    times.windows(2).map(segment).collect()
}

impl StableInterval {
    /// Whether `node` and its healthy peers form a fully connected majority of the voters, with no healthy
    /// link to any other node. Only then can every possible leader reach `node`, because nodes do not relay
    /// traffic.
    pub(super) fn is_in_majority(&self, node: usize, quorum: Quorum) -> bool {
        let peers = self.healthy.peers(node);
        quorum.is_reached_by(&self.healthy, node)
            && members(peers).all(|peer| self.healthy.peers(peer) == peers)
    }
}

/// The voters of a shard, and how many of them are needed to commit an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quorum {
    pub(super) voters: NodeSet,
    pub(super) size: u32,
}

impl Quorum {
    /// Whether `node` is connected to a quorum, itself included.
    pub(super) fn is_reached_by(self, graph: &ConnectivityGraph, node: usize) -> bool {
        (graph.peers(node) & self.voters).count_ones() >= self.size
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnectivityGraph, ImpairmentTarget, NodeId};

    #[test]
    fn a_ring_of_five_has_no_connected_majority_but_a_bridge_has() {
        let nodes = [1, 2, 3, 4, 5].map(NodeId);
        let without = |links: &[(u32, u32)]| {
            let mut graph = ConnectivityGraph::complete(5);
            links
                .iter()
                .for_each(|(a, b)| graph.remove(&nodes, ImpairmentTarget::Link(NodeId(*a), NodeId(*b))));
            graph
        };
        assert!(!without(&[(1, 3), (1, 4), (2, 4), (2, 5), (3, 5)]).has_clique(0b11111, 3));
        let mut bridge = without(&[(1, 4), (1, 5), (2, 4), (2, 5)]);
        assert!(bridge.has_clique(0b11111, 3));
        bridge.remove(&nodes, ImpairmentTarget::Node(NodeId(3)));
        assert!(!bridge.has_clique(0b11111, 3));
        assert!(!bridge.has_clique(0b00100, 1), "a failed node cannot form a quorum of one");
    }
}
