//! The writing SQLite connection, and its transactions.

use super::error::DatabaseError;
use super::files::Files;
use super::schema::{self, Content};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, Transaction, TransactionBehavior};
use std::fs::File;
use std::path::Path;
use std::time::Duration;

/// How long a lock may last before the recorder reports it.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);

// FULL syncs the WAL at each commit, which the acknowledgements rely on.
const SETTINGS: &str = "
    PRAGMA synchronous = FULL;
    PRAGMA fullfsync = ON;
    PRAGMA temp_store = MEMORY;
    PRAGMA cache_size = -32768;
    PRAGMA wal_autocheckpoint = 4096;
    PRAGMA journal_size_limit = 67108864;
";

pub(super) struct Store {
    // The fields are dropped in this order.
    pub(super) connection: Connection,
    pub(super) files: Files,
    _lock: File,
}

impl Store {
    pub(super) fn open(path: &Path) -> Result<Self, DatabaseError> {
        let files = Files::open(path)?;
        let connection = Connection::open(&files.path)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        // Refuse a foreign file before creating a lock file beside it.
        schema::check(&connection)?;
        let lock = files.lock()?;
        // Keep the WAL and its index at the end: a reader without write access could not create them.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        connection.execute_batch(SETTINGS)?;
        // A copy by `VACUUM INTO` is not in WAL mode.
        connection.pragma_update(None, "journal_mode", "WAL")?;
        if schema::check(&connection)? == Content::Empty {
            schema::create(&connection)?;
        }
        files.reserve_wal()?;
        Ok(Store { connection, files, _lock: lock })
    }

    /// Runs `change` in a transaction, which is durable if this succeeds.
    pub(super) fn write<T>(
        &self,
        change: impl FnOnce(&Connection) -> Result<T, DatabaseError>,
    ) -> Result<T, DatabaseError> {
        self.files.check_in_place()?;
        let transaction = Transaction::new_unchecked(&self.connection, TransactionBehavior::Immediate)?;
        let result = change(&transaction)?;
        self.files.allocate((self.number("PRAGMA page_count")? * self.number("PRAGMA page_size")?) as u64)?;
        transaction.commit()?;
        Ok(result)
    }

    /// Runs a query for one integer. NULL counts as 0.
    pub(super) fn number(&self, query: &str) -> rusqlite::Result<i64> {
        let number: Option<i64> = self.connection.prepare_cached(query)?.query_row([], |row| row.get(0))?;
        Ok(number.unwrap_or(0))
    }

    /// Makes the WAL reusable after a failed write, and returns its excess space to the file system.
    pub(super) fn reclaim_wal(&self) -> Result<(), DatabaseError> {
        self.files.reset_allocation()?;
        if self.files.wal_exceeds_reserve()? {
            return self.empty_wal();
        }
        self.number("PRAGMA wal_checkpoint(RESTART)")?;
        self.files.reserve_wal()
    }

    /// Moves the WAL's content to the main file, as far as readers allow.
    pub(super) fn empty_wal(&self) -> Result<(), DatabaseError> {
        self.number("PRAGMA wal_checkpoint(TRUNCATE)")?;
        self.files.reserve_wal()
    }
}
