//! The consistent-hash ring.
//!
//! Each node has many positions, its virtual nodes, on a circle of 2^64 points. A key belongs to
//! the first nodes clockwise from its hash. A joining node takes a share from every other node, and
//! no keys move between the others.

use super::xxh64::{HashDomain, hash};
use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Virtual nodes per unit of weight. This must never change, because it determines the ring layout.
const POINTS_PER_WEIGHT: u32 = 128;

/// A node's relative share of the replicas. A member of weight 0 holds none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeWeight(pub u8);

impl Default for NodeWeight {
    fn default() -> Self {
        NodeWeight(1)
    }
}

/// The parameters that place a node on the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingParams {
    /// The node ID that is hashed to compute this node's ring positions: its own ID, or the ID of
    /// the node that it replaced.
    pub seat: NodeId,
    /// The node's weight, which determines its number of virtual nodes.
    pub weight: NodeWeight,
    /// The node's failure domain, such as a rack or a power supply. Empty if it shares none.
    pub domain: String,
}

/// A consistent-hash ring with the virtual nodes of a cluster's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ring {
    points: Vec<(u64, NodeId)>,
    params: BTreeMap<NodeId, RingParams>,
}

impl Ring {
    /// Builds the ring of these members. Their order does not matter, except that the last entry
    /// wins if a node is listed twice.
    pub(crate) fn new(members: impl IntoIterator<Item = (NodeId, RingParams)>) -> Self {
        let params: BTreeMap<NodeId, RingParams> = members.into_iter().collect_btree();
        let mut points: Vec<(u64, NodeId)> =
            params.iter().flat_map(|(node, node_params)| points_of(*node, node_params)).collect();
        // Ties between virtual nodes are broken by node ID, so every host builds the same ring.
        points.sort_unstable();
        Ring { points, params }
    }

    /// The nodes with a nonzero weight, in ascending order.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (NodeId, &RingParams)> {
        self.params.iter().filter(|(_, params)| params.weight.0 > 0).map(|(node, params)| (*node, params))
    }

    /// The nodes with a nonzero weight, each once, in clockwise order from `position`. Nodes whose
    /// failure domain is already listed are moved to the end.
    pub(super) fn walk(&self, position: u64) -> Vec<NodeId> {
        let start = self.points.partition_point(|(point, _)| *point < position);
        let (before, after) = self.points.split_at(start);
        let mut visited = BTreeSet::new();
        let mut domains = BTreeSet::new();
        let (mut first, mut repeated_domains) = (Vec::new(), Vec::new());
        for (_, node) in after.iter().chain(before) {
            if !visited.insert(*node) {
                continue;
            }
            let domain = self.params[node].domain.as_str();
            let is_new_domain = domain.is_empty() || domains.insert(domain);
            if is_new_domain {
                first.push(*node);
            } else {
                repeated_domains.push(*node);
            }
            if visited.len() == self.params.len() {
                break;
            }
        }
        first.append(&mut repeated_domains);
        first
    }

    /// The weight of `node`, or 0 if it is not on the ring.
    pub(super) fn weight(&self, node: NodeId) -> NodeWeight {
        self.params.get(&node).map_or(NodeWeight(0), |node_params| node_params.weight)
    }
}

fn points_of(node: NodeId, node_params: &RingParams) -> impl Iterator<Item = (u64, NodeId)> + use<> {
    let seat = node_params.seat;
    (0..u32::from(node_params.weight.0) * POINTS_PER_WEIGHT).map(move |number| {
        let mut name = [0; 8];
        name[..4].copy_from_slice(&seat.0.to_le_bytes());
        name[4..].copy_from_slice(&number.to_le_bytes());
        (hash(HashDomain::Node, &name), node)
    })
}

#[cfg(test)]
mod tests {
    use super::{NodeId, NodeWeight, Ring, RingParams};

    fn node_params(node: u32, weight: u8, domain: &str) -> (NodeId, RingParams) {
        let node = NodeId(node);
        (node, RingParams { seat: node, weight: NodeWeight(weight), domain: domain.to_owned() })
    }

    #[test]
    fn walk_visits_every_node_once() {
        let params = |seat| RingParams { seat, weight: NodeWeight::default(), domain: String::new() };
        let ring = Ring::new([3, 1, 2].map(|node| (NodeId(node), params(NodeId(node)))));
        for position in [0, 1, u64::MAX / 2, u64::MAX] {
            let mut visited: Vec<NodeId> = ring.walk(position);
            visited.sort_unstable();
            assert_eq!(visited, [NodeId(1), NodeId(2), NodeId(3)]);
        }
    }

    #[test]
    fn key_share_is_proportional_to_weight() {
        let ring = Ring::new([node_params(1, 1, ""), node_params(2, 3, ""), node_params(3, 0, "")]);
        let places = (0..10_000_u64).map(|n| n * (u64::MAX / 10_000));
        let heavy = places.filter(|position| ring.walk(*position).first() == Some(&NodeId(2))).count();
        assert!((7_000..8_000).contains(&heavy), "{heavy} of 10000 for three quarters of the weight");
        assert!(!ring.walk(0).contains(&NodeId(3)), "a member of weight 0 holds nothing");
    }

    #[test]
    fn walk_prefers_distinct_failure_domains() {
        let ring = Ring::new([
            node_params(1, 1, "a"),
            node_params(2, 1, "a"),
            node_params(3, 1, "b"),
            node_params(4, 1, "b"),
        ]);
        for position in (0..100).map(|n| n * (u64::MAX / 100)) {
            let visited = ring.walk(position);
            let in_a = visited[..2].iter().filter(|node| node.0 <= 2).count();
            assert_eq!(
                (visited.len(), in_a),
                (4, 1),
                "the first two nodes are in different domains: {visited:?}"
            );
        }
    }
}
