//! Decodes a member's WAL records and snapshots without applying them, for the simulator's state
//! monitor.

use super::record::{Body, NodeLogError};
use super::snapshot::{self, NodeRecord};
use crate::api::{Record, Snapshot};
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::ids::{Index, NodeId, ShardId};
use crate::base::time::ClockOffset;
use crate::membership::directory::DirectoryUpdate;
use crate::membership::{Directory, Introduction};
use crate::replication::replica::{HardState, LogEntry, Replica, SnapshotMeta};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A decoded WAL record of a member.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the fields are those of the WAL format")]
pub enum MemberRecord {
    /// A group's new hard state, and entries that replace its log from index `first` on.
    Update { group: ShardId, hard: Option<HardState>, first: Index, entries: Vec<LogEntry> },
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
    Directory(Box<Directory>),
    DirectoryUpdate(Box<DirectoryUpdate>),
    DataDirId(u64),
    Introduction(NodeId, Introduction),
    Clocks(BTreeMap<ShardId, ClockOffset>),
}

/// The durable state of a member, apart from its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of `NodeLog`")]
pub struct MemberMetadata {
    pub boot_epoch: u64,
    pub directory: Option<Directory>,
    pub data_dir_id: Option<u64>,
    pub introductions: BTreeMap<NodeId, Introduction>,
    pub clocks: BTreeMap<ShardId, ClockOffset>,
}

/// A decoded snapshot of a member.
#[derive(Clone, Debug)]
pub struct MemberSnapshot {
    /// The node's own metadata.
    pub metadata: MemberMetadata,
    /// The replicas.
    pub replicas: BTreeMap<ShardId, Replica>,
    /// The hard state of the replicas that were removed.
    pub removed_replicas: BTreeMap<ShardId, HardState>,
}

impl MemberRecord {
    /// Decodes a WAL record.
    ///
    /// # Errors
    /// If the record is malformed.
    pub fn decode(record: &Record) -> Result<Self, NodeLogError> {
        let directory = |directory| MemberRecord::Metadata(MetadataChange::Directory(Box::new(directory)));
        Ok(match format::sharing(&record.body, || Body::decode(FeatureLevel::NEWEST, record))? {
            Body::GroupUpdate { group, hard, first, entries } => {
                MemberRecord::Update { group, hard, first, entries }
            }
            Body::SnapshotPiece { group, piece } => MemberRecord::Piece { group, piece },
            Body::Base { group, base, pieces } => MemberRecord::Base { group, base, pieces },
            Body::ReplicaRemoved { group } => MemberRecord::Removed { group },
            Body::Directory(decoded) => directory(decoded),
            Body::Cluster(bytes) => directory(Directory::decode(&bytes).map_err(NodeLogError::Directory)?),
            Body::DirectoryUpdate(update) => {
                MemberRecord::Metadata(MetadataChange::DirectoryUpdate(Box::new(update)))
            }
            Body::BootEpoch(epoch) => MemberRecord::Metadata(MetadataChange::BootEpoch(epoch)),
            Body::DataDirId(id) => MemberRecord::Metadata(MetadataChange::DataDirId(id)),
            Body::PeerIntroduced { member, introduction } => {
                MemberRecord::Metadata(MetadataChange::Introduction(member, introduction))
            }
            Body::Clocks(clocks) => MemberRecord::Metadata(MetadataChange::Clocks(clocks)),
        })
    }
}

impl MemberMetadata {
    /// Applies the change of one record.
    pub fn apply(&mut self, change: &MetadataChange) {
        match change {
            MetadataChange::BootEpoch(epoch) => self.boot_epoch = *epoch,
            MetadataChange::Directory(directory) => self.directory = Some(Directory::clone(directory)),
            MetadataChange::DirectoryUpdate(update) => {
                self.directory = self.directory.as_ref().and_then(|earlier| update.apply_to(earlier));
            }
            MetadataChange::DataDirId(id) => self.data_dir_id = Some(*id),
            MetadataChange::Introduction(member, introduction) => {
                self.introductions.insert(*member, *introduction);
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
        let NodeRecord { boot_epoch, directory, data_dir_id, introductions, clocks, .. } = node;
        let metadata = MemberMetadata { boot_epoch, directory, data_dir_id, introductions, clocks };
        Ok(MemberSnapshot { metadata, replicas: node.replicas, removed_replicas: node.removed_replicas })
    }
}
