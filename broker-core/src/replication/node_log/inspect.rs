//! Decodes a member's WAL records and snapshots without applying them, for the simulator's state
//! monitor.

use super::record::{NodeLogError, RecordBody};
use super::snapshot::{self, PersistentNodeState};
use crate::api::{Snapshot, WalRecord};
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::ids::{LogIndex, NodeId, ShardId};
use crate::base::time::ClockOffset;
use crate::membership::metadata::MetadataUpdate;
use crate::membership::{ClusterMetadata, PeerHello};
use crate::replication::replica::{HardState, LogEntry, PersistentReplica, SnapshotMeta};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A decoded WAL record of a member.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the fields are those of the WAL format")]
pub enum MemberRecord {
    /// A group's new hard state, and entries that replace its log from index `first` on.
    Update { group: ShardId, hard: Option<HardState>, first: LogIndex, entries: Vec<LogEntry> },
    /// A piece of a group's snapshot.
    Piece { group: ShardId, piece: Bytes },
    /// The group's last `pieces` pieces replace its state and its log.
    Base { group: ShardId, base: SnapshotMeta, pieces: u32 },
    /// The replica was removed.
    Removed { group: ShardId },
    /// A change of the node's own metadata.
    Metadata(MetadataChange),
}

/// A change of [`MemberMetadata`].
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the variants are the fields of `MemberMetadata`")]
pub enum MetadataChange {
    BootEpoch(u64),
    Metadata(Box<ClusterMetadata>),
    MetadataUpdate(Box<MetadataUpdate>),
    DataDirId(u64),
    Hello(NodeId, PeerHello),
    Clocks(BTreeMap<ShardId, ClockOffset>),
}

/// The durable state of a member, apart from its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of `NodeLog`")]
pub struct MemberMetadata {
    pub boot_epoch: u64,
    pub metadata: Option<ClusterMetadata>,
    pub data_dir_id: Option<u64>,
    pub hellos: BTreeMap<NodeId, PeerHello>,
    pub clocks: BTreeMap<ShardId, ClockOffset>,
}

/// A decoded snapshot of a member.
#[derive(Clone, Debug)]
pub struct MemberSnapshot {
    /// The node's own metadata.
    pub own_state: MemberMetadata,
    /// The replicas.
    pub replicas: BTreeMap<ShardId, PersistentReplica>,
    /// The hard state of the replicas that were removed.
    pub removed_replicas: BTreeMap<ShardId, HardState>,
}

impl MemberRecord {
    /// Decodes a WAL record.
    ///
    /// # Errors
    /// If the record is malformed.
    pub fn decode(record: &WalRecord) -> Result<Self, NodeLogError> {
        let metadata = |metadata| MemberRecord::Metadata(MetadataChange::Metadata(Box::new(metadata)));
        Ok(match format::sharing(&record.body, || RecordBody::decode(FeatureLevel::NEWEST, record))? {
            RecordBody::GroupUpdate { group, hard, first, entries } => {
                MemberRecord::Update { group, hard, first, entries }
            }
            RecordBody::SnapshotPiece { group, piece } => MemberRecord::Piece { group, piece },
            RecordBody::Base { group, base, pieces } => MemberRecord::Base { group, base, pieces },
            RecordBody::ReplicaRemoved { group } => MemberRecord::Removed { group },
            RecordBody::Metadata(decoded) => metadata(decoded),
            RecordBody::Cluster(bytes) => {
                metadata(ClusterMetadata::decode(&bytes).map_err(NodeLogError::Metadata)?)
            }
            RecordBody::MetadataUpdate(update) => {
                MemberRecord::Metadata(MetadataChange::MetadataUpdate(Box::new(update)))
            }
            RecordBody::BootEpoch(epoch) => MemberRecord::Metadata(MetadataChange::BootEpoch(epoch)),
            RecordBody::DataDirId(id) => MemberRecord::Metadata(MetadataChange::DataDirId(id)),
            RecordBody::PeerHelloSeen { member, hello } => {
                MemberRecord::Metadata(MetadataChange::Hello(member, hello))
            }
            RecordBody::Clocks(clocks) => MemberRecord::Metadata(MetadataChange::Clocks(clocks)),
        })
    }
}

impl MemberMetadata {
    /// Applies the change of one record.
    pub fn apply(&mut self, change: &MetadataChange) {
        match change {
            MetadataChange::BootEpoch(epoch) => self.boot_epoch = *epoch,
            MetadataChange::Metadata(metadata) => self.metadata = Some(ClusterMetadata::clone(metadata)),
            MetadataChange::MetadataUpdate(update) => {
                self.metadata = self.metadata.as_ref().and_then(|earlier| update.apply_to(earlier));
            }
            MetadataChange::DataDirId(id) => self.data_dir_id = Some(*id),
            MetadataChange::Hello(member, hello) => {
                self.hellos.insert(*member, *hello);
            }
            MetadataChange::Clocks(clocks) => self.clocks.clone_from(clocks),
        }
    }
}

impl MemberSnapshot {
    /// Decodes a snapshot.
    ///
    /// # Errors
    /// If the snapshot is malformed.
    pub fn decode(snapshot: &Snapshot) -> Result<Self, NodeLogError> {
        let node = snapshot::decode(FeatureLevel::NEWEST, &snapshot.chunks)?;
        let PersistentNodeState { boot_epoch, metadata, data_dir_id, hellos, clocks, .. } = node;
        let own_state = MemberMetadata { boot_epoch, metadata, data_dir_id, hellos, clocks };
        Ok(MemberSnapshot { own_state, replicas: node.replicas, removed_replicas: node.removed_replicas })
    }
}
