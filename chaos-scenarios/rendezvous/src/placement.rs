//! A placement policy for a cluster whose clients are near its lowest-numbered nodes.

use broker_core::extension::{ConsistentHashing, Extension, PlacementPolicy};
use broker_core::ids::{NodeId, ShardId};
use broker_core::membership::Ring;

pub(crate) const LOWEST_LEADS: Extension = Extension::placement("lowest-leads", &LowestIdPlacement);

struct LowestIdPlacement;

impl PlacementPolicy for LowestIdPlacement {
    fn rank(&self, group: ShardId, ring: &Ring) -> Vec<NodeId> {
        ConsistentHashing.rank(group, ring)
    }

    fn leader(&self, _: ShardId, replicas: &[NodeId]) -> Option<NodeId> {
        replicas.iter().copied().min()
    }
}
