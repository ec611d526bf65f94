//! Sends the items of a restore to the shards in batches, and skips those that a shard has applied
//! in an earlier attempt.

use super::cluster::{BackupCluster, CallError, retry};
use super::error::BackupError;
use crate::admin::backup::{BackupRequest, BackupResponse};
use crate::base::ids::ShardId;
use crate::shard::admin::restore::{RestoreItem, RestoreOp, RestoreProgress, RestoreStatus};

/// The approximate size of a batch, which becomes one log entry.
const BATCH_BYTES: u64 = 256 << 10;

/// The items that wait to be sent to each shard.
pub(super) struct RestoreLoader {
    backup: u64,
    shards: Vec<ShardBatch>,
}

struct ShardBatch {
    /// The number of items that the shard had already applied when this restore attempt began.
    applied: u64,
    /// The number of items that precede `items`.
    first: u64,
    items: Vec<RestoreItem>,
    bytes: u64,
}

impl RestoreLoader {
    /// Continues from the `progress` of each shard.
    pub(super) fn new(backup: u64, progress: &[RestoreProgress]) -> Self {
        let batch = |shard: &RestoreProgress| ShardBatch {
            applied: shard.items,
            first: 0,
            items: Vec::new(),
            bytes: 0,
        };
        RestoreLoader { backup, shards: progress.iter().map(batch).collect() }
    }

    /// Adds the next item for `shard`, and sends its batch if that is full.
    pub(super) async fn push(
        &mut self,
        cluster: &mut impl BackupCluster,
        shard: ShardId,
        item: RestoreItem,
    ) -> Result<(), BackupError> {
        let batch = &mut self.shards[usize::from(shard.0)];
        if batch.first < batch.applied {
            batch.first += 1;
            return Ok(());
        }
        batch.bytes += item.bytes();
        batch.items.push(item);
        if batch.bytes >= BATCH_BYTES || buggify!(SmallMigrationChunks) {
            self.send(cluster, shard).await
        } else {
            Ok(())
        }
    }

    /// Sends all remaining items, and returns once the shards have committed them.
    pub(super) async fn flush(&mut self, cluster: &mut impl BackupCluster) -> Result<(), BackupError> {
        for shard in (0..).map(ShardId).take(self.shards.len()) {
            self.send(cluster, shard).await?;
        }
        Ok(())
    }

    async fn send(&mut self, cluster: &mut impl BackupCluster, shard: ShardId) -> Result<(), BackupError> {
        let (backup, batch) = (self.backup, &mut self.shards[usize::from(shard.0)]);
        if batch.items.is_empty() {
            return Ok(());
        }
        let (first, items) = (batch.first, std::mem::take(&mut batch.items));
        (batch.first, batch.bytes) = (first + items.len() as u64, 0);
        let end = batch.first;
        let status = submit(cluster, shard, RestoreOp::Load { backup, first, items }).await?;
        let is_loaded = status.progress.is_some_and(|it| it.backup == backup && it.items >= end);
        if is_loaded { Ok(()) } else { Err(BackupError::Refused(shard)) }
    }
}

/// Commits `op` in `shard`, with retries.
pub(super) async fn submit(
    cluster: &mut impl BackupCluster,
    shard: ShardId,
    op: RestoreOp,
) -> Result<RestoreStatus, CallError> {
    match retry(cluster, async |cluster| cluster.call(BackupRequest::Restore(shard, op.clone())).await)
        .await?
    {
        BackupResponse::Restore(status) => Ok(status),
        _ => Err(CallError::unexpected_response()),
    }
}
