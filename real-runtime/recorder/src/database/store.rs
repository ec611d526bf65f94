//! The writing SQLite connection, its transactions and its checkpoints.
//!
//! The database stays in WAL mode, because with a rollback journal each reader would stop the recording.

use super::checkpoint::Checkpointer;
use super::conflicts;
use super::error::DatabaseError;
use super::files::{self, DatabaseFiles, SidecarFiles};
use super::lock::{CommitWatermark, DatabaseLock};
use super::recovery;
use super::schema::{self, SchemaState};
use super::stamp::{self, CommitId, CommitStamp};
use super::{state, wal};
use crate::record::GapRow;
use crate::status;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, Transaction, TransactionBehavior};
use serde_json::json;
use std::cell::Cell;
use std::path::Path;
use std::time::SystemTime;

// FULL syncs the WAL at each commit, which the acknowledgements rely on. `secure_delete` leaves no old stamp
// in a page. A user's constraints must not stop the recording, and most programs ignore foreign keys too.
const SETTINGS: &str = "
    PRAGMA synchronous = FULL;
    PRAGMA fullfsync = ON;
    PRAGMA temp_store = MEMORY;
    PRAGMA cache_size = -32768;
    PRAGMA journal_size_limit = 67108864;
    PRAGMA secure_delete = FAST;
    PRAGMA foreign_keys = OFF;
    PRAGMA ignore_check_constraints = ON;
";

pub(super) struct DatabaseStore {
    // The fields are dropped in this order.
    pub(super) connection: Connection,
    pub(super) files: DatabaseFiles,
    lock: DatabaseLock,
    companions: SidecarFiles,
    checkpointer: Checkpointer,
    pub(super) name: String,
    /// Whether the last run used another path.
    pub(super) has_moved: bool,
    /// The history of this run's commits.
    history: u64,
    /// The position of the last commit, which is an earlier run's until `has_committed`.
    position: Cell<CommitId>,
    has_committed: Cell<bool>,
    /// The gap that the first commit records.
    gap: Option<GapRow>,
    /// The position of the main file after the last checkpoint.
    checkpointed: Cell<Option<CommitId>>,
    /// The time of the last reading then.
    checkpointed_ms: Cell<Option<i64>>,
    /// SQLite's `data_version` at the last commit. It changes when another program commits.
    data_version: Cell<i64>,
    /// The size and modification time at which the main file was last verified.
    verified: Cell<Option<(u64, SystemTime)>>,
    wal_bytes: Cell<u64>,
}

impl DatabaseStore {
    pub(super) fn open(path: &Path) -> Result<Self, DatabaseError> {
        wal::check_not_orphaned(path)?;
        let files = DatabaseFiles::open(path)?;
        // Refuse a foreign file before creating a lock file beside it.
        stamp::position_in_file(&files.path)?;
        let lock = DatabaseLock::acquire(&files.path)?;
        wal::check_owner(&files.path, &files.main)?;
        files::give_to_owner(&files.path, &files::SUFFIXES)?;
        let had_frames = wal::has_frames(&files.path)?;
        let checkpointed = stamp::position_in_file(&files.path)?;
        if !had_frames {
            files.remove_unused_index()?;
        }

        let mut connection = Connection::open(&files.path)?;
        // Keep the WAL and its index at the end: a reader without write access could not create them.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        let checkpointer = Checkpointer::install(&mut connection)?;
        recovery::check_log_fits(&connection, &files)?;
        let content = schema::check(&connection)?;
        connection.execute_batch(SETTINGS)?;
        // A copy by `VACUUM INTO` is not in WAL mode.
        connection.pragma_update(None, "journal_mode", "WAL")?;
        match content {
            SchemaState::Empty => schema::create(&connection)?,
            SchemaState::Current => schema::complete(&connection)?,
        }
        let name: Option<String> = state::get(&connection, state::NAME)?;
        let found = recovery::examine(&connection, &files, &lock, name.as_deref(), had_frames)?;
        let companions = SidecarFiles::open(&files.path)?;
        companions.reserve_wal()?;

        let random = || connection.query_row("SELECT random()", [], |row| row.get(0).map(i64::cast_unsigned));
        let is_new_history = found.is_restored || found.position == CommitId::default();
        let store = DatabaseStore {
            // Every broker accepts a client identifier of up to 23 bytes.
            name: name.clone().unwrap_or(format!("recorder-{:012x}", random()? >> 16)),
            history: if is_new_history { random()? } else { found.position.history },
            has_moved: found.has_moved,
            position: found.position.into(),
            has_committed: false.into(),
            gap: found.gap,
            checkpointed: checkpointed.into(),
            checkpointed_ms: state::complete_until_ms(&connection)?.into(),
            data_version: 0.into(),
            verified: None.into(),
            wal_bytes: 0.into(),
            companions,
            connection,
            files,
            lock,
            checkpointer,
        };
        if name.is_none() {
            // The setup names the broker's user after the database.
            store.checkpoint()?;
        }
        Ok(store)
    }

    /// Runs `change` in a transaction, which is durable if this succeeds.
    ///
    /// Even an empty transaction writes a stamp and syncs the log. That also covers the commit of an earlier
    /// run that was killed before its sync, whose readings are about to be acknowledged as redeliveries.
    pub(super) fn write<T>(
        &self,
        change: impl FnOnce(&Connection) -> Result<T, DatabaseError>,
    ) -> Result<T, DatabaseError> {
        self.transact(false, change)
    }

    /// Like [`Self::write`], but drops the user's objects that reject the change. `change` can be repeated.
    pub(super) fn write_despite_conflicts<T>(
        &self,
        mut change: impl FnMut(&Connection) -> Result<T, DatabaseError>,
    ) -> Result<T, DatabaseError> {
        let cause = match self.write(&mut change) {
            Err(DatabaseError::Rejected(cause)) => cause,
            result => return result,
        };
        let Some(culprits) = conflicts::find(&self.connection, &mut change)? else {
            return Err(DatabaseError::Rejected(cause));
        };
        let result = self.write(|it| conflicts::repair(it, &culprits).and_then(|()| change(it)))?;
        for conflicts::SchemaObject { removal, definition } in culprits {
            let definition = Vec::from_iter(definition.split_whitespace()).join(" ");
            status::warn(&format!(
                "a reading was rejected ({cause}), so the recorder has run {removal}; the definition was: \
                 {definition}"
            ));
        }
        Ok(result)
    }

    fn transact<T>(
        &self,
        is_final: bool,
        change: impl FnOnce(&Connection) -> Result<T, DatabaseError>,
    ) -> Result<T, DatabaseError> {
        self.check_files()?;
        let transaction = Transaction::new_unchecked(&self.connection, TransactionBehavior::Immediate)?;
        let (previous_position, data_version) = (self.position.get(), self.number("PRAGMA data_version")?);
        // sqlite3's `.restore` replaces the content in an ordinary transaction.
        if data_version != self.data_version.get() {
            if CommitStamp::read(&transaction)?.map(|it| it.position).unwrap_or_default() != previous_position
            {
                return Err(replaced());
            }
            schema::complete(&transaction)?;
        }
        let gap = self.gap.filter(|_| !self.has_committed.get());
        if !self.has_committed.get() {
            state::set(&transaction, state::NAME, &json!(self.name))?;
        }
        gap.map(|gap| state::insert_gap(&transaction, gap)).transpose()?;
        let result = change(&transaction)?;
        let position = CommitId { history: self.history, commit: previous_position.commit + 1 };
        let (file, path) = (self.files.identity, self.files.path.to_string_lossy().into_owned());
        CommitStamp { previous_position, position, file, is_final, path }.write(&transaction)?;
        self.files.allocate((self.number("PRAGMA page_count")? * self.number("PRAGMA page_size")?) as u64)?;
        transaction.commit()?;

        let is_first_in_log = !self.has_committed.replace(true) || self.is_checkpointed();
        self.position.set(position);
        self.data_version.set(data_version);
        self.wal_bytes.set(self.companions.wal_bytes()?);
        // One synced watermark suffices to notice after a power loss that the log is gone.
        self.save_watermark(is_first_in_log)?;
        if gap.is_some() {
            status::warn(
                "the database is a copy, or was separated from its -wal file, so readings can be missing; see \
                 the table `gaps`, and delete its last row if you know that none is",
            );
        }
        Ok(result)
    }

    fn save_watermark(&self, must_sync: bool) -> Result<(), DatabaseError> {
        let watermark = CommitWatermark {
            name: recovery::hash(&self.name),
            position: self.position.get(),
            in_log_since_ms: self.checkpointed_ms.get().filter(|_| !self.is_checkpointed()),
            lock_file: self.lock.identity,
            is_reserved: self.lock.reserve(),
        };
        self.lock.save(&watermark, must_sync)
    }

    /// Fails if a file was removed or overwritten. SQLite would keep writing, and lose the readings.
    fn check_files(&self) -> Result<(), DatabaseError> {
        if !self.files.is_in_place() {
            // The open descriptors still reach a renamed file.
            let is_complete = !self.files.is_deleted()? && self.copy_log()?;
            return Err(DatabaseError::Fatal(match is_complete {
                true => {
                    "the file was moved; it has all readings, so start again with its new name".to_owned()
                }
                false => {
                    "the file was moved, replaced or deleted; keep its -wal file with it, and start again"
                        .to_owned()
                }
            }));
        }
        let metadata = self.files.main.metadata()?;
        let state = Some((metadata.len(), metadata.modified()?));
        if state != self.verified.get() && !wal::is_in_wal_mode(&self.files.main)? {
            return Err(replaced());
        }
        let has_shrunk = self.companions.wal_bytes()? < self.wal_bytes.get();
        if (state != self.verified.get() || has_shrunk)
            && let Some(in_file) = stamp::position_in_file(&self.files.path)?
        {
            // Another program's checkpoint can have advanced the file.
            let is_own = self.checkpointed.get().is_none_or(|known| {
                in_file.includes(known) || known.history != self.history && in_file.history == self.history
            });
            if !is_own {
                return Err(replaced());
            }
            if has_shrunk && in_file != self.position.get() {
                return Err(DatabaseError::Fatal("its -wal file was truncated; start again".to_owned()));
            }
            self.verified.set(state);
        }
        if let Some(suffix) = self.companions.first_missing(&self.files.path) {
            self.copy_log()?;
            return Err(DatabaseError::Fatal(format!("its {suffix} file was moved or deleted; start again")));
        }
        Ok(())
    }

    /// Runs a query for one integer. NULL counts as 0.
    pub(super) fn number(&self, query: &str) -> rusqlite::Result<i64> {
        state::number(&self.connection, query)
    }

    fn is_checkpointed(&self) -> bool {
        self.checkpointed.get() == Some(self.position.get())
    }

    /// Moves the log's content to the main file. Returns false if another program has prevented that.
    pub(super) fn checkpoint(&self) -> Result<bool, DatabaseError> {
        self.check_files()?;
        // A stamp follows the changes of other programs, so that one position never names two contents.
        if !self.has_committed.get() || self.number("PRAGMA data_version")? != self.data_version.get() {
            self.write(|_| Ok(()))?;
        }
        Ok(self.is_checkpointed() && self.companions.wal_bytes()? == 0 || self.copy_log()?)
    }

    /// Like [`Self::checkpoint`], for the end of a run.
    pub(super) fn finish(&self) -> Result<bool, DatabaseError> {
        match self.transact(true, |_| Ok(())) {
            Err(error) if !error.is_transient() => Err(error),
            // Without its final stamp, the run counts as crashed, which loses nothing.
            _ => self.copy_log(),
        }
    }

    /// Makes the WAL reusable after a failed write, and returns its excess space to the file system.
    pub(super) fn reclaim_wal(&self) -> Result<(), DatabaseError> {
        self.check_files()?;
        self.files.reset_allocation()?;
        self.copy_log().map(drop)
    }

    fn copy_log(&self) -> Result<bool, DatabaseError> {
        if !self.checkpointer.run(&self.connection, "FULL")? {
            return Ok(false);
        }
        self.checkpointed.set(Some(self.position.get()));
        self.checkpointed_ms.set(state::complete_until_ms(&self.connection)?);
        // An empty log cannot be applied to the wrong file. But on a full disk, another program could take the
        // space that a truncation frees.
        let keeps_space = self.files.is_reserve_scarce(self.companions.wal_bytes()?)?;
        self.checkpointer.run(&self.connection, if keeps_space { "RESTART" } else { "TRUNCATE" })?;
        self.wal_bytes.set(self.companions.wal_bytes()?);
        self.companions.reserve_wal()?;
        // Until the first commit, the old watermark is the only evidence of a gap.
        if self.has_committed.get() {
            self.save_watermark(false)?;
        }
        Ok(true)
    }
}

fn replaced() -> DatabaseError {
    DatabaseError::Fatal("the file was overwritten while recording; start again".to_owned())
}
