//! The snapshot format of a node: a header chunk, then for each group the unmodified chunks of its
//! state machine snapshot, followed by its log entries.

use super::record::{NodeLogError, VERSIONS};
use crate::api::Snapshot;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::{self, UNMARKED};
use crate::base::ids::{Lsn, NodeId, ShardId};
use crate::base::time::ClockOffset;
use crate::membership::{ClusterMetadata, PeerHello};
use crate::replication::replica::{HardState, LogEntry, PersistentReplica, SnapshotMeta, pieces};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The header chunk, after a version byte. Clusters at feature level 1 use [`SnapshotHeaderV7`]
/// instead.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotHeader {
    pub(super) boot_epoch: u64,
    /// The cluster metadata, encoded by [`ClusterMetadata::encode`].
    pub(super) metadata: Option<Bytes>,
    pub(super) removed_replicas: BTreeMap<ShardId, HardState>,
    pub(super) data_dir_id: Option<u64>,
    pub(super) hellos: BTreeMap<NodeId, PeerHello>,
    pub(super) groups: Vec<SnapshotGroup>,
    pub(super) clocks: BTreeMap<ShardId, ClockOffset>,
}

/// The persistent state of a node, as stored in its snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PersistentNodeState {
    /// 0 on the first start.
    pub(super) boot_epoch: u64,
    /// `None` on the first start, like `data_dir_id`.
    pub(super) metadata: Option<ClusterMetadata>,
    /// The hard state of replicas that were removed from this node.
    pub(super) removed_replicas: BTreeMap<ShardId, HardState>,
    pub(super) data_dir_id: Option<u64>,
    /// The data directory ID, boot epoch and process ID that each member last reported.
    pub(super) hellos: BTreeMap<NodeId, PeerHello>,
    /// For each shard, the offset between this node's wall clock and the shard's expiry clock.
    pub(super) clocks: BTreeMap<ShardId, ClockOffset>,
    pub(super) replicas: BTreeMap<ShardId, PersistentReplica>,
}

/// A node snapshot whose shard states are still being encoded.
#[derive(Debug)]
pub struct NodeSnapshot {
    pub(super) upto: Lsn,
    pub(super) node_state: PersistentNodeState,
}

impl NodeSnapshot {
    /// The last WAL record covered by the snapshot.
    pub(crate) fn upto(&self) -> Lsn {
        self.upto
    }

    /// Adds the missing shard states and encodes the complete snapshot.
    pub(crate) fn complete(mut self, states: impl IntoIterator<Item = (ShardId, Vec<Bytes>)>) -> Snapshot {
        for (group, state) in states {
            if let Some(replica) = self.node_state.replicas.get_mut(&group) {
                replica.state = state;
            }
        }
        Snapshot { upto: self.upto, chunks: encode(self.node_state) }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotGroup {
    group: ShardId,
    hard: HardState,
    base: SnapshotMeta,
    /// The number of state machine chunks. They are followed by `entries` chunks of log entries.
    state_chunks: u32,
    entries: u32,
}

/// Encodes the node's state as chunks.
pub(super) fn encode(node_state: PersistentNodeState) -> Vec<Bytes> {
    let PersistentNodeState { boot_epoch, metadata, removed_replicas, data_dir_id, hellos, clocks, replicas } =
        node_state;
    let level = metadata.as_ref().map_or(FeatureLevel::FIRST, ClusterMetadata::level);
    let mut groups = Vec::new();
    // Reserve a slot for the header, which can only be built after all groups.
    let mut chunks = vec![Bytes::new()];
    for (group, replica) in replicas {
        let entries: Vec<Bytes> =
            pieces(&replica.entries).map(|piece| format::encode_marked(UNMARKED, &piece)).collect();
        groups.push(SnapshotGroup {
            group,
            hard: replica.hard,
            base: replica.base,
            state_chunks: count(replica.state.len()),
            entries: count(entries.len()),
        });
        chunks.extend(replica.state);
        chunks.extend(entries);
    }
    // Later feature levels added WAL record types, but did not change the snapshot header's format.
    chunks[0] = if level == FeatureLevel::FIRST && clocks.is_empty() {
        format::encode(
            VERSIONS.of(FeatureLevel::FIRST),
            &SnapshotHeaderV7 { boot_epoch, metadata, removed_replicas, data_dir_id, hellos, groups },
        )
    } else {
        let metadata = metadata.as_ref().map(ClusterMetadata::encode);
        format::encode(
            VERSIONS.of(FeatureLevel::VERSIONED_FORMATS),
            &SnapshotHeader { boot_epoch, metadata, removed_replicas, data_dir_id, hellos, groups, clocks },
        )
    };
    chunks
}

/// Decodes a node snapshot, as a binary whose highest feature level is `max_level` would.
pub(super) fn decode(max_level: FeatureLevel, chunks: &[Bytes]) -> Result<PersistentNodeState, NodeLogError> {
    let (first, rest) = chunks.split_first().ok_or(NodeLogError::SnapshotMalformed)?;
    let contents: Option<SnapshotHeader> = match first.split_first() {
        Some((&version, _)) if !VERSIONS.is_readable_by(max_level, version) => {
            return Err(NodeLogError::SnapshotVersion(version));
        }
        Some((&version, contents)) if version == VERSIONS.of(FeatureLevel::FIRST) => {
            format::exactly(contents).map(SnapshotHeaderV7::into_header)
        }
        Some((_, contents)) => format::exactly(contents),
        None => None,
    };
    let header = contents.ok_or(NodeLogError::SnapshotMalformed)?;
    let metadata = header
        .metadata
        .as_deref()
        .map(ClusterMetadata::decode)
        .transpose()
        .map_err(NodeLogError::Metadata)?;
    let mut rest = rest.iter();
    let replicas = header.groups.into_iter().map(|group| replica(group, &mut rest)).collect::<Option<_>>();
    match (replicas, rest.next()) {
        (Some(replicas), None) => Ok(PersistentNodeState {
            boot_epoch: header.boot_epoch,
            metadata,
            removed_replicas: header.removed_replicas,
            data_dir_id: header.data_dir_id,
            hellos: header.hellos,
            clocks: header.clocks,
            replicas,
        }),
        _ => Err(NodeLogError::SnapshotMalformed),
    }
}

fn replica<'a>(
    group: SnapshotGroup,
    chunks: &mut impl Iterator<Item = &'a Bytes>,
) -> Option<(ShardId, PersistentReplica)> {
    let state: Vec<Bytes> = chunks.take(index(group.state_chunks)).cloned().collect();
    if state.len() != index(group.state_chunks) {
        return None;
    }
    let mut entries: Vec<LogEntry> = Vec::new();
    for _ in 0..group.entries {
        let piece: Vec<LogEntry> = format::exactly(chunks.next()?)?;
        entries.extend(piece);
    }
    Some((group.group, PersistentReplica { hard: group.hard, base: group.base, state, entries }))
}

fn count(chunks: usize) -> u32 {
    u32::try_from(chunks).expect("the chunk count fits u32")
}

fn index(count: u32) -> usize {
    usize::try_from(count).expect("u32 fits usize")
}

/// The header chunk in format version 7, for feature level 1. It cannot hold clock offsets.
#[derive(Serialize, Deserialize)]
struct SnapshotHeaderV7 {
    boot_epoch: u64,
    metadata: Option<ClusterMetadata>,
    removed_replicas: BTreeMap<ShardId, HardState>,
    data_dir_id: Option<u64>,
    hellos: BTreeMap<NodeId, PeerHello>,
    groups: Vec<SnapshotGroup>,
}

impl SnapshotHeaderV7 {
    fn into_header(self) -> SnapshotHeader {
        let SnapshotHeaderV7 { boot_epoch, metadata, removed_replicas, data_dir_id, hellos, groups } = self;
        let metadata = metadata.as_ref().map(ClusterMetadata::encode);
        SnapshotHeader {
            boot_epoch,
            metadata,
            removed_replicas,
            data_dir_id,
            hellos,
            groups,
            clocks: BTreeMap::new(),
        }
    }
}
