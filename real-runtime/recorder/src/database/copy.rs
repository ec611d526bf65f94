//! Copies a database, or moves its readings to another file, whether or not its recorder is running.

use super::error::DatabaseError;
use super::files::{WAL, sibling};
use super::schema::{self, SchemaState};
use super::store::DatabaseStore;
use super::{check_has_log, stamp, state, wal};
use crate::status;
use quorate_common::error::Failure;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags, Transaction, TransactionBehavior};
use serde_json::json;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const BUSY_TIMEOUT: Duration = Duration::from_secs(30);
/// A rotation deletes this many readings in one transaction.
const STEP_ROWS: i64 = 10_000;
/// The checkpoint of a running recorder can spoil an attempt to check or read its files.
const ATTEMPTS: usize = 3;

/// Copies the database at `path` to the new file `target`, and returns the number of readings.
///
/// # Errors
/// If `target` exists, or a file is unusable. The database is unchanged.
pub fn copy_database(path: &Path, target: &Path) -> Result<u64, Failure> {
    let draft = TemporaryCopy::create(path, target)?;
    let copy = (|| {
        let connection = draft.fill(path)?;
        Ok(state::number(&connection, "SELECT count(*) FROM readings")?.unsigned_abs())
    })();
    let readings = copy.map_err(|error| copy_failure(path, target, &error))?;
    draft.publish().map(|()| readings)
}

/// Moves the readings of the database at `path` to the new file `target`, and returns their number.
///
/// They are deleted only after `target` is on disk, so an interruption leaves some of them in both files.
///
/// # Errors
/// If `target` exists, or a file is unusable.
pub fn rotate_database(path: &Path, target: &Path) -> Result<u64, Failure> {
    let draft = TemporaryCopy::create(path, target)?;
    // Two rotations at once would move the same readings. The recorder holds the lock file, so lock the directory.
    let _turn = directory_of(path)
        .and_then(|it| it.lock().map(|()| it))
        .map_err(|it| DatabaseError::from(it).at(path))?;
    let store = match DatabaseStore::open(path) {
        Err(DatabaseError::InUse) => None,
        result => Some(result.map_err(|error| error.at(path))?),
    };
    let copy = (|| {
        let connection = match &store {
            Some(store) => store.checkpoint().and_then(|_| draft.fill_from(&store.connection))?,
            None => draft.fill(path)?,
        };
        // Staged readings stay in the database.
        connection.execute("DELETE FROM recorder_staging", [])?;
        RotatedRows::read(&connection)
    })();
    let archived = copy.map_err(|error| copy_failure(path, target, &error))?;
    draft.publish()?;
    let deleted = match &store {
        Some(store) => archived.delete_from_store(store),
        None => archived.delete_beside_recorder(path),
    };
    deleted.map(|()| archived.readings).map_err(|error| {
        let (path, target) = (path.display(), target.display());
        Failure::run(format!("{target} is complete, but some of its readings may remain in {path}: {error}"))
    })
}

fn directory_of(file: &Path) -> io::Result<File> {
    File::open(file.canonicalize()?.parent().unwrap_or(Path::new("/")))
}

fn copy_failure(path: &Path, target: &Path, error: &DatabaseError) -> Failure {
    Failure::run(format!("cannot copy {} to {}: {error}", path.display(), target.display()))
}

/// A copy under a temporary name, which is removed unless it is published.
struct TemporaryCopy<'a> {
    path: PathBuf,
    target: &'a Path,
}

impl<'a> TemporaryCopy<'a> {
    fn create(source: &Path, target: &'a Path) -> Result<Self, Failure> {
        let draft =
            TemporaryCopy { path: sibling(target, &format!(".{}.partial", std::process::id())), target };
        draft.check_target()?;
        let create = || {
            let mode = fs::metadata(source)?.mode() & 0o666 | 0o600;
            File::options().write(true).create_new(true).mode(mode).open(&draft.path)
        };
        create().map_err(|error| draft.failure(&error))?;
        Ok(draft)
    }

    fn check_target(&self) -> Result<(), Failure> {
        let log = sibling(self.target, WAL);
        let is_reserved = ["-wal", "-shm", "-lock", "-journal", ".login"]
            .iter()
            .any(|suffix| self.target.to_string_lossy().ends_with(suffix));
        let problem = match self.target.symlink_metadata() {
            Ok(_) => format!("{} exists", self.target.display()),
            _ if log.exists() => format!("{} exists, and would be applied to the copy", log.display()),
            _ if is_reserved => format!("{} is named like a part of another database", self.target.display()),
            _ => return Ok(()),
        };
        Err(Failure::usage(format!("{problem}; choose a new name, such as 2026.db")))
    }

    /// Copies the database at `source`, and opens the copy.
    fn fill(&self, source: &Path) -> Result<Connection, DatabaseError> {
        let source = source.canonicalize()?;
        let attempt = || {
            wal::check_not_orphaned(&source)?;
            wal::check_owner(&source, &File::open(&source)?)?;
            // A reader would create the missing log, perhaps as a user other than the recorder's.
            let idle_since = || match sibling(&source, WAL).exists() {
                true => Ok(None),
                false => fs::metadata(&source)?.modified().map(Some),
            };
            let before = idle_since()?;
            let connection = match before {
                Some(_) => stamp::open_immutable(&source)?,
                None => Connection::open_with_flags(&source, OpenFlags::SQLITE_OPEN_READ_ONLY)?,
            };
            connection.busy_timeout(BUSY_TIMEOUT)?;
            let copy = self.fill_from(&connection)?;
            check_has_log(&connection, &source)?;
            if before.is_some() && before != idle_since()? { Err(DatabaseError::Locked) } else { Ok(copy) }
        };
        (1..ATTEMPTS).fold(attempt(), |result, _| result.or_else(|_| attempt()))
    }

    fn fill_from(&self, source: &Connection) -> Result<Connection, DatabaseError> {
        if schema::check(source)? == SchemaState::Empty {
            return Err(DatabaseError::Fatal("the database is empty".to_owned()));
        }
        File::options().write(true).open(&self.path)?.set_len(0)?;
        // An absolute path cannot be mistaken for a URI.
        let path = std::path::absolute(&self.path)?;
        source.execute("VACUUM INTO CAST(? AS TEXT)", [path.as_os_str().as_encoded_bytes()])?;
        Ok(Connection::open(path)?)
    }

    fn publish(self) -> Result<(), Failure> {
        File::open(&self.path).and_then(|file| file.sync_all()).map_err(|error| self.failure(&error))?;
        self.check_target()?;
        let rename = || {
            fs::rename(&self.path, self.target)?;
            directory_of(self.target)?.sync_all()
        };
        rename().map_err(|error| self.failure(&error))
    }

    fn failure(&self, error: &io::Error) -> Failure {
        let target = self.target.display();
        Failure::run(format!("cannot write {target}: {error}; choose a file in a writable directory"))
    }
}

impl Drop for TemporaryCopy<'_> {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path)
            && self.path.exists()
        {
            status::warn(&format!("cannot remove {}: {error}", self.path.display()));
        }
    }
}

/// The rows that a rotation has copied.
struct RotatedRows {
    readings: u64,
    last_id: i64,
    last_gap_id: i64,
    until_ms: Option<i64>,
}

impl RotatedRows {
    fn read(archive: &Connection) -> Result<Self, DatabaseError> {
        Ok(RotatedRows {
            readings: state::number(archive, "SELECT count(*) FROM messages")?.unsigned_abs(),
            last_id: state::number(archive, "SELECT max(id) FROM messages")?,
            last_gap_id: state::number(archive, "SELECT max(id) FROM gaps")?,
            until_ms: state::last_arrival_ms(archive)?,
        })
    }

    /// Deletes some of the rows from the database, and returns whether more may remain.
    fn delete_step(&self, connection: &Connection) -> Result<bool, DatabaseError> {
        let Some(until_ms) = self.until_ms else { return Ok(false) };
        // Without readings, these two values tell the recorder where to continue.
        let last_id = state::get(connection, state::LAST_ID)?.unwrap_or(0).max(self.last_id);
        state::set(connection, state::LAST_ID, &json!(last_id))?;
        state::set(connection, state::SUBSCRIBED_MS, &json!(until_ms))?;
        connection.execute("DELETE FROM gaps WHERE id <= ? AND to_ms < ?", [self.last_gap_id, until_ms])?;
        let delete = "DELETE FROM messages WHERE id IN (SELECT id FROM messages WHERE id <= ? LIMIT ?)";
        Ok(connection.execute(delete, [self.last_id, STEP_ROWS])? as i64 == STEP_ROWS)
    }

    fn delete_from_store(&self, store: &DatabaseStore) -> Result<(), DatabaseError> {
        while store.write(|connection| self.delete_step(connection))? {
            store.checkpoint()?;
        }
        store.connection.execute_batch("VACUUM")?;
        if !store.finish()? {
            status::warn(&wal::blocked_message(&store.files.path));
        }
        Ok(())
    }

    /// Leaves the checkpoints to the running recorder.
    fn delete_beside_recorder(&self, path: &Path) -> Result<(), DatabaseError> {
        let connection =
            Connection::open_with_flags(path.canonicalize()?, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.execute_batch("PRAGMA wal_autocheckpoint = 0; PRAGMA foreign_keys = OFF")?;
        loop {
            let transaction = Transaction::new_unchecked(&connection, TransactionBehavior::Immediate)?;
            let started = Instant::now();
            let has_more = self.delete_step(&transaction)?;
            transaction.commit()?;
            if !has_more {
                return Ok(());
            }
            // SQLite's lock is not fair, so leave half of the time to the recorder.
            std::thread::sleep(started.elapsed());
        }
    }
}
