//! Read-only access to a database, whether or not a recorder is using it.
//!
//! SQLite's readers create the `-wal` and `-shm` files if they are missing. That fails in a read-only
//! directory, and elsewhere it leaves files of the wrong user, which the recorder cannot write. A database
//! without a WAL is therefore opened as immutable, which needs neither file. Such a connection takes no
//! locks, so each transaction is validated afterwards, and repeated if a writer has appeared.

use super::error::ExportError;
use crate::database::schema::{self, Content};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::{Connection, OpenFlags};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// How long to wait for an exclusive lock to end. The recorder takes one only as it starts or stops.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// The size and modification time of a database that no program has open.
type IdleState = (u64, SystemTime);

pub(super) struct Reader {
    path: PathBuf,
    connection: Connection,
    /// Set if the connection treats the file as immutable.
    idle_state: Option<IdleState>,
}

impl Reader {
    /// Opens the database, and checks its schema.
    pub(super) fn open(path: &Path) -> Result<Self, ExportError> {
        let path = fs::canonicalize(path).map_err(ExportError::Open)?;
        if !path.is_file() {
            return Err(ExportError::Open(io::Error::other("it is not a regular file")));
        }
        // SQLite does not report why it cannot open a file.
        File::open(&path).map_err(ExportError::Open)?;
        let mut reader = Reader::connect(path)?;
        match reader.read(|connection| Ok(schema::check(connection)))?.map_err(ExportError::Database)? {
            Content::Empty => Err(ExportError::Empty),
            Content::Current => Ok(reader),
        }
    }

    fn connect(path: PathBuf) -> Result<Self, ExportError> {
        let idle_state = idle_state(&path).map_err(ExportError::Open)?;
        let name = percent_encode(path.as_os_str().as_bytes(), NON_ALPHANUMERIC);
        let connection = Connection::open_with_flags(
            format!("file:{name}?immutable={}", u8::from(idle_state.is_some())),
            OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI | OpenFlags::SQLITE_OPEN_NO_MUTEX,
        )?;
        connection.busy_timeout(LOCK_TIMEOUT)?;
        Ok(Reader { path, connection, idle_state })
    }

    /// Runs `query` in one transaction. It may be called again, and only its last result counts.
    pub(super) fn read<T>(
        &mut self,
        query: impl Fn(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, ExportError> {
        loop {
            let result = self.connection.unchecked_transaction().and_then(|transaction| query(&transaction));
            if self.idle_state.is_none()
                || self.idle_state == idle_state(&self.path).map_err(ExportError::Open)?
            {
                return Ok(result?);
            }
            *self = Reader::connect(self.path.clone())?;
        }
    }
}

fn idle_state(path: &Path) -> io::Result<Option<IdleState>> {
    // The order matters: a writer changes the database before it removes its journal.
    if with_suffix(path, "-wal").exists() || with_suffix(path, "-journal").exists() {
        return Ok(None);
    }
    let metadata = fs::metadata(path)?;
    Ok(Some((metadata.len(), metadata.modified()?)))
}

/// The path of one of SQLite's files beside `database`.
pub(super) fn with_suffix(database: &Path, suffix: &str) -> PathBuf {
    let mut path = database.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}
