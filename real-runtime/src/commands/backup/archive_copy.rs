//! Keeps one copy of the archive beside the backups of a directory, and fetches only the hours that have changed.

use super::connection::{BackupConnection, undecodable};
use super::disk_reserve;
use super::progress::ProgressLine;
use broker_core::ids::NodeId;
use quorate_common::admin_types::archive::{ArchivePolicy, ArchiveStatus, GapReason};
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use quorate_common::output::write_stderr;
use quorate_common::quantity::format_bytes;
use quorate_node::util::clock;
use quorate_recorder::archive::{
    self, ArchiveError, ArchiveInventory, ArchiveReader, Digest, RowPage, Store, SyncMode,
};
use quorate_recorder::export::describe_utc;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The path of the copy that belongs to the backup at `backup`.
pub(super) fn path_beside(backup: &Path, policy: &ArchivePolicy) -> PathBuf {
    backup.with_file_name(archive::file_name(&policy.id))
}

/// Opens or creates the copy at `path`, and rebuilds it if it is damaged.
pub(super) fn open(path: &Path, policy: &ArchivePolicy, notes: &mut Vec<String>) -> Result<Store, Failure> {
    let failed = |error| failure(path, &error);
    // Opening the file rolls back an interrupted update.
    match Store::open(path, SyncMode::Backup).map(drop).and_then(|()| scrub(path)) {
        Err(error @ ArchiveError::Damaged(_)) => {
            archive::set_aside(path).map_err(failed)?;
            let kept = archive::damaged_path(path);
            notes.push(format!(
                "{}: {error}. It was rebuilt; check the disk, and delete {}.",
                path.display(),
                kept.display()
            ));
        }
        result => result.map_err(failed)?,
    }
    let (budget, now_ms) = (|bytes| budget(path, bytes), clock::wall().as_millis() as i64);
    let mut store = archive::open_or_salvage(path, SyncMode::Backup, &budget, now_ms).map_err(failed)?;
    store.set_policy(&ArchivePolicy { id: policy.id.clone(), ..ArchivePolicy::default() }).map_err(failed)?;
    Ok(store)
}

/// The size that the copy at `path` may reach, if it now has `bytes`.
fn budget(path: &Path, bytes: u64) -> u64 {
    disk_reserve::archive_bytes_max(super::parent(path), bytes)
}

/// Brings the copy at `path` up to date, and returns notes.
pub(super) fn update(
    connection: &mut BackupConnection,
    path: &Path,
    policy: &ArchivePolicy,
) -> Result<Vec<String>, Failure> {
    let (is_new, mut notes) = (!path.exists(), Vec::new());
    let mut store = open(path, policy, &mut notes)?;
    if let Err(error) = fetch(connection, &mut store, path) {
        // An empty file would look like a copy.
        if is_new && store.inventory(true).hours.is_empty() {
            drop(store);
            fs::remove_file(path).map_err(|error| failure(path, &error.into()))?;
        }
        return Err(error);
    }
    sync_name(path)?;
    Ok(notes)
}

/// Fetches the hours that differ.
fn fetch(connection: &mut BackupConnection, store: &mut Store, path: &Path) -> Result<(), Failure> {
    let failed = |error| failure(path, &error);
    let undecodable = || Failure::run(undecodable().to_string());
    let response = connection.post("/archive/inventory", None)?;
    let (node, inventory): (NodeId, ArchiveInventory) =
        postcard::from_bytes(&response).map_err(|_| undecodable())?;
    let (own, mut bytes) = (store.inventory(true), 0);
    // A copy that cannot be completed must not take the space that the node's own archive could use.
    let growth = estimate_growth(connection, &own, &inventory)?;
    if growth > 0 && store.bytes() + growth > budget(path, store.bytes()) {
        return Err(no_room(path, &format!("about {} more", format_bytes(growth))));
    }
    for mut range in inventory.ranges(|hour, digest| own.hours.get(&hour) == Some(&digest)) {
        loop {
            let request = postcard::to_allocvec(&(node, &range)).expect("encoding into memory does not fail");
            let response = connection.post("/archive/rows", Some(&request))?;
            let RowPage { rows, next } = RowPage::decode(&response).ok_or_else(undecodable)?;
            store.set_budget(budget(path, store.bytes()));
            store.insert(&rows, false).map_err(failed)?;
            bytes += response.len() as u64;
            connection.progress.show("copying the archive", bytes, None);
            range.after = next;
            if range.after.is_none() {
                break;
            }
        }
    }
    // The node's file may have been replaced between two pages.
    let copied = store.inventory(true).hours;
    if inventory.hours.iter().any(|(hour, digest)| copied.get(hour).map_or(0, |own| own.0) < digest.0)
        && !were_deleted(connection, &copied, &inventory)?
    {
        return Err(Failure::run(
            "the node's file was repaired or replaced during the backup; repeat the command",
        ));
    }
    store.follow(&inventory).map_err(failed)
}

/// The size of the readings that `own` lacks of `source`, from the mean size in the cluster's copies.
fn estimate_growth(
    connection: &mut BackupConnection,
    own: &ArchiveInventory,
    source: &ArchiveInventory,
) -> Result<u64, Failure> {
    let lacking = |(hour, digest): (&i64, &Digest)| digest.0 - own.hours.get(hour).map_or(0, |own| own.0);
    let missing: u64 = source.hours.iter().map(|hour| u64::try_from(lacking(hour)).unwrap_or(0)).sum();
    let copies = connection.api.get::<ArchiveStatus>("/archive")?.copies;
    let largest = copies.into_iter().filter_map(|copy| copy.status).max_by_key(|status| status.readings);
    Ok(largest.map_or(0, |status| missing * (status.bytes / status.readings.max(missing).max(1))))
}

/// Makes the name of the finished copy durable.
pub(super) fn sync_name(path: &Path) -> Result<(), Failure> {
    let synced = File::open(super::parent(path)).and_then(|dir| dir.sync_all());
    synced.map_err(|error| failure(path, &error.into()))
}

/// Returns notes on the content of the copy at `path`.
pub(super) fn describe(path: &Path) -> Result<Vec<String>, Failure> {
    let store = Store::open(path, SyncMode::Backup).map_err(|error| failure(path, &error))?;
    let summary = store.summary(clock::wall().as_millis() as i64);
    let mut notes =
        vec![format!("{} has the archive, with {}.", path.display(), counted(summary.readings, "reading"))];
    let gaps = summary.gaps.iter().filter(|gap| gap.reason != GapReason::Starting).count() as u64;
    notes.extend((gaps > 0).then(|| format!("It has {}; see `quorate archive`.", counted(gaps, "gap"))));
    Ok(notes)
}

/// Whether the rows that `copied` lacks of `earlier` have since been deleted from the archive.
fn were_deleted(
    connection: &mut BackupConnection,
    copied: &BTreeMap<i64, Digest>,
    earlier: &ArchiveInventory,
) -> Result<bool, Failure> {
    let response = connection.post("/archive/inventory", None)?;
    let Ok((_, current)) = postcard::from_bytes::<(NodeId, ArchiveInventory)>(&response) else {
        return Ok(false);
    };
    let count = |hours: &BTreeMap<i64, Digest>, hour| hours.get(hour).map_or(0, |it| it.0);
    Ok(earlier
        .hours
        .iter()
        .all(|(hour, digest)| count(copied, hour) >= digest.0.min(count(&current.hours, hour))))
}

/// Deletes the readings that the archive lacked under `oldest`, the policy of the oldest backup, and still lacks.
/// Returns a note if there were any.
pub(super) fn prune(
    path: &Path,
    current: &ArchivePolicy,
    oldest: ArchivePolicy,
) -> Result<Option<String>, Failure> {
    let mut policy = oldest;
    policy.deletions.retain(|deletion| current.deletions.contains(deletion));
    if !policy.deletions.is_empty() || policy.retentions().any(|rule| rule.keep_s.is_some()) {
        write_stderr(&format!(
            "deleting from {} any readings that were deleted or had expired before the oldest backup\n",
            path.display()
        ));
    }
    let purge = || {
        let mut store = Store::open(path, SyncMode::Backup)?;
        let before = store.summary(0).readings;
        store.set_policy(&policy)?;
        store.spare(current);
        while store.purge_step()? {}
        store.finish_deletions(&policy)?;
        Ok(before - store.summary(0).readings)
    };
    let deleted = purge().map_err(|error| failure(path, &error))?;
    Ok((deleted > 0).then(|| format!("Deleted {} from {}.", counted(deleted, "reading"), path.display())))
}

/// Checks every reading of the copy at `path`, and returns a note.
pub(super) fn verify(path: &Path) -> Result<String, Failure> {
    let name = path.display();
    if !path.exists() {
        return Err(Failure::run(format!(
            "{name} is missing; put it beside the backup, or add --no-archive to verify only the rest"
        )));
    }
    let synced = scrub(path).and_then(|()| ArchiveReader::open(path)?.synced_ms());
    let synced_ms = synced
        .map_err(|error| failure(path, &error))?
        .ok_or_else(|| Failure::run(format!("{name} was never completed; repeat the backup")))?;
    Ok(format!("{name} has the archive up to {}, and is intact.", describe_utc(synced_ms)))
}

fn scrub(path: &Path) -> Result<(), ArchiveError> {
    let (view, mut progress, mut hour) = (ArchiveReader::open(path)?, ProgressLine::new(), 0);
    while let Some(next) = view.scrub_step(hour)? {
        progress.show("verifying the archive", 0, None);
        hour = next;
    }
    Ok(())
}

pub(super) fn failure(path: &Path, error: &ArchiveError) -> Failure {
    match error {
        ArchiveError::OverBudget => no_room(path, "more space"),
        error => Failure::run(format!("{}: {error}", path.display())),
    }
}

fn no_room(path: &Path, need: &str) -> Failure {
    Failure::run(format!(
        "{} needs {need}, which would leave too little free on its disk; free some space, or write the backups to a \
         larger disk",
        path.display()
    ))
}
