//! The WAL record format of a cluster node: a version byte, then a postcard-encoded [`RecordBody`].

use crate::api::WalRecord;
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::format::{FormatError, Versions};
use crate::base::ids::{LogIndex, Lsn, NodeId, ShardId};
use crate::base::time::ClockOffset;
use crate::membership::metadata::MetadataUpdate;
use crate::membership::{ClusterMetadata, PeerHello};
use crate::replication::local;
use crate::replication::replica::{HardState, LogEntry, SnapshotMeta};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The format versions of [`RecordBody`] and of node snapshots. They are disjoint from the record
/// versions of a standalone node, so that the two kinds of log can be distinguished.
pub(super) const VERSIONS: Versions =
    Versions(&[(7, FeatureLevel::FIRST), (9, FeatureLevel::OWNED_SESSIONS), (24, FeatureLevel::FOURTH)]);

/// The content of a WAL record. The variant order is part of the format: add new variants at the
/// end, and assign them a feature level.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RecordBody {
    /// The node started with this boot epoch.
    BootEpoch(u64),
    /// An update of one group's hard state and log.
    GroupUpdate {
        group: ShardId,
        /// The group's new term, vote and commit index; `None` if they are unchanged.
        hard: Option<HardState>,
        /// The Raft log index of `entries[0]`. Existing entries from this index on are overwritten.
        first: LogIndex,
        entries: Vec<LogEntry>,
    },
    /// One piece of a group's snapshot.
    SnapshotPiece { group: ShardId, piece: Bytes },
    /// Replaces the group's state with a snapshot and empties its log. The snapshot data is in the
    /// group's last `pieces` `SnapshotPiece` records before this record.
    Base { group: ShardId, base: SnapshotMeta, pieces: u32 },
    /// The group's replica was removed from this node. Its hard state is kept.
    ReplicaRemoved { group: ShardId },
    /// This node's copy of the cluster metadata, in the format of feature level 1.
    Metadata(ClusterMetadata),
    /// The ID of this data directory, generated on first use.
    DataDirId(u64),
    /// The data directory ID, boot epoch and process ID that a member reported.
    PeerHelloSeen { member: NodeId, hello: PeerHello },
    /// The cluster metadata, encoded by [`ClusterMetadata::encode`].
    Cluster(Bytes),
    /// For each shard on this node, the offset between the node's wall clock and the shard's expiry
    /// clock. Replaces all earlier offsets.
    Clocks(BTreeMap<ShardId, ClockOffset>),
    /// The cluster metadata, with the changes of its settings since the previous metadata in this log.
    MetadataUpdate(MetadataUpdate),
}

impl RecordBody {
    /// The feature level required to read this record.
    fn level(&self) -> FeatureLevel {
        match self {
            RecordBody::MetadataUpdate(_) => FeatureLevel::SETTINGS_DELTAS,
            RecordBody::Cluster(_) => FeatureLevel::VERSIONED_FORMATS,
            RecordBody::Clocks(_) => FeatureLevel::CLOCK_OFFSETS,
            RecordBody::BootEpoch(_)
            | RecordBody::GroupUpdate { .. }
            | RecordBody::SnapshotPiece { .. }
            | RecordBody::Base { .. }
            | RecordBody::ReplicaRemoved { .. }
            | RecordBody::Metadata(_)
            | RecordBody::DataDirId(_)
            | RecordBody::PeerHelloSeen { .. } => FeatureLevel::FIRST,
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        format::encode(VERSIONS.of(self.level()), self)
    }

    /// Decodes the body of `record`, as a binary whose highest feature level is `max_level` would.
    ///
    /// # Errors
    /// If the record has an unsupported version or is malformed.
    pub(super) fn decode(max_level: FeatureLevel, record: &WalRecord) -> Result<RecordBody, NodeLogError> {
        let malformed = NodeLogError::Malformed(record.lsn);
        match record.body.split_first() {
            Some((&version, body)) if VERSIONS.is_readable_by(max_level, version) => {
                format::exactly(body).ok_or(malformed)
            }
            Some((&version, _)) => Err(NodeLogError::Version(record.lsn, version)),
            None => Err(malformed),
        }
    }
}

/// An error reading a node's WAL or snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeLogError {
    /// A record has a format version that this binary does not support.
    #[error("WAL record {0} has version {1}, {advice}", advice = version_advice(*.1))]
    Version(Lsn, u8),
    /// A record has a valid checksum, but its body cannot be decoded.
    #[error("WAL record {0} cannot be decoded")]
    Malformed(Lsn),
    /// A record's entries are not contiguous with the log of their group.
    #[error(
        "WAL record {lsn} continues shard {group} at entry {found}, but the next entry must be {expected}"
    )]
    Gap {
        /// The LSN of the record.
        lsn: Lsn,
        /// The affected group.
        group: ShardId,
        /// The index that follows the last entry of the group's log.
        expected: LogIndex,
        /// The index of the record's first entry.
        found: LogIndex,
    },
    /// A record refers to a group that neither the snapshot nor an earlier record created.
    #[error("WAL record {0} refers to shard {1}, which no earlier record or snapshot created")]
    UnknownGroup(Lsn, ShardId),
    /// The snapshot has a format version that this binary does not support.
    #[error("the snapshot has version {0}, {advice}", advice = version_advice(*.0))]
    SnapshotVersion(u8),
    /// The snapshot cannot be decoded.
    #[error("the node's snapshot cannot be decoded")]
    SnapshotMalformed,
    /// The cluster metadata in a record or in the snapshot cannot be decoded.
    #[error("cannot load the cluster's membership directory: {0}")]
    Metadata(FormatError),
}

fn version_advice(version: u8) -> String {
    if local::VERSIONS.is_readable_by(FeatureLevel::NEWEST, version) {
        "which a standalone node writes; start this node without a cluster configuration, or as a member \
         with an empty data directory"
            .to_owned()
    } else {
        let newest = VERSIONS.newest(FeatureLevel::NEWEST);
        format!("but this binary reads versions up to {newest}; run the binary that wrote it")
    }
}
