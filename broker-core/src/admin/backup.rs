//! The requests from which a backup or a restore is made. A client sends them to any one member.

use crate::base::ids::{NodeId, ShardId};
use crate::base::time::WallTime;
use crate::shard::admin::BarrierId;
use crate::shard::admin::record::Record;
use crate::shard::admin::restore::{RestoreOp, RestoreStatus};
use crate::shard::state::export::ExportPart;
use serde::{Deserialize, Serialize};

/// One step of a backup or a restore. The variant order is part of the HTTP API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum BackupRequest {
    /// Results in [`BackupResponse::Topology`].
    Describe,
    /// Commits a barrier entry in a shard, which follows all previously acknowledged entries. Results in
    /// [`BackupResponse::Barrier`].
    Barrier(ShardId),
    /// Reads a chunk of a shard's backup records. Results in [`BackupResponse::Chunk`].
    Export(ExportRequest),
    /// Results in [`BackupResponse::Restore`].
    Restore(ShardId, RestoreOp),
}

/// The result of a [`BackupRequest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum BackupResponse {
    /// The shard count, shard key and architecture of the node's cluster.
    Topology(BackupTopology),
    /// The barrier entry that the shard has committed.
    Barrier(BarrierId),
    /// The next records of an export.
    Chunk(ExportChunk),
    /// The shard's status after the operation.
    Restore(RestoreStatus),
}

/// The properties of a cluster that a backup or a restore depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTopology {
    /// The number of shards.
    pub shards: u16,
    /// The number of topic levels in the shard key, or 0 for the whole topic.
    pub key_levels: u8,
    /// Whether the node is federated, so that it holds only its own sessions.
    pub is_federated: bool,
}

/// A request for a chunk of an export. The client chooses the export's `id`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are described with their variants")]
pub enum ExportRequest {
    /// Starts an export: captures `part` of the state of `shard`, once the entry `barrier` is applied, and
    /// reads chunk 0. `wall` is the current Unix time.
    Open { id: u64, shard: ShardId, part: ExportPart, barrier: BarrierId, wall: WallTime },
    /// Reads chunk number `chunk` from the node `holder`, which has captured the state.
    Next { id: u64, holder: NodeId, chunk: u64 },
}

/// Consecutive records of an export.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExportChunk {
    /// The node that has captured the state.
    pub holder: NodeId,
    /// The records; possibly none.
    pub records: Vec<Record>,
    /// Whether the export has ended.
    pub is_last: bool,
}
