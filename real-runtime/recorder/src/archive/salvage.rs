//! Replaces a damaged file with a new one that has its readable rows.
//!
//! The damaged file is first renamed, so that an interrupted salvage continues at the next start.

use super::error::FileError;
use super::store::{Store, SyncMode};
use super::view::ArchiveReader;
use crate::sqlite_files::with_suffix;
use broker_core::internal::archive::CopyState;
use rusqlite::Connection;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The name that the damaged file has after its salvage.
pub fn damaged_path(path: &Path) -> PathBuf {
    path.with_extension("damaged")
}

/// Whether there is a file at `path`, or an unfinished salvage of one.
pub(super) fn exists(path: &Path) -> bool {
    path.exists() || source_path(path).exists()
}

/// The name that the damaged file has during its salvage.
fn source_path(path: &Path) -> PathBuf {
    path.with_extension("salvaging")
}

/// Moves the damaged file at `path` aside, for [`open_or_salvage`]. It must not be open.
///
/// # Errors
/// If it cannot be renamed.
pub fn set_aside(path: &Path) -> Result<(), FileError> {
    rename(path, &source_path(path))
}

/// Opens the file at `path`. If it is damaged or was [set aside](set_aside), creates a new one from its readable
/// rows. `budget` returns the current limit for a file with the given size.
///
/// # Errors
/// If the file is newer, or a file cannot be written.
pub fn open_or_salvage(
    path: &Path,
    durability: SyncMode,
    budget: &dyn Fn(u64) -> u64,
    now_ms: i64,
) -> Result<Store, FileError> {
    let mut store = match Store::open(path, durability) {
        Err(FileError::Damaged(_)) => set_aside(path).and_then(|()| Store::open(path, durability))?,
        result => result?,
    };
    let source = source_path(path);
    if source.exists() {
        let bytes_max = budget(store.bytes());
        salvage(&source, &mut store, bytes_max, now_ms)?;
        rename(&source, &damaged_path(path))?;
    }
    Ok(store)
}

fn salvage(source: &Path, store: &mut Store, bytes_max: u64, now_ms: i64) -> Result<(), FileError> {
    let old = ArchiveReader { connection: Connection::open(source)? };
    // SQLite then reads a truncated file, and skips the damaged parts of the schema.
    old.connection.execute_batch("PRAGMA writable_schema = ON").or_else(ignore_damage)?;
    let lost = old.read_intact(&mut |rows| match store.insert_within(&rows, bytes_max) {
        Err(FileError::OverBudget) => Ok(false),
        result => result.map(|()| true),
    })?;
    store.update_state(|state| *state = CopyState::salvaged(old.state().ok(), &lost, now_ms))
}

/// The comparison of the counts reports the rows that damage has cost.
fn ignore_damage(error: rusqlite::Error) -> Result<(), FileError> {
    match error.into() {
        FileError::Damaged(_) => Ok(()),
        error => Err(error),
    }
}

/// Renames a database with its journals. They move first, so that a new file never gets them.
fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    for suffix in ["-wal", "-shm", "-journal", ""] {
        let (from, to) = (with_suffix(from, suffix), with_suffix(to, suffix));
        match fs::rename(from, to) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}
