//! Recovery of a node's state from its snapshot and WAL at startup.

use super::record::{NodeLogError, RecordBody};
use super::snapshot::{self, PersistentNodeState};
use crate::api::Recovered;
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::ids::{COUNTER_MAX, LogIndex, Lsn, ShardId};
use crate::membership::ClusterMetadata;
use crate::replication::replica::PersistentReplica;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Upper bound on a stored boot epoch, so that incrementing it cannot overflow.
const BOOT_EPOCH_MAX: u64 = u64::MAX / 2;

/// The state recovered from a node's disk.
pub(super) struct RecoveredNodeState {
    pub(super) node: PersistentNodeState,
    /// The LSN of the last record.
    pub(super) last: Lsn,
    /// Bytes of records after the snapshot.
    pub(super) log_bytes: u64,
}

/// Loads the snapshot and replays the records after it, as a binary whose highest feature level is
/// `max_level` would.
pub(super) fn read(
    max_level: FeatureLevel,
    recovered: &Recovered,
) -> Result<RecoveredNodeState, NodeLogError> {
    let (mut found, mut last, mut log_bytes) = (PersistentNodeState::default(), Lsn::default(), 0);
    if let Some(snapshot) = &recovered.snapshot {
        (found, last) = (snapshot::decode(max_level, &snapshot.chunks)?, snapshot.upto);
        if found.boot_epoch > BOOT_EPOCH_MAX || last.0 > COUNTER_MAX {
            return Err(NodeLogError::SnapshotMalformed);
        }
    }
    // Snapshot pieces whose `Base` record has not been read yet. A crash can leave an incomplete
    // snapshot, followed by the pieces of a later one.
    let mut pieces: BTreeMap<ShardId, Vec<Bytes>> = BTreeMap::new();
    for record in &recovered.records {
        // The entries borrow from the records, so the log is in memory only once.
        match format::sharing(&record.body, || RecordBody::decode(max_level, record))? {
            RecordBody::BootEpoch(boot_epoch) if boot_epoch > BOOT_EPOCH_MAX => {
                return Err(NodeLogError::Malformed(record.lsn));
            }
            RecordBody::BootEpoch(boot_epoch) => found.boot_epoch = boot_epoch,
            RecordBody::SnapshotPiece { group, piece } => pieces.entry(group).or_default().push(piece),
            RecordBody::Base { group, base, pieces: count } => {
                let mut all = pieces.remove(&group).unwrap_or_default();
                let snapshot_chunks = usize::try_from(count)
                    .ok()
                    .and_then(|count| all.len().checked_sub(count))
                    .map(|begin| all.split_off(begin))
                    .ok_or(NodeLogError::Malformed(record.lsn))?;
                let mut replica = PersistentReplica::at(base, snapshot_chunks);
                // Keep the replica's previous term and vote, unless the snapshot's term is higher.
                // The snapshot's term can be higher if a crash lost the next record, which stores
                // that term.
                let before = found.removed_replicas.remove(&group);
                let before = found.replicas.get(&group).map(|old| old.hard).or(before);
                if let Some(hard) = before.filter(|hard| hard.term >= replica.hard.term) {
                    replica.hard = hard;
                }
                found.replicas.insert(group, replica);
            }
            RecordBody::ReplicaRemoved { group } => {
                let replica = found.replicas.remove(&group);
                let replica = replica.ok_or(NodeLogError::UnknownGroup(record.lsn, group))?;
                found.removed_replicas.insert(group, replica.hard);
            }
            RecordBody::Metadata(metadata) => found.metadata = Some(metadata),
            RecordBody::Cluster(metadata) => {
                found.metadata = Some(ClusterMetadata::decode(&metadata).map_err(NodeLogError::Metadata)?);
            }
            RecordBody::MetadataUpdate(update) => {
                let updated = found.metadata.as_ref().and_then(|earlier| update.apply_to(earlier));
                found.metadata = Some(updated.ok_or(NodeLogError::Malformed(record.lsn))?);
            }
            RecordBody::DataDirId(data_dir_id) => found.data_dir_id = Some(data_dir_id),
            RecordBody::PeerHelloSeen { member, hello } => {
                found.hellos.insert(member, hello);
            }
            RecordBody::Clocks(clocks) => found.clocks = clocks,
            RecordBody::GroupUpdate { group, hard, first, entries } => {
                let replica = found.replicas.get_mut(&group);
                let replica = replica.ok_or(NodeLogError::UnknownGroup(record.lsn, group))?;
                replica.hard = hard.unwrap_or(replica.hard);
                if !entries.is_empty() {
                    replica.replace_from(first, entries).map_err(|missing| NodeLogError::Gap {
                        lsn: record.lsn,
                        group,
                        expected: missing.expected,
                        found: missing.found,
                    })?;
                }
            }
        }
        last = record.lsn;
        log_bytes += record.body.len() as u64;
    }
    for replica in found.replicas.values_mut() {
        clamp_commit_index(replica);
    }
    Ok(RecoveredNodeState { node: found, last, log_bytes })
}

/// Clamps the commit index to the recovered log. A large append spans several WAL records, the
/// first of which holds the commit index, and a power loss can drop the later records. Clamping is
/// safe, because no message that depends on the lost records has been sent.
fn clamp_commit_index(replica: &mut PersistentReplica) {
    let bounds: (LogIndex, LogIndex) = (replica.base.index, replica.last());
    replica.hard.commit = replica.hard.commit.clamp(bounds.0, bounds.1);
}
