//! Replaces a damaged file with a new one that has its readable rows.
//!
//! The damaged file is first renamed, so that an interrupted salvage continues at the next start.

use super::error::ArchiveError;
use super::inventory::HOUR_MS;
use super::row::RowPage;
use super::store::{Durability, Store};
use super::view::{self, View, read_staged};
use crate::sqlite_files::with_suffix;
use quorate_common::admin_types::archive::GapReason;
use rusqlite::Connection;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The length by which a scan first skips damage. It doubles until the scan succeeds.
const SKIP_MS: i64 = 1_000;

/// The name that the damaged file has after its salvage.
pub fn damaged_path(path: &Path) -> PathBuf {
    path.with_extension("damaged")
}

/// Moves the damaged file at `path` aside, for [`open_or_salvage`]. It must not be open.
///
/// # Errors
/// If it cannot be renamed.
pub fn set_aside(path: &Path) -> Result<(), ArchiveError> {
    rename(path, &path.with_extension("salvaging"))
}

/// Opens the file at `path`. If it is damaged or was [set aside](set_aside), creates a new one from its readable
/// rows. `budget` returns the current limit for a file with the given size.
///
/// # Errors
/// If the file is newer, or a file cannot be written.
pub fn open_or_salvage(
    path: &Path,
    durability: Durability,
    budget: &dyn Fn(u64) -> u64,
    now_ms: i64,
) -> Result<Store, ArchiveError> {
    let mut store = match Store::open(path, durability) {
        Err(ArchiveError::Damaged(_)) => set_aside(path).and_then(|()| Store::open(path, durability))?,
        result => result?,
    };
    let source = path.with_extension("salvaging");
    if source.exists() {
        store.set_budget(budget(store.bytes));
        salvage(&source, &mut store, now_ms)?;
        rename(&source, &damaged_path(path))?;
    }
    Ok(store)
}

fn salvage(source: &Path, store: &mut Store, now_ms: i64) -> Result<(), ArchiveError> {
    let old = View { connection: Connection::open(source)? };
    // SQLite then reads a truncated file, and skips the damaged parts of the schema.
    old.connection.execute_batch("PRAGMA writable_schema = ON").or_else(ignore_damage)?;
    // The new file's own counts would include the staged rows, which the old counts lack.
    let mut copied = BTreeMap::new();
    let has_all_staged = match copy_rows(&old, store, &mut copied) {
        Err(ArchiveError::OverBudget) => false,
        result => result?,
    };
    let connection = &old.connection;
    match (view::state(connection), view::gaps(connection), view::hours(connection, 0..i64::MAX)) {
        (Ok(state), Ok(gaps), Ok(hours)) if state.synced_ms > 0 => {
            (store.state, store.gaps) = (state, gaps);
            for (hour, digest) in hours {
                if copied.get(&hour).is_none_or(|count| *count < digest.0) {
                    let from_ms = hour.saturating_mul(HOUR_MS).clamp(0, now_ms);
                    store.add_gap(from_ms, (from_ms + HOUR_MS - 1).min(now_ms), GapReason::Damaged);
                }
            }
            if !has_all_staged {
                store.add_gap(store.state.synced_ms - HOUR_MS, now_ms, GapReason::Damaged);
            }
        }
        // The file then counts as new, and vouches for nothing.
        _ => {}
    }
    store.write(|_| Ok(()))
}

/// Copies all readable rows, and returns whether the staged ones were among them. Counts the merged rows of each
/// hour in `copied`.
fn copy_rows(old: &View, store: &mut Store, copied: &mut BTreeMap<i64, i64>) -> Result<bool, ArchiveError> {
    let mut topics = Vec::<(i64, String)>::new();
    let mut list = || {
        for topic in
            old.connection.prepare("SELECT id, name FROM topics")?.query_map([], |row| row.try_into())?
        {
            topics.push(topic?);
        }
        Ok(())
    };
    list().or_else(ignore_damage)?;
    for (id, name) in &topics {
        let (name, mut after, mut skip_ms) = (name.as_str().into(), (0, i64::MIN), SKIP_MS);
        loop {
            let (mut rows, mut bytes) = (Vec::new(), 0);
            let result = old.scan((*id, &name), after, i64::MAX, &mut |row| {
                bytes += row.bytes();
                rows.push(row);
                if bytes < RowPage::BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            if let Some(last) = rows.last() {
                (after, skip_ms) = ((last.arrived_ms, last.id), SKIP_MS);
                store.insert(&rows, false)?;
                rows.iter().for_each(|row| *copied.entry(row.arrived_ms / HOUR_MS).or_default() += 1);
            }
            match (result, after.0.checked_add(skip_ms)) {
                (Ok(()), _) if bytes >= RowPage::BYTES => {}
                (Ok(()), _) | (Err(_), None) => break,
                (Err(_), Some(later_ms)) => {
                    (after, skip_ms) = ((later_ms, i64::MIN), skip_ms.saturating_mul(2));
                }
            }
        }
    }
    let mut rows = Vec::new();
    let has_all_staged = read_staged(&old.connection, &mut rows).is_ok();
    store.insert(&rows, false).map(|_| has_all_staged)
}

/// The comparison of the counts reports the rows that damage has cost.
fn ignore_damage(error: rusqlite::Error) -> Result<(), ArchiveError> {
    match error.into() {
        ArchiveError::Damaged(_) => Ok(()),
        error => Err(error),
    }
}

/// Renames a database with its journals. They move first, so that a new file never gets them.
fn rename(from: &Path, to: &Path) -> Result<(), ArchiveError> {
    for suffix in ["-wal", "-shm", "-journal", ""] {
        let (from, to) = (with_suffix(from, suffix), with_suffix(to, suffix));
        match fs::rename(from, to) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}
