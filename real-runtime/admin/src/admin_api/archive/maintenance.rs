//! Merges, purges and scrubs this node's file, also at a former holder.

use super::{TICK, barrier};
use crate::admin_api::state::ApiServer;
use quorate_common::admin_types::archive::{ArchivePolicy, GapReason};
use quorate_recorder::archive::{Store, Summary, damaged_path};
use std::fs;
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval at which the file and the free space are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MERGE_INTERVAL: Duration = Duration::from_secs(60);
/// The shortest pause between two passes of the scrub.
const SCRUB_PAUSE_MIN: Duration = Duration::from_secs(60);
/// The pause is this many times as long as the pass.
const SCRUB_PAUSE_FACTOR: u32 = 50;

pub(super) async fn run(server: Rc<ApiServer>) {
    let (archive, mut merged_at, mut applied) = (&server.archive, Instant::now(), None);
    loop {
        let can_finish =
            || archive.copy.state().summary.has_open_deletions && archive.barriers.lag().is_some();
        let could_finish = can_finish();
        let has_changed =
            || (server.archive_policy() != applied || can_finish() && !could_finish).then_some(());
        archive.wait_for(Instant::now() + CHECK_INTERVAL, has_changed).await;
        applied = server.archive_policy();
        archive.queries.expire();
        // The copy reports each failure itself.
        while server.write_archive(Store::purge_step).await == Ok(true) {}
        finish_deletions(&server).await;
        if merged_at.elapsed() >= MERGE_INTERVAL && server.write_archive(Store::checkpoint).await.is_ok() {
            merged_at = Instant::now();
        }
        remove_damaged_file(&server).await;
    }
}

/// Ends the open deletions, once the queue has none of their readings. The next round repeats a failure.
async fn finish_deletions(server: &ApiServer) {
    let has_open = server.archive.copy.state().summary.has_open_deletions;
    let Some(policy) = server.archive_policy().filter(|_| has_open) else { return };
    if server.holder_policy().is_none() || barrier::pass(server, CHECK_INTERVAL).await.is_ok() {
        let policy = ArchivePolicy::clone(&policy);
        _ = server.write_archive(move |store| store.finish_deletions(&policy)).await;
    }
}

/// Returns whether the file's deletions have ceased to be `is_pending` within `limit`.
pub(super) async fn await_deletions(
    server: &ApiServer,
    limit: Duration,
    is_pending: fn(&Summary) -> bool,
) -> Result<bool, String> {
    // Any job applies the current policy.
    if let Err(error) = server.write_archive(|_| Ok(())).await {
        return if server.archive.copy.state().error.is_some() { Err(error) } else { Ok(true) };
    }
    let is_purged = || (!is_pending(&server.archive.copy.state().summary)).then_some(());
    Ok(server.archive.wait_for(Instant::now() + limit, is_purged).await.is_some())
}

/// Deletes a salvaged file once other copies have replaced all that it has lost.
async fn remove_damaged_file(server: &ApiServer) {
    let Some(policy) = server.holder_policy().filter(|_| server.archive_problem().is_none()) else { return };
    let is_loss = |reason| matches!(reason, GapReason::Damaged | GapReason::NoCopy);
    if server.archive.copy.state().summary.gaps.iter().any(|gap| is_loss(gap.reason)) {
        return;
    }
    let path = damaged_path(&server.archive.copy.location.path(&policy));
    let remove = move |_: &mut Store| match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => Ok(Some(result)),
    };
    if let Ok(Some(result)) = server.write_archive(remove).await {
        let outcome =
            result.map_or_else(|error| format!("cannot be deleted: {error}"), |()| "is deleted".to_owned());
        tracing::info!(name: "archive_repaired", target: "storage", "the archive is repaired, and its damaged file {outcome}");
    }
}

/// Verifies all rows, again and again.
pub(super) async fn scrub(server: Rc<ApiServer>) {
    let (archive, mut pause) = (&server.archive, SCRUB_PAUSE_MIN);
    loop {
        let is_urgent =
            archive.wait_for(Instant::now() + pause, || archive.copy.is_suspect.take().then_some(())).await;
        let (began, mut hour) = (Instant::now(), 0);
        // An error ends the pass. If it is damage, the store replaces the file.
        while let Ok(Some(next)) = server.read_archive(move |view| view.scrub_step(hour)).await {
            hour = next;
            if is_urgent.is_none() && !archive.copy.is_suspect.get() {
                sleep(TICK).await;
            }
        }
        pause = SCRUB_PAUSE_MIN.max(SCRUB_PAUSE_FACTOR * began.elapsed());
    }
}
