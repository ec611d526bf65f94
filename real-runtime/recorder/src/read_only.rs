//! Read-only access to a database, whether or not a recorder is using it.
//!
//! In WAL mode, SQLite's readers create the `-wal` and `-shm` files if they are missing. That fails in a
//! read-only directory, and elsewhere it leaves files of the wrong user, which the recorder cannot write. A
//! database that lacks one of them has no writer, and is opened in a mode that creates neither. Such a
//! connection takes no locks, so each transaction is validated afterwards, and repeated if a writer has appeared.
//!
//! With a rollback journal, readers need no further files. They block the writer during each transaction.

use crate::sqlite_files::{ARCHIVE_APPLICATION_ID, is_interrupted_write, read_header, with_suffix};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// How long to wait for a writer's exclusive lock to end.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
/// The offset of the "read version" in SQLite's file header, and its value with a rollback journal.
const READ_VERSION_OFFSET: u64 = 19;
const READ_VERSION_ROLLBACK: u8 = 1;
const APPLICATION_ID_OFFSET: u64 = 68;

/// The size and modification time of a file.
type FileSizeAndMtime = (u64, SystemTime);

/// The files of a database that no program has open in WAL mode.
#[derive(PartialEq, Eq)]
struct ClosedDatabaseState {
    database: FileSizeAndMtime,
    /// The WAL, unless it is missing or empty.
    wal: Option<FileSizeAndMtime>,
}

pub(crate) struct ReadConnection {
    pub(crate) connection: Connection,
    /// Set if the connection takes no locks.
    idle_state: Option<ClosedDatabaseState>,
}

impl ReadConnection {
    /// Opens a file that this process is writing. Only SQLite may open that, because closing any descriptor would
    /// release the writer's locks.
    pub(crate) fn connect_own(path: &Path) -> rusqlite::Result<Self> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        Ok(ReadConnection { connection: Connection::open_with_flags(path, flags)?, idle_state: None })
    }

    /// Whether a writer has appeared, so that the last transaction must be repeated on a new connection.
    pub(crate) fn is_outdated(&self, path: &Path) -> io::Result<bool> {
        Ok(self.idle_state.is_some() && self.idle_state != idle_state(path)?)
    }

    pub(crate) fn connect<E: From<rusqlite::Error>>(
        path: &Path,
        io_error: fn(io::Error) -> E,
    ) -> Result<Self, E> {
        // This also reports why the file cannot be opened, which SQLite does not.
        let path = &fs::canonicalize(path).map_err(io_error)?;
        let has_rollback_journal =
            header_bytes(path, READ_VERSION_OFFSET).map_err(io_error)? == [READ_VERSION_ROLLBACK];
        if with_suffix(path, "-journal").exists() && is_archive(path).map_err(io_error)? {
            // A writer undoes the transaction of an interrupted backup. On a read-only disk, it does so in a copy.
            if roll_back(path).is_err_and(|error| is_interrupted_write(&error)) {
                let directory = tempfile::tempdir().map_err(io_error)?;
                let copy = directory.path().join("archive.db");
                for suffix in ["", "-journal"] {
                    let mut source = File::open(with_suffix(path, suffix)).map_err(io_error)?;
                    File::create(with_suffix(&copy, suffix))
                        .and_then(|mut it| io::copy(&mut source, &mut it))
                        .map_err(io_error)?;
                }
                roll_back(&copy)?;
                // The connection keeps the copy, although its name is removed.
                return Ok(Self::connect_own(&copy)?);
            }
        }
        let idle_state = idle_state(path).map_err(io_error)?.filter(|_| !has_rollback_journal);
        let has_wal_without_index = idle_state.as_ref().is_some_and(|state| state.wal.is_some());
        let parameter = match idle_state {
            Some(_) if has_wal_without_index => "vfs=unix-none",
            Some(_) => "immutable=1",
            None => "immutable=0",
        };
        let name = percent_encode(path.as_os_str().as_bytes(), NON_ALPHANUMERIC);
        let connection = Connection::open_with_flags(
            format!("file:{name}?{parameter}"),
            OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI | OpenFlags::SQLITE_OPEN_NO_MUTEX,
        )?;
        connection.busy_timeout(LOCK_TIMEOUT)?;
        if has_wal_without_index {
            // In this locking mode, SQLite builds the index in memory. It then regards itself as the WAL's only
            // user, and would try to checkpoint and delete it at the end.
            connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
            connection.execute_batch("PRAGMA locking_mode = EXCLUSIVE")?;
        }
        Ok(ReadConnection { connection, idle_state })
    }
}

fn roll_back(path: &Path) -> rusqlite::Result<()> {
    read_header(&Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?).map(drop)
}

/// Whether the file at `path` claims to be an archive, even if SQLite cannot open it.
pub(crate) fn is_archive(path: &Path) -> io::Result<bool> {
    Ok(header_bytes(path, APPLICATION_ID_OFFSET)? == ARCHIVE_APPLICATION_ID.to_be_bytes())
}

fn header_bytes<const N: usize>(path: &Path, offset: u64) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open(path)?.read_at(&mut bytes, offset)?;
    Ok(bytes)
}

fn idle_state(path: &Path) -> io::Result<Option<ClosedDatabaseState>> {
    let state = |metadata: Metadata| metadata.modified().map(|time| (metadata.len(), time));
    // The order matters: a writer changes the database before it removes its journal.
    let wal = match fs::metadata(with_suffix(path, "-wal")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        metadata => Some(state(metadata?)?),
    };
    if wal.is_some() && with_suffix(path, "-shm").exists() || with_suffix(path, "-journal").exists() {
        return Ok(None);
    }
    Ok(Some(ClosedDatabaseState {
        database: state(fs::metadata(path)?)?,
        wal: wal.filter(|(len, _)| *len > 0),
    }))
}
