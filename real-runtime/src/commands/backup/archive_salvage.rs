//! Copies the archive's files of stopped nodes to the directory of a backup.

use super::archive_copy::{compact, failure, open, sync_name};
use broker_core::internal::archive::{ArchiveInventory, ArchivePolicy};
use quorate_common::config::{ArchiveSection, ConfigSource};
use quorate_common::error::Failure;
use quorate_node::util::clock;
use quorate_recorder::ImportSource;
use quorate_recorder::archive::{self, FileError, SyncMode};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Adds the readings of the nodes with the data directories `dirs` to the copy at `path`. Returns notes.
pub(super) fn copy(
    dirs: &[PathBuf],
    config: Option<&Path>,
    path: &Path,
    policy: &ArchivePolicy,
) -> Result<Vec<String>, Failure> {
    let section = match config {
        Some(config) => ConfigSource::read(config)?.for_admin_command().parse()?.archive,
        None => ArchiveSection::default(),
    };
    let name = archive::file_name(&policy.id);
    let mut sources = Vec::from_iter(dirs.iter().map(|dir| dir.join(&section.directory).join(&name)));
    sources.dedup();
    sources.retain(|source| source.exists());
    if sources.is_empty() {
        return Err(Failure::run(format!(
            "no given directory has {}; add the --data of a node that holds a copy, or the --config that sets \
             `archive.directory`",
            section.directory.join(name).display()
        )));
    }
    let mut notes = Vec::new();
    for source in sources {
        notes.extend(add(&source, path, policy)?);
    }
    compact(&mut open(path, policy, &mut notes)?, path)?;
    sync_name(path)?;
    Ok(notes)
}

/// Adds the readings of the file `source`. Returns warnings.
fn add(source: &Path, path: &Path, policy: &ArchivePolicy) -> Result<Vec<String>, Failure> {
    let failed = |error| failure(path, &error);
    let scratch = tempfile::Builder::new().prefix(".quorate-salvage-").tempdir_in(super::parent(path));
    let scratch = scratch.map_err(|error| failed(error.into()))?;
    let duplicate = scratch.path().join("archive.db");
    let (inventory, has_blocks) =
        duplicate_file(source, &duplicate).map_err(|error| failure(source, &error))?;
    if !path.exists() {
        fs::rename(&duplicate, path).map_err(|error| failed(error.into()))?;
        return Ok(Vec::new());
    }
    let mut notes = Vec::new();
    let mut store = open(path, policy, &mut notes)?;
    store.upgrade_if(has_blocks).map_err(failed)?;
    let imported = ImportSource::open(&duplicate)?
        .read(&mut |rows| store.insert(&rows, false).map(drop).map_err(failed))?;
    // A damaged file cannot vouch for its period.
    if imported.warnings.is_empty() && inventory.synced_ms > store.state().synced_ms {
        store.update_state(|state| state.follow(&inventory)).map_err(failed)?;
    }
    Ok([notes, imported.warnings].concat())
}

/// Turns `source` and its log into the single file `target`. Opening `source` itself would change it. Returns its
/// content, and whether it has schema 2.
fn duplicate_file(source: &Path, target: &Path) -> Result<(ArchiveInventory, bool), FileError> {
    fs::copy(source, target)?;
    match fs::copy(source.with_extension("db-wal"), target.with_extension("db-wal")) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let now_ms = clock::wall().as_millis() as i64;
    let mut store = archive::open_or_salvage(target, (SyncMode::Backup, false), &|_| u64::MAX, now_ms)?;
    store.merge()?;
    let content = (store.state().inventory(store.hours().clone()), store.has_blocks());
    drop(store);
    File::open(target)?.sync_all()?;
    Ok(content)
}
