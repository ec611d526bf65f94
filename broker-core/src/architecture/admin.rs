//! The primitives from which a node builds its administrative commands.

use super::segment_files::SegmentStore;
use crate::admin::backup::{ExportChunk, ExportRequest};
use crate::admin::{AdminError, ReadBarrier, Settings, SettingsChange};
use crate::archive::error::CopyError;
use crate::base::ids::{NodeId, ShardId};
use crate::base::time::WallTime;
use crate::gateway::Gateway;
use crate::membership::ShardMap;
use crate::shard::{ApplyResult, Op};
use bytes::Bytes;

/// One step of an administrative command.
#[derive(Debug)]
pub enum AdminStep {
    /// Changes the replicated settings.
    Settings(SettingsChange),
    /// Appends an operation to a shard's log.
    Shard(ShardId, Op),
    /// Reads a chunk of an export.
    Export(ExportRequest),
}

/// The result of a [`AdminStep`].
#[derive(Debug)]
pub enum AdminStepResult {
    /// The revision of the settings that includes the change.
    Settings(u64),
    /// The verdict of the committed operation.
    Shard(ApplyResult),
    /// The requested chunk.
    Chunk(ExportChunk),
}

/// Responses to administrative requests, each with the number of its request.
pub type AdminStepResults = Vec<(u64, Result<AdminStepResult, AdminError>)>;

/// The administrative operations that each architecture implements in its own way.
pub trait AdminBackend: SegmentStore {
    /// This node's copy of the replicated settings.
    fn settings(&self) -> &Settings;
    /// The mapping of topics and sessions to shards.
    fn placement(&self) -> ShardMap;
    /// The identity of the node's cluster, once it is known.
    fn cluster_number(&self) -> Option<u64> {
        None
    }

    /// Whether the node forwards messages to peers that hold sessions of their own.
    fn is_federated(&self) -> bool {
        false
    }
    /// See [`AdminApi::introduced_members`](crate::admin::AdminApi::introduced_members).
    fn introduced_members(&self) -> Vec<NodeId> {
        Vec::new()
    }
    /// See [`AdminApi::is_level_raise_pending`](crate::admin::AdminApi::is_level_raise_pending).
    fn is_level_raise_pending(&self) -> bool {
        false
    }
    /// See [`AdminApi::start_read_barrier`](crate::admin::AdminApi::start_read_barrier).
    fn start_read_barrier(&mut self) -> ReadBarrier {
        ReadBarrier::default()
    }
    /// See [`AdminApi::has_reached`](crate::admin::AdminApi::has_reached).
    fn has_reached(&self, _barrier: &ReadBarrier) -> bool {
        true
    }
    /// The current time on the clock of `shard`.
    fn shard_time(&self, _shard: ShardId, gateway: &Gateway) -> WallTime {
        gateway.wall()
    }
    /// Starts a request. Requests for one command share a `number`.
    ///
    /// # Errors
    /// If the request is refused immediately.
    fn submit(&mut self, number: u64, request: AdminStep, gateway: &mut Gateway) -> Result<(), AdminError>;
    /// Whether this node has a link to the member `peer`.
    fn is_linked(&self, _peer: NodeId) -> bool {
        false
    }
    /// Sends an encoded frame to the archive of another member.
    ///
    /// # Errors
    /// If there is no link, or one of the two members does not know such frames.
    fn send_archive_frame(
        &mut self,
        _to: NodeId,
        _frame: Bytes,
        _gateway: &mut Gateway,
    ) -> Result<(), CopyError> {
        Err(CopyError::Unreachable)
    }
    /// Takes the frames for the archive that have arrived since the last call, each with its sender.
    fn take_archive_frames(&mut self) -> Vec<(NodeId, Bytes)> {
        Vec::new()
    }
    /// Takes the responses that have arrived since the last call.
    fn take_responses(&mut self) -> AdminStepResults;
}
