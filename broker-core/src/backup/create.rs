//! Takes a backup of a running node or cluster.
//!
//! Each shard is captured after a barrier, so it includes everything that was acknowledged before
//! the backup began. The shards are captured at different times, and sessions and wills send state
//! from their home shard to the shards of their topics. Capturing all sessions before any messages
//! ensures that such state is seen at its origin, at its destination, or both.

use super::cluster::{BackupCluster, BackupProgress, CallError, RetryCounter, describe, percent, retry};
use super::error::BackupError;
use super::file::BackupWriter;
use super::summary::{BackupHeader, Summary};
use crate::admin::backup::{BackupRequest, BackupResponse, ExportChunk, ExportRequest};
use crate::base::ids::ShardId;
use crate::shard::state::export::ExportPart;
use std::io::{Seek, Write};

pub(super) const FEDERATED: &str = "The source is a federated node. The backup holds only that node's sessions, and not the \
                         messages that it had yet to forward.";

/// Writes a backup of `cluster` to `out`, which the caller must then truncate to
/// [`Summary::bytes`]. `id` must be random, and `source` describes the cluster.
///
/// # Errors
/// If `out` cannot be written, or the cluster stays unavailable.
pub async fn take(
    cluster: &mut impl BackupCluster,
    out: impl Write + Seek,
    id: u64,
    source: String,
) -> Result<Summary, BackupError> {
    let created_at = cluster.wall();
    let topology = describe(cluster).await?;
    let settings = retry(cluster, async |cluster| cluster.export_settings().await).await?;
    let mut writer = BackupWriter::new(
        out,
        BackupHeader { id, created_at, shards: topology.shards, key_levels: topology.key_levels, source },
        settings,
    )?;
    let mut export_id = id;
    for (part, step) in
        [(ExportPart::Sessions, "reading sessions"), (ExportPart::Messages, "reading messages")]
    {
        for shard in (0..topology.shards).map(ShardId) {
            let progress =
                BackupProgress { step, bytes: 0, percent: percent(shard.0.into(), topology.shards.into()) };
            let (checkpoint, mut retries) = (writer.checkpoint(), RetryCounter::default());
            loop {
                export_id = export_id.wrapping_add(1);
                match copy(cluster, &mut writer, export_id, shard, part, progress).await {
                    Ok(()) => break,
                    Err(BackupError::Cluster(error)) => retries.after(error, cluster).await?,
                    Err(error) => return Err(error),
                }
                // The retry exports a newer state of the shard, so discard the records of the failed attempt.
                writer.rewind(checkpoint)?;
            }
        }
    }
    Ok(writer.finish(topology.is_federated.then(|| FEDERATED.to_owned()).into_iter().collect())?)
}

/// Copies one part of one shard.
async fn copy(
    cluster: &mut impl BackupCluster,
    writer: &mut BackupWriter<impl Write + Seek>,
    id: u64,
    shard: ShardId,
    part: ExportPart,
    progress: BackupProgress,
) -> Result<(), BackupError> {
    let BackupResponse::Barrier(barrier) = cluster.call(BackupRequest::Barrier(shard)).await? else {
        return Err(CallError::unexpected_response().into());
    };
    let mut request = ExportRequest::Open { id, shard, part, barrier, wall: cluster.wall() };
    for chunk in 1.. {
        let response = cluster.call(BackupRequest::Export(request)).await?;
        let BackupResponse::Chunk(ExportChunk { holder, records, is_last }) = response else {
            return Err(CallError::unexpected_response().into());
        };
        writer.write_records(records)?;
        cluster.on_progress(BackupProgress { bytes: writer.bytes(), ..progress });
        if is_last {
            break;
        }
        request = ExportRequest::Next { id, holder, chunk };
    }
    Ok(())
}
