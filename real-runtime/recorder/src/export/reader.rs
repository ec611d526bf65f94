//! Read-only access to a database, whether or not a recorder is using it.
//!
//! In WAL mode, SQLite's readers create the `-wal` and `-shm` files if they are missing. That fails in a
//! read-only directory, and elsewhere it leaves files of the wrong user, which the recorder cannot write. A
//! database that lacks one of them has no writer, and is opened in a mode that creates neither. Such a
//! connection takes no locks, so each transaction is validated afterwards, and repeated if a writer has appeared.
//!
//! With a rollback journal, readers need no further files. They block the writer during each transaction.

use super::error::ExportError;
use crate::database::check_has_log;
use crate::database::schema::{self, SchemaError, SchemaState};
use crate::sqlite_files::with_suffix;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};
use std::cell::RefCell;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// How long to wait for a writer's exclusive lock to end.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
/// The offset of the "read version" in SQLite's file header, and its value with a rollback journal.
const READ_VERSION_OFFSET: u64 = 19;
const READ_VERSION_ROLLBACK: u8 = 1;

/// The size and modification time of a file.
type FileSizeAndMtime = (u64, SystemTime);

/// The files of a database that no program has open in WAL mode.
#[derive(PartialEq, Eq)]
struct ClosedDatabaseState {
    database: FileSizeAndMtime,
    /// The WAL, unless it is missing or empty.
    wal: Option<FileSizeAndMtime>,
}

pub(super) struct DbReader {
    path: PathBuf,
    inode: u64,
    access: RefCell<ReadConnection>,
    pub(super) is_archive: bool,
}

struct ReadConnection {
    connection: Connection,
    /// Set if the connection takes no locks.
    idle_state: Option<ClosedDatabaseState>,
}

impl DbReader {
    /// Opens the database, and checks its schema.
    pub(super) fn open(path: &Path) -> Result<Self, ExportError> {
        let path = fs::canonicalize(path).map_err(ExportError::Open)?;
        let metadata = fs::metadata(&path).map_err(ExportError::Open)?;
        if !metadata.is_file() {
            return Err(ExportError::Open(io::Error::other("it is not a regular file")));
        }
        DbReader {
            access: ReadConnection::connect(&path)?.into(),
            inode: metadata.ino(),
            path,
            is_archive: false,
        }
        .identify()
    }

    /// Opens a file that this process is writing. Only SQLite may open that, because closing any descriptor would
    /// release the writer's locks.
    pub(super) fn open_own(path: &Path) -> Result<Self, ExportError> {
        let inode = fs::metadata(path).map_err(ExportError::Open)?.ino();
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let access =
            ReadConnection { connection: Connection::open_with_flags(path, flags)?, idle_state: None };
        DbReader { access: access.into(), inode, path: path.to_owned(), is_archive: false }.identify()
    }

    fn identify(self) -> Result<Self, ExportError> {
        match self.read(|connection| Ok(schema::check(connection)))? {
            Ok(SchemaState::Empty) => Err(ExportError::Empty),
            Ok(SchemaState::Current) => Ok(self),
            Err(SchemaError::Archive) => Ok(DbReader { is_archive: true, ..self }),
            Err(error) => Err(ExportError::Database(error)),
        }
    }

    /// The warning for a database whose log is still at its previous path.
    pub(super) fn missing_log(&self) -> Result<Option<String>, ExportError> {
        if self.is_archive {
            return Ok(None);
        }
        let checked = self.read(|connection| Ok(check_has_log(connection, &self.path)))?;
        Ok(checked.err().map(|error| format!("the latest messages may be missing: {error}")))
    }

    /// Runs `query` in one transaction. It may be called again, and only its last result counts.
    pub(super) fn read<T>(
        &self,
        query: impl Fn(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, ExportError> {
        let mut access = self.access.borrow_mut();
        loop {
            let result =
                access.connection.unchecked_transaction().and_then(|transaction| query(&transaction));
            // SQLite finds a journal or a WAL by its name, which may now belong to another database.
            if !fs::metadata(&self.path).is_ok_and(|metadata| metadata.ino() == self.inode) {
                return Err(ExportError::Moved);
            }
            if access.idle_state.is_none()
                || access.idle_state == idle_state(&self.path).map_err(ExportError::Open)?
            {
                return Ok(result?);
            }
            *access = ReadConnection::connect(&self.path)?;
        }
    }
}

impl ReadConnection {
    fn connect(path: &Path) -> Result<Self, ExportError> {
        // This also reports why the file cannot be opened, which SQLite does not.
        let has_rollback_journal = has_rollback_journal(path).map_err(ExportError::Open)?;
        let idle_state = idle_state(path).map_err(ExportError::Open)?.filter(|_| !has_rollback_journal);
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

fn has_rollback_journal(path: &Path) -> io::Result<bool> {
    let mut version = [0];
    File::open(path)?.read_at(&mut version, READ_VERSION_OFFSET)?;
    Ok(version == [READ_VERSION_ROLLBACK])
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
