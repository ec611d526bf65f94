//! Validates stored or received state before a member uses it.
//!
//! Checksums catch corruption in storage or transit. These checks catch well-formed bytes with
//! impossible values, which would otherwise be stored and cause a panic at every start.

use super::MemberOpenError;
use crate::api::SHARDS_MAX;
use crate::base::format::FormatError;
use crate::base::ids::{COUNTER_MAX, ShardId};
use crate::membership::{ClusterMetadata, META, ShardMap};
use crate::replication::replica::PersistentReplica;
use crate::shard::ShardState;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Whether the metadata has a valid shard count, assigns only existing groups, and has counters that
/// cannot overflow.
pub(super) fn is_valid_metadata(metadata: &ClusterMetadata) -> bool {
    let (shards, _) = metadata.shape();
    let mut assignments = metadata.assignments().iter();
    (1..=SHARDS_MAX).contains(&shards)
        && metadata.version() <= COUNTER_MAX
        && assignments.all(|(group, assignment)| {
            (*group == META || group.0 < shards) && assignment.epoch <= COUNTER_MAX
        })
}

/// The state of `shard` in a snapshot, or `None` if the snapshot is invalid or of another shard.
fn restore_shard(shard: ShardId, placement: ShardMap, chunks: &[Bytes]) -> Option<ShardState> {
    ShardState::restore(chunks, placement).ok().filter(|state| state.shard() == shard)
}

/// Validates the replicas on a member's disk, and returns the state of each shard with a snapshot.
pub(super) fn restore_replicas(
    replicas: &BTreeMap<ShardId, PersistentReplica>,
    placement: ShardMap,
) -> Result<BTreeMap<ShardId, ShardState>, MemberOpenError> {
    let mut states = BTreeMap::new();
    for (&group, replica) in replicas {
        let malformed = || MemberOpenError::Group { group, why: FormatError::Malformed };
        if !is_valid_raft_state(replica) || (group != META && group.0 >= placement.shards()) {
            return Err(malformed());
        }
        if group != META && !replica.state.is_empty() {
            states.insert(group, restore_shard(group, placement, &replica.state).ok_or_else(malformed)?);
        }
    }
    Ok(states)
}

fn is_valid_raft_state(replica: &PersistentReplica) -> bool {
    let PersistentReplica { hard, base, entries, .. } = replica;
    let terms = std::iter::once(base.term).chain(entries.iter().map(|entry| entry.term));
    base.members.is_valid()
        && base.index.0 <= COUNTER_MAX
        && (base.index.0 == 0) == (base.term.0 == 0)
        && hard.term.0 <= COUNTER_MAX
        && terms.chain([hard.term]).is_sorted()
}
