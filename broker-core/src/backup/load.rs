//! Sends the items of a restore to the shards in batches, and skips those that a shard has applied
//! in an earlier attempt.

use super::cluster::{CallError, Cluster, Retries, retry};
use super::error::BackupError;
use crate::admin::AdminError;
use crate::admin::backup::{BackupRequest, BackupResponse};
use crate::base::ids::ShardId;
use crate::codec::packet::QoS;
use crate::shard::admin::restore::{RestoreItem, RestoreOp, RestoreProgress, RestoreStatus};

/// The approximate size of a batch, which becomes one log entry.
const BATCH_BYTES: u64 = 256 << 10;

/// The items that wait to be sent to each shard.
pub(super) struct Loader {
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

impl Loader {
    /// Continues from the `progress` of each shard.
    pub(super) fn new(backup: u64, progress: &[RestoreProgress]) -> Self {
        let batch = |shard: &RestoreProgress| ShardBatch {
            applied: shard.items,
            first: 0,
            items: Vec::new(),
            bytes: 0,
        };
        Loader { backup, shards: progress.iter().map(batch).collect() }
    }

    /// Adds the next item for `shard`, and sends its batch if that is full.
    pub(super) async fn push(
        &mut self,
        cluster: &mut impl Cluster,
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
    pub(super) async fn flush(&mut self, cluster: &mut impl Cluster) -> Result<(), BackupError> {
        for shard in (0..).map(ShardId).take(self.shards.len()) {
            self.send(cluster, shard).await?;
        }
        Ok(())
    }

    async fn send(&mut self, cluster: &mut impl Cluster, shard: ShardId) -> Result<(), BackupError> {
        let (backup, batch) = (self.backup, &mut self.shards[usize::from(shard.0)]);
        if batch.items.is_empty() {
            return Ok(());
        }
        let (first, items) = (batch.first, std::mem::take(&mut batch.items));
        (batch.first, batch.bytes) = (first + items.len() as u64, 0);
        let mut retries = Retries::default();
        loop {
            let status =
                submit(cluster, shard, RestoreOp::Load { backup, first, items: items.clone() }).await?;
            let progress = status.progress.filter(|progress| progress.backup == backup);
            let applied =
                progress.and_then(|it| it.items.checked_sub(first)).ok_or(BackupError::Refused(shard))?;
            match usize::try_from(applied).ok().and_then(|applied| items.get(applied)) {
                None => return Ok(()),
                // A new cluster raises its own feature level first, and that of each shard a moment later.
                Some(refused) if has_queued_qos0(refused) => {
                    retries.after(CallError::Node(AdminError::NotUpgraded), cluster).await?;
                }
                Some(_) => return Err(BackupError::Refused(shard)),
            }
        }
    }
}

/// Whether `item` queues a QoS 0 message, which a shard refuses below feature level 4.
fn has_queued_qos0(item: &RestoreItem) -> bool {
    matches!(item, RestoreItem::Queued { deliveries, .. } if deliveries.iter().any(|it| it.qos == QoS::AtMostOnce))
}

/// Commits `op` in `shard`, with retries.
pub(super) async fn submit(
    cluster: &mut impl Cluster,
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
