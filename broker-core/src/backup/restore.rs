//! Restores a backup into a running, empty node or cluster.
//!
//! 1. Read and check the whole file, before anything changes.
//! 2. Check that all shards are empty, then make them refuse clients.
//! 3. Store the settings, sessions, queues and retained messages.
//! 4. Start the timers and publish the wills, whose messages must follow the restored ones.
//! 5. Let the shards accept clients.

use super::cluster::{BackupCluster, BackupProgress, describe, percent, retry};
use super::error::BackupError;
use super::file::BackupReader;
use super::load::{RestoreLoader, submit};
use super::plan::RestorePlan;
use super::summary::Summary;
use crate::membership::ShardMap;
use crate::shard::admin::restore::{RestoreOp, RestoreProgress, RestoreStatus};
use std::io::{Read, Seek, SeekFrom};

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreResult {
    /// The contents of the backup.
    pub summary: Summary,
    /// The target's number of shards.
    pub shards: u16,
    /// Whether an interrupted restore was continued.
    pub is_resumed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RestorePass {
    Store,
    Activate,
}

/// Loads the backup in `input` into `cluster`. After an interruption, a second call continues.
///
/// # Errors
/// If the backup is unusable, or the cluster has data or refuses the settings, in which case nothing has
/// changed. If the cluster stays unavailable, it refuses clients until the restore is repeated.
pub async fn restore(
    cluster: &mut impl BackupCluster,
    mut input: impl Read + Seek,
) -> Result<RestoreResult, BackupError> {
    let total = input.seek(SeekFrom::End(0))?;
    input.rewind()?;
    let reader = BackupReader::new(&mut input)?;
    let topology = describe(cluster).await?;
    let placement = ShardMap::new(topology.shards).with_key_levels(topology.key_levels);
    let on_progress = |bytes| {
        cluster.on_progress(BackupProgress { step: "verifying", bytes, percent: percent(bytes, total) });
    };
    let mut plan = RestorePlan::new(reader, placement, on_progress)?;
    let backup = plan.summary.header.id;

    let progress = begin(cluster, placement, backup).await?;
    plan.first_sessions = progress.iter().map(|shard| shard.first_session).collect();
    // Skip the settings if a shard already accepts clients: an operator may have changed them since.
    if !progress.iter().any(|shard| shard.is_finished) {
        let imported =
            retry(cluster, async |cluster| cluster.import_settings(plan.summary.settings.clone()).await)
                .await;
        if let Err(error) = imported {
            // A retry would fail too, so abort the restore if nothing is loaded yet. Clients can then
            // connect.
            if !error.is_transient() && progress.iter().all(|shard| shard.items == 0) {
                for shard in placement.all() {
                    submit(cluster, shard, RestoreOp::Abort { backup }).await?;
                }
            }
            return Err(error.into());
        }
        let mut loader = RestoreLoader::new(backup, &progress);
        for pass in [RestorePass::Store, RestorePass::Activate] {
            input.rewind()?;
            load(cluster, BackupReader::new(&mut input)?, &plan, pass, &mut loader).await?;
            loader.flush(cluster).await?;
        }
    }
    for shard in placement.all() {
        let status = submit(cluster, shard, RestoreOp::Finish { backup }).await?;
        status.progress.filter(|progress| progress.backup == backup).ok_or(BackupError::Refused(shard))?;
    }
    let is_resumed = progress.iter().any(|shard| shard.items > 0 || shard.is_finished);
    Ok(RestoreResult { summary: plan.summary, shards: placement.shards(), is_resumed })
}

/// Makes all shards load `backup`, or none, and returns the progress of each.
async fn begin(
    cluster: &mut impl BackupCluster,
    placement: ShardMap,
    backup: u64,
) -> Result<Vec<RestoreProgress>, BackupError> {
    let own = |status: &RestoreStatus| status.progress.filter(|progress| progress.backup == backup);
    let mut statuses = Vec::new();
    for shard in placement.all() {
        statuses.push(submit(cluster, shard, RestoreOp::Query).await?);
    }
    if statuses.iter().all(|status| own(status).is_some_and(|progress| progress.is_finished)) {
        return Err(BackupError::AlreadyRestored);
    }
    for (shard, index) in placement.all().zip(0..) {
        if own(&statuses[index]).is_none() && obstacle(&statuses, backup).is_none() {
            statuses[index] = submit(cluster, shard, RestoreOp::Begin { backup }).await?;
        }
    }
    if let Some(progress) = statuses.iter().map(own).collect() {
        return Ok(progress);
    }
    // A client stored data in a shard before the restore began there. Abort it on the other shards.
    for (shard, status) in placement.all().zip(&statuses) {
        if own(status).is_some() {
            submit(cluster, shard, RestoreOp::Abort { backup }).await?;
        }
    }
    Err(obstacle(&statuses, backup).unwrap_or(BackupError::OtherRestore))
}

/// The reason why `backup` cannot be restored into shards with these statuses, if there is one.
fn obstacle(statuses: &[RestoreStatus], backup: u64) -> Option<BackupError> {
    let others =
        statuses.iter().filter(|status| status.progress.is_none_or(|progress| progress.backup != backup));
    let (mut sessions, mut retained) = (0, 0);
    for status in others {
        if status.progress.is_some_and(|progress| !progress.is_finished && progress.items > 0) {
            return Some(BackupError::OtherRestore);
        }
        (sessions, retained) = (sessions + status.sessions, retained + status.retained);
    }
    (sessions + retained > 0).then_some(BackupError::TargetHasData { sessions, retained })
}

async fn load(
    cluster: &mut impl BackupCluster,
    mut reader: BackupReader<impl Read>,
    plan: &RestorePlan,
    pass: RestorePass,
    loader: &mut RestoreLoader,
) -> Result<(), BackupError> {
    if *reader.header() != plan.summary.header {
        return Err(reader.damaged("the file has changed during the restore"));
    }
    let step = if pass == RestorePass::Store { "loading" } else { "starting timers" };
    let mut items = Vec::new();
    while let Some(records) = reader.next_records()? {
        let wall = cluster.wall();
        for record in records {
            match pass {
                RestorePass::Store => plan.store(record, wall, &mut items),
                RestorePass::Activate if record.is_of_sessions() || plan.has_orphans() => {
                    plan.activate(record, wall, &mut items);
                }
                RestorePass::Activate => return Ok(()),
            }
            for (shard, item) in items.drain(..) {
                loader.push(cluster, shard, item).await?;
            }
        }
        let bytes = reader.bytes();
        cluster.on_progress(BackupProgress { step, bytes, percent: percent(bytes, plan.summary.bytes) });
    }
    Ok(())
}
