//! The preferred members for the replicas of a group, and for its leadership.

use super::ring::Ring;
use super::xxh64::{HashDomain, hash};
use crate::base::ids::{NodeId, ShardId};
use std::collections::BTreeMap;
use std::panic::RefUnwindSafe;

/// Decides which members hold the replicas of each Raft group, and which replica leads it.
///
/// The groups are the shards and [`META`](super::META). Both methods must be pure functions, because every
/// member computes the placement on its own.
pub trait PlacementPolicy: Sync + RefUnwindSafe {
    /// Each of [`Ring::nodes`] once, in order of preference for holding a replica of `group`.
    ///
    /// A new cluster takes the first nodes. The planner then moves replicas until each member has its share
    /// by weight, and follows this order where it has a choice.
    fn rank(&self, group: ShardId, ring: &Ring) -> Vec<NodeId>;

    /// The preferred leader among a group's `replicas`, which are in ranked order. With `None`, the default,
    /// leaders are balanced by weight.
    fn leader(&self, group: ShardId, replicas: &[NodeId]) -> Option<NodeId> {
        let _ = (group, replicas);
        None
    }
}

/// The built-in placement policy.
///
/// It ranks nodes in ring order from the group's position, so adding or removing a member replaces at
/// most one of the group's nodes. Nodes whose failure domain is already listed come last.
#[derive(Clone, Copy, Debug)]
pub struct ConsistentHashing;

impl PlacementPolicy for ConsistentHashing {
    fn rank(&self, group: ShardId, ring: &Ring) -> Vec<NodeId> {
        ring.walk(hash(HashDomain::Shard, &group.0.to_le_bytes()))
    }
}

/// The nodes in order of preference for holding a group's replicas.
pub(super) fn preference(policy: &dyn PlacementPolicy, ring: &Ring, group: ShardId) -> Vec<NodeId> {
    let ranked = policy.rank(group, ring);
    assert!(
        ranked.len() == ring.nodes().count() && ring.nodes().all(|(node, _)| ranked.contains(&node)),
        "a placement policy must rank each node of the ring once, but returned {ranked:?}"
    );
    ranked
}

/// The preferred leader of each group: the choice of `policy`, or else balanced by weight, with ties going to
/// the highest-ranked node.
///
/// With so few groups, the ring alone would spread leaders unevenly. Balancing may reassign many
/// leaders, but that is cheap because a leadership transfer moves no data.
pub(super) fn leaders<'a>(
    policy: &dyn PlacementPolicy,
    groups: impl Iterator<Item = (ShardId, &'a [NodeId])>,
    ring: &Ring,
) -> BTreeMap<ShardId, NodeId> {
    let mut leads: BTreeMap<NodeId, u32> = BTreeMap::new();
    let mut leaders = BTreeMap::new();
    for (group, replicas) in groups {
        // A node's load as a fraction: the groups it would lead over its weight. Two loads are
        // compared by cross-multiplication.
        let load = |node: NodeId| -> (u32, u32) {
            (leads.get(&node).copied().unwrap_or(0) + 1, u32::from(ring.weight(node).0))
        };
        let lighter = |left: NodeId, right: NodeId| -> bool {
            let ((left, left_weight), (right, right_weight)) = (load(left), load(right));
            left * right_weight < right * left_weight
        };
        let mut eligible = replicas.iter().copied().filter(|node| ring.weight(*node).0 > 0);
        let Some(first) = eligible.next() else { continue };
        let best = eligible.fold(first, |best, next| if lighter(next, best) { next } else { best });
        let best = policy.leader(group, replicas).unwrap_or(best);
        assert!(replicas.contains(&best), "a placement policy chose node {best}, which has no replica");
        *leads.entry(best).or_default() += 1;
        leaders.insert(group, best);
    }
    leaders
}
