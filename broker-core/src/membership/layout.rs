//! The preferred members for the replicas of a group, and for its leadership.

use super::ring::Ring;
use super::xxh64::{HashDomain, hash};
use crate::base::ids::{NodeId, ShardId};
use std::collections::BTreeMap;

/// The nodes in order of preference for holding a group's replicas.
///
/// This is the ring order from the group's position, so adding or removing a member replaces at
/// most one of the group's nodes. Nodes whose failure domain is already listed come last.
pub(super) fn preference(ring: &Ring, group: ShardId) -> Vec<NodeId> {
    ring.walk(hash(HashDomain::Shard, &group.0.to_le_bytes()))
}

/// The preferred leader of each group, balanced by weight. Ties go to the first node on the ring.
///
/// With so few groups, the ring alone would spread leaders unevenly. Balancing may reassign many
/// leaders, but that is cheap because a leadership transfer moves no data.
pub(super) fn leaders<'a>(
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
        *leads.entry(best).or_default() += 1;
        leaders.insert(group, best);
    }
    leaders
}
