//! Finds out what has happened to a database since its last run: a crash, a move or a restore.
//!
//! The stamp in the database is compared with the watermark in the lock file. Without a watermark, only the
//! original file of a finished run is known to be complete. In doubt, a gap is recorded.

use super::error::DatabaseError;
use super::files::{DatabaseFiles, LOCK, WAL, sibling};
use super::lock::{DatabaseLock, read_watermark};
use super::stamp::{CommitId, CommitStamp};
use super::state;
use super::wal::{self, WalOwnership};
use crate::record::{GapRow, wall_ms};
use rusqlite::{Connection, ErrorCode};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use xxhash_rust::xxh64::xxh64;

/// The state in which a run finds its database.
pub(super) struct RecoveryState {
    pub(super) position: CommitId,
    /// Whether the file may lack commits, so that it needs a new history.
    pub(super) is_restored: bool,
    /// Whether the last run used another path.
    pub(super) has_moved: bool,
    /// The period whose readings the file may lack.
    pub(super) gap: Option<GapRow>,
}

/// Checks the file together with its log, if the file has changed since the log was written.
pub(super) fn check_log_fits(connection: &Connection, files: &DatabaseFiles) -> Result<(), DatabaseError> {
    if wal::has_frames(&files.path)? && was_touched(files)? && !is_intact(connection)? {
        return Err(wal::foreign(&files.path));
    }
    Ok(())
}

/// `name` is `None` for a new database. `had_frames` says whether the log was in use when the run began.
pub(super) fn examine(
    connection: &Connection,
    files: &DatabaseFiles,
    lock: &DatabaseLock,
    name: Option<&str>,
    had_frames: bool,
) -> Result<RecoveryState, DatabaseError> {
    let mut recovery =
        RecoveryState { position: CommitId::default(), is_restored: false, has_moved: false, gap: None };
    let gap_since =
        |from_ms: i64| GapRow { from_ms, to_ms: wall_ms().max(from_ms), reason: GapRow::RESTORED };
    let mut watermarks = Vec::from_iter(read_watermark(&files.path)?);
    let Some(name) = name else {
        // The previous database at this path has not received its last readings from the log.
        recovery.gap = watermarks.pop().and_then(|(it, _)| it.in_log_since_ms).map(gap_since);
        return Ok(recovery);
    };
    let stamp = CommitStamp::read(connection)?;
    if let Some(stamp) = &stamp {
        recovery.position = stamp.position;
        recovery.has_moved = stamp.path != files.path.to_string_lossy();
        if recovery.has_moved {
            check_has_log(connection, &files.path)?;
            watermarks.extend(read_watermark(Path::new(&stamp.path))?);
        }
    }
    watermarks.retain(|(watermark, _)| watermark.name == hash(name));
    let position = recovery.position;
    let is_confirmed = watermarks.iter().any(|(it, is_original)| *is_original && it.position == position);
    let is_doubtful = stamp.as_ref().is_some_and(|stamp| {
        !is_confirmed && (stamp.file != files.identity || !stamp.is_final && !had_frames)
    });
    recovery.is_restored = is_doubtful
        || lock.was_overwritten
        || watermarks.iter().any(|(it, _)| !position.includes(it.position));
    // A copy may have been made during a checkpoint. After a crash, another program may have applied the log
    // to a restored file.
    let has_crashed = stamp.is_some_and(|stamp| !stamp.is_final);
    if (recovery.is_restored || has_crashed && !had_frames && was_touched(files)?) && !is_intact(connection)?
    {
        return Err(DatabaseError::Fatal(
            "the file is damaged; restore a copy from --copy-to, or use sqlite3's `.recover`".to_owned(),
        ));
    }
    if recovery.is_restored {
        recovery.gap = state::complete_until_ms(connection)?.map(gap_since);
    }
    Ok(recovery)
}

pub(super) fn hash(name: &str) -> u64 {
    xxh64(name.as_bytes(), 0)
}

/// Fails if the database at the canonical `path` was moved, and its log is still at its previous path.
pub(crate) fn check_has_log(connection: &Connection, path: &Path) -> Result<(), DatabaseError> {
    let Some(stamp) = CommitStamp::read(connection)? else { return Ok(()) };
    let previous = Path::new(&stamp.path);
    if !previous.exists()
        && read_watermark(previous)?.is_some_and(|(watermark, _)| watermark.position != stamp.position)
        && !wal::has_frames(path)?
        && wal::has_frames(previous)?
        && wal::search(previous, stamp.position)? == WalOwnership::Continues
    {
        return Err(DatabaseError::Fatal(format!(
            "the file was moved without its log, which can hold readings; close all programs that use the \
             file, and move {} to {}",
            sibling(previous, WAL).display(),
            sibling(path, WAL).display()
        )));
    }
    Ok(())
}

/// Whether the main file has changed since the recorder's last commit or checkpoint.
fn was_touched(files: &DatabaseFiles) -> Result<bool, DatabaseError> {
    let (main, lock) = (files.main.metadata()?, fs::metadata(sibling(&files.path, LOCK))?);
    Ok(lock.len() == 0 || (main.ctime(), main.ctime_nsec()) > (lock.mtime(), lock.mtime_nsec()))
}

/// Reads the whole database.
fn is_intact(connection: &Connection) -> Result<bool, DatabaseError> {
    match connection.query_row("PRAGMA quick_check(1)", [], |row| row.get::<_, String>(0)) {
        Ok(verdict) => Ok(verdict == "ok"),
        Err(error) => match error.sqlite_error_code() {
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Ok(false),
            _ => match DatabaseError::from(error) {
                // A user's index can need a function that only their own program has.
                DatabaseError::Rejected(_) => Ok(true),
                error => Err(error),
            },
        },
    }
}
