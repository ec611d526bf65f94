//! Keeps one copy of the archive beside the backups of a directory, and fetches only the hours that have changed.

use super::connection::{Connection, undecodable};
use super::disk_reserve;
use super::progress::ProgressLine;
use broker_core::ids::NodeId;
use broker_core::internal::backup::Reader;
use quorate_common::admin_types::archive::{ArchivePolicy, GapReason};
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use quorate_node::access::archive::policy_in;
use quorate_node::util::clock;
use quorate_recorder::archive::{self, ArchiveError, Digest, Durability, Inventory, RowPage, Store, View};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

/// The path of the copy that belongs to the backup at `backup`.
pub(super) fn path_beside(backup: &Path, policy: &ArchivePolicy) -> PathBuf {
    backup.with_file_name(archive::file_name(&policy.id))
}

/// Brings the copy at `path` up to date, and returns notes. `data` is the directory of a running local node.
pub(super) fn update(
    connection: &mut Connection,
    path: &Path,
    policy: &ArchivePolicy,
    data: Option<&Path>,
) -> Result<Vec<String>, Failure> {
    let failed = |error| failure(path, &error);
    let mut notes = Vec::new();
    // Opening the file rolls back an interrupted update.
    match Store::open(path, Durability::Backup).map(drop).and_then(|()| scrub(path)) {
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
    let budget = |bytes: u64| bytes.saturating_add(disk_reserve::spare_bytes(super::parent(path), data));
    let now_ms = clock::wall().as_millis() as i64;
    let mut store = archive::open_or_salvage(path, Durability::Backup, &budget, now_ms).map_err(failed)?;
    store.set_policy(&ArchivePolicy { id: policy.id.clone(), ..ArchivePolicy::default() }).map_err(failed)?;

    let undecodable = || Failure::run(undecodable().to_string());
    let response = connection.post("/archive/inventory", None)?;
    let (node, inventory): (NodeId, Inventory) =
        postcard::from_bytes(&response).map_err(|_| undecodable())?;
    let (own, mut bytes) = (store.inventory(true), 0);
    for mut range in inventory.ranges(|hour, digest| own.hours.get(&hour) == Some(&digest)) {
        loop {
            let request = postcard::to_allocvec(&(node, &range)).expect("encoding into memory does not fail");
            let response = connection.post("/archive/rows", Some(&request))?;
            let RowPage { rows, next } = RowPage::decode(&response).ok_or_else(undecodable)?;
            store.set_budget(budget(store.bytes()));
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
    store.follow(&inventory).map_err(failed)?;
    File::open(super::parent(path)).and_then(|dir| dir.sync_all()).map_err(|error| failed(error.into()))?;
    notes.push(format!(
        "{} has the archive, with {}.",
        path.display(),
        counted(store.summary(now_ms).readings, "reading")
    ));
    let gaps =
        store.summary(now_ms).gaps.iter().filter(|gap| gap.reason != GapReason::Starting).count() as u64;
    notes.extend((gaps > 0).then(|| format!("It has {}; see `quorate archive`.", counted(gaps, "gap"))));
    Ok(notes)
}

/// Whether the rows that `copied` lacks of `earlier` have since been deleted from the archive.
fn were_deleted(
    connection: &mut Connection,
    copied: &BTreeMap<i64, Digest>,
    earlier: &Inventory,
) -> Result<bool, Failure> {
    let response = connection.post("/archive/inventory", None)?;
    let Ok((_, current)) = postcard::from_bytes::<(NodeId, Inventory)>(&response) else { return Ok(false) };
    let count = |hours: &BTreeMap<i64, Digest>, hour| hours.get(hour).map_or(0, |it| it.0);
    Ok(earlier
        .hours
        .iter()
        .all(|(hour, digest)| count(copied, hour) >= digest.0.min(count(&current.hours, hour))))
}

/// Deletes the readings that the archive lacked at the time of `oldest`, the oldest backup, and still lacks.
pub(super) fn prune(path: &Path, current: &ArchivePolicy, oldest: &Path) -> Result<(), Failure> {
    let reader = Reader::new(super::open(oldest)?).map_err(|error| super::failure(oldest, &error))?;
    let Some(mut policy) = policy_in(reader.settings()).filter(|policy| policy.id == current.id) else {
        return Ok(());
    };
    policy.deletions.retain(|deletion| current.deletions.contains(deletion));
    // Of several filters for a topic, the longest retention applies.
    policy.filters.extend(current.filters.iter().cloned());
    let purge = || {
        let mut store = Store::open(path, Durability::Backup)?;
        store.set_policy(&policy)?;
        while store.purge_step()? {}
        store.finish_deletions(&policy)
    };
    purge().map_err(|error| failure(path, &error))
}

/// Checks every reading of the copy at `path`.
pub(super) fn verify(path: &Path) -> Result<(), Failure> {
    path.metadata()
        .map_err(ArchiveError::from)
        .and_then(|_| scrub(path))
        .map_err(|error| failure(path, &error))
}

fn scrub(path: &Path) -> Result<(), ArchiveError> {
    let (view, mut progress, mut hour) = (View::open(path)?, ProgressLine::new(), 0);
    while let Some(next) = view.scrub_step(hour)? {
        progress.show("verifying the archive", 0, None);
        hour = next;
    }
    Ok(())
}

fn failure(path: &Path, error: &ArchiveError) -> Failure {
    Failure::run(match error {
        ArchiveError::OverBudget => format!(
            "{}: the copy would take the disk space that the node needs; write the backups to another disk",
            path.display()
        ),
        error => format!("{}: {error}", path.display()),
    })
}
