//! Keeps one copy of the archive beside the backups of a directory, and fetches only the hours that have changed.

use super::connection::{BackupConnection, undecodable};
use super::disk_reserve;
use super::progress::ProgressLine;
use broker_core::internal::archive::{ArchiveInventory, CopyId, Digest, HourDigests, RowExclusions, RowPage};
use quorate_common::admin_types::archive::{ArchivePolicy, ArchiveStatus, CopyStatus};
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use quorate_common::output::write_stderr;
use quorate_common::quantity::format_bytes;
use quorate_node::util::clock;
use quorate_recorder::archive::{self, ArchiveReader, FileError, Store, SyncMode};
use quorate_recorder::export::describe_utc;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// How often a backup starts with a new inventory, if the node reopens its file meanwhile.
const ATTEMPTS_MAX: u32 = 5;

/// The path of the copy that belongs to the backup at `backup`.
pub(super) fn path_beside(backup: &Path, policy: &ArchivePolicy) -> PathBuf {
    backup.with_file_name(archive::file_name(&policy.id))
}

/// Opens or creates the copy at `path`, and rebuilds it if it is damaged.
pub(super) fn open(path: &Path, policy: &ArchivePolicy, notes: &mut Vec<String>) -> Result<Store, Failure> {
    let failed = |error| failure(path, &error);
    // Opening the file rolls back an interrupted update.
    match Store::open(path, SyncMode::Backup).map(drop).and_then(|()| scrub(path)) {
        Err(error @ FileError::Damaged(_)) => {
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
    let mut store =
        archive::open_or_salvage(path, (SyncMode::Backup, false), &budget, now_ms).map_err(failed)?;
    store.update_state(|state| state.data_set = Some(policy.id.clone())).map_err(failed)?;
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
        if is_new && store.hours().is_empty() {
            drop(store);
            fs::remove_file(path).map_err(|error| failure(path, &error.into()))?;
        }
        return Err(error);
    }
    compact(&mut store, path)?;
    sync_name(path)?;
    Ok(notes)
}

/// Compresses the latest readings, and the whole of a copy that had schema 1.
pub(super) fn compact(store: &mut Store, path: &Path) -> Result<(), Failure> {
    let mut progress = ProgressLine::new();
    store
        .compact(&mut || progress.show("compressing the archive", 0, None))
        .map_err(|error| failure(path, &error))
}

/// Fetches the hours that differ, also across a restart of the node.
fn fetch(connection: &mut BackupConnection, store: &mut Store, path: &Path) -> Result<(), Failure> {
    for _ in 0..ATTEMPTS_MAX {
        match fetch_from_one_file(connection, store, path) {
            Err(_) if connection.is_gone => {}
            result => return result,
        }
    }
    Err(file_replaced())
}

fn file_replaced() -> Failure {
    Failure::run("the node's file was repaired or replaced during the backup; repeat the command")
}

fn fetch_from_one_file(
    connection: &mut BackupConnection,
    store: &mut Store,
    path: &Path,
) -> Result<(), Failure> {
    let failed = |error| failure(path, &error);
    let undecodable = || Failure::run(undecodable().to_string());
    let response = connection.post("/archive/inventory", None)?;
    let (copy, inventory): (CopyId, ArchiveInventory) =
        postcard::from_bytes(&response).map_err(|_| undecodable())?;
    let (own, mut bytes) = (store.hours().clone(), 0);
    let copies = connection.api.get::<ArchiveStatus>("/archive")?.copies.into_iter();
    let largest =
        copies.filter_map(|copy| copy.status).max_by_key(|status| status.readings).unwrap_or_default();
    // While the cluster can return to an older version, that version must be able to open the copy.
    if largest.sealed.is_some() && !store.has_blocks() {
        store.upgrade_if(true).map_err(failed)?;
        compact(store, path)?;
    }
    // A copy that cannot be completed must not take the space that the node's own archive could use.
    let growth = estimate_growth(&own, &inventory, &largest);
    if growth > 0 && store.bytes() + growth > budget(path, store.bytes()) {
        return Err(no_room(path, &format!("about {} more", format_bytes(growth))));
    }
    for mut range in inventory.ranges(|hour, digest| own.get(&hour) == Some(&digest)) {
        loop {
            let request = postcard::to_allocvec(&(copy, &range)).expect("encoding into memory does not fail");
            let response = connection.post("/archive/rows", Some(&request))?;
            let RowPage { rows, next } = RowPage::decode(&response).ok_or_else(undecodable)?;
            let bytes_max = budget(path, store.bytes());
            store.insert_within(&rows, bytes_max).map_err(failed)?;
            bytes += response.len() as u64;
            connection.progress.show("copying the archive", bytes, None);
            range.after = next;
            if range.after.is_none() {
                break;
            }
        }
    }
    // A purge or damage can have removed rows since the inventory.
    let copied = store.hours();
    if inventory.hours.iter().any(|(hour, digest)| copied.get(hour).map_or(0, |own| own.0) < digest.0)
        && !were_deleted(connection, copied, &inventory)?
    {
        return Err(file_replaced());
    }
    store.update_state(|state| state.follow(&inventory)).map_err(failed)
}

/// The size of the readings that `own` lacks of `source`, from their mean size in a node's copy.
fn estimate_growth(own: &HourDigests, source: &ArchiveInventory, copy: &CopyStatus) -> u64 {
    let lacking = |(hour, digest): (&i64, &Digest)| digest.0 - own.get(hour).map_or(0, |own| own.0);
    let missing: u64 = source.hours.iter().map(|hour| u64::try_from(lacking(hour)).unwrap_or(0)).sum();
    let sealed = copy.sealed.filter(|sealed| sealed.readings > 0);
    sealed.map_or_else(
        || missing * (copy.bytes / copy.readings.max(missing).max(1)),
        |sealed| missing * sealed.bytes.div_ceil(sealed.readings),
    )
}

/// Makes the name of the finished copy durable.
pub(super) fn sync_name(path: &Path) -> Result<(), Failure> {
    let synced = File::open(super::parent(path)).and_then(|dir| dir.sync_all());
    synced.map_err(|error| failure(path, &error.into()))
}

/// Returns notes on the content of the copy at `path`.
pub(super) fn describe(path: &Path) -> Result<Vec<String>, Failure> {
    let store = Store::open(path, SyncMode::Backup).map_err(|error| failure(path, &error))?;
    let mut notes =
        vec![format!("{} has the archive, with {}.", path.display(), counted(store.readings(), "reading"))];
    let gaps = store.state().gaps.iter().filter(|gap| gap.is_reported()).count() as u64;
    notes.extend((gaps > 0).then(|| format!("It has {}; see `quorate archive`.", counted(gaps, "gap"))));
    Ok(notes)
}

/// Whether the rows that `copied` lacks of `earlier` have since been deleted from the archive.
fn were_deleted(
    connection: &mut BackupConnection,
    copied: &HourDigests,
    earlier: &ArchiveInventory,
) -> Result<bool, Failure> {
    let response = connection.post("/archive/inventory", None)?;
    let Ok((_, current)) = postcard::from_bytes::<(CopyId, ArchiveInventory)>(&response) else {
        return Ok(false);
    };
    let count = |hours: &HourDigests, hour| hours.get(hour).map_or(0, |it| it.0);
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
        let before = store.readings();
        let mut exclusions = RowExclusions::new(&policy, &store.state().deleted);
        exclusions.spare(current);
        let mut from = 0;
        while let Some(next) = store.purge_step(&exclusions, from)? {
            from = next;
        }
        store.update_state(|state| state.finish_deletions(&policy))?;
        store.compact(&mut || {})?;
        Ok(before - store.readings())
    };
    let deleted = purge().map_err(|error| failure(path, &error))?;
    Ok((deleted > 0).then(|| format!("Deleted {} from {}.", counted(deleted, "reading"), path.display())))
}

/// Checks every reading of the copy at `path`, and returns a note.
pub(super) fn verify(path: &Path) -> Result<String, Failure> {
    let name = path.display();
    if !path.exists() {
        return Err(Failure::run(format!(
            "{name} is missing; put it beside the backup, or add --no-archive, which leaves out all readings"
        )));
    }
    let state = scrub(path).and_then(|()| ArchiveReader::open(path)?.state());
    let synced_ms = state.map_err(|error| failure(path, &error))?.synced_ms;
    if synced_ms <= 0 {
        return Err(Failure::run(format!("{name} was never completed; repeat the backup")));
    }
    Ok(format!("{name} has the archive up to {}, and is intact.", describe_utc(synced_ms)))
}

fn scrub(path: &Path) -> Result<(), FileError> {
    let mut progress = ProgressLine::new();
    ArchiveReader::open(path)?.scrub(&mut || progress.show("verifying the archive", 0, None))
}

pub(super) fn failure(path: &Path, error: &FileError) -> Failure {
    match error {
        FileError::OverBudget => no_room(path, "more space"),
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
