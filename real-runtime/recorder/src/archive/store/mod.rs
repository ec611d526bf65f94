//! The writing connection: its transactions, its topics and its staged rows.

mod compaction;
mod erasure;
mod insertion;
mod purge;
mod sealing;

use super::error::FileError;
use super::extent::Extent;
use super::readings::Reading;
use super::schema::{self, PAGE_BYTES};
use super::tables::{
    Tables, Topic, Totals, check_schema, hour_checksum, hours_checksum, state_checksum, topics_checksum,
};
use crate::record::is_text;
use crate::sqlite_files::with_suffix;
use broker_core::internal::archive::{CopyState, DiskSample, HourDigests, Row, SealedUsage, StoreUsage};
use bytestring::ByteString;
use compaction::CompactionStep;
pub(super) use insertion::Insertion;
use rusqlite::{Connection, MAIN_DB, OptionalExtension as _, params};
use std::collections::HashMap;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

const SETTINGS: &str = "
    PRAGMA fullfsync = ON;
    PRAGMA temp_store = MEMORY;
    PRAGMA cache_size = -8192;
    PRAGMA journal_size_limit = 8388608;
    PRAGMA secure_delete = ON;
";
/// The cache of topics is cleared at this size.
const CACHED_TOPICS_MAX: usize = 20_000;
/// The staged rows are merged at this size.
const STAGED_BYTES_MAX: usize = 4 << 20;
/// The work of one transaction, where the store has a choice. SQLite logs every page that a transaction changes or
/// moves, and that log must fit on a disk that the archive has filled.
const STEP_BYTES: usize = 512 << 10;
const CACHED_STATEMENTS: usize = 48;

/// How a [`Store`] shares and syncs its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// A node's copy: each commit is synced, and views can read meanwhile.
    Live,
    /// The same without syncs, for a simulation.
    Simulated,
    /// A backup: each commit is synced, and the result is a single file.
    Backup,
    /// A download, which is discarded after a failure.
    Temporary,
}

/// The figures of the table `staging`.
#[derive(Default)]
struct StagedRows {
    count: u64,
    bytes: usize,
    first_ms: Option<i64>,
}

impl StagedRows {
    fn add(&mut self, row: &Row) {
        self.count += 1;
        self.bytes += row.bytes();
        self.first_ms = Some(self.first_ms.unwrap_or(i64::MAX).min(row.arrived_ms));
    }
}

/// The writer of an archive's file. After any error other than [`FileError::OverBudget`], its memory may be
/// ahead of the file, so it must be dropped.
pub struct Store {
    pub(super) connection: Connection,
    pub(super) path: PathBuf,
    /// The inodes of the file and of its log.
    pub(super) inodes: [Option<u64>; 2],
    /// A cache of the table `topics`.
    topic_ids: HashMap<ByteString, i64>,
    state: CopyState,
    /// `None` in a file of schema 1.
    pub(super) totals: Option<Totals>,
    /// The checksum of the row in the table `state`.
    saved_checksum: i64,
    hours: Arc<HourDigests>,
    /// The changes of `hours` in the current transaction.
    changed_hours: HourDigests,
    /// The work of the current transaction, in the unit of [`STEP_BYTES`].
    step_bytes: usize,
    staged: StagedRows,
    bytes: u64,
    /// See [`SealedUsage::unsealed_peak_bytes`].
    unsealed_peak_bytes: u64,
    compaction: CompactionStep,
    /// Whether the pages of the file, and those in its log, may have remains of deleted readings.
    has_deleted_bytes: bool,
    has_deleted_bytes_in_log: bool,
    /// Whether the file is a new download.
    has_time_column: bool,
}

impl Store {
    /// Opens or creates the file, which only its owner may read.
    ///
    /// # Errors
    /// If it is damaged, newer, or not writable.
    pub fn open(path: &Path, durability: SyncMode) -> Result<Self, FileError> {
        match fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error.into()),
            _ => {}
        }
        let connection = Connection::open(path)?;
        let (journal, synchronous, locking) = match durability {
            SyncMode::Live => ("WAL", "FULL", "NORMAL"),
            SyncMode::Simulated => ("WAL", "OFF", "NORMAL"),
            SyncMode::Backup => ("DELETE", "FULL", "EXCLUSIVE"),
            SyncMode::Temporary => ("OFF", "OFF", "EXCLUSIVE"),
        };
        connection.set_prepared_statement_cache_capacity(CACHED_STATEMENTS);
        let is_writable = !connection.is_readonly(MAIN_DB)?;
        let has_tables = check_schema(&connection)?;
        if is_writable && connection.is_readonly(MAIN_DB)? {
            return Err(FileError::damaged("its header forbids writing"));
        }
        connection.execute_batch(&format!("PRAGMA synchronous = {synchronous}; {SETTINGS}"))?;
        if !has_tables {
            schema::create(&connection)?;
        }
        connection
            .execute_batch(&format!("PRAGMA locking_mode = {locking}; PRAGMA journal_mode = {journal}"))?;
        let (tables, mut staged) = (Tables::of(&connection)?, Vec::new());
        let ((state, totals), hours) = (tables.state_and_totals()?, tables.all_hours()?);
        tables.staged(&mut staged)?;
        let mut store = Store {
            has_time_column: false,
            path: path.to_owned(),
            inodes: inodes(path),
            topic_ids: HashMap::new(),
            // The previous process may have ended between a deletion and its erasure.
            has_deleted_bytes: !state.deleted.is_empty(),
            has_deleted_bytes_in_log: false,
            state,
            totals,
            saved_checksum: 0,
            hours: Arc::new(hours),
            changed_hours: HourDigests::new(),
            step_bytes: 0,
            staged: StagedRows::default(),
            bytes: 0,
            unsealed_peak_bytes: 0,
            compaction: CompactionStep::default(),
            connection,
        };
        staged.iter().for_each(|row| store.staged.add(row));
        store.saved_checksum = store.state_row().2;
        store.measure()?;
        Ok(store)
    }

    /// Changes to schema 2 if that `is_allowed`. The existing rows stay unsealed until the next compaction.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn upgrade_if(&mut self, is_allowed: bool) -> Result<(), FileError> {
        if !is_allowed || self.totals.is_some() {
            return Ok(());
        }
        self.write(|store| {
            let (topics, hours) = (store.tables().topics()?, hours_checksum(&store.hours));
            store.connection.execute_batch(schema::BLOCK_TABLES)?;
            store.totals = Some(Totals { topics: topics_checksum(&topics), hours, ..Totals::default() });
            let save = |(id, name): &(i64, String)| {
                store.tables().save_extent(Topic { id: *id, name }, Extent::OF_SCHEMA_1)
            };
            Ok(topics.iter().try_for_each(save)?)
        })
    }

    /// Gives a new download a column with the measured times.
    pub(crate) fn add_time_column(&mut self) -> Result<(), FileError> {
        self.has_time_column = true;
        Ok(self.connection.execute_batch(schema::TIME_COLUMN)?)
    }

    /// Whether the file has schema 2.
    pub fn has_blocks(&self) -> bool {
        self.totals.is_some()
    }

    fn tables(&self) -> Tables<'_> {
        Tables { connection: &self.connection, has_blocks: self.totals.is_some() }
    }

    /// The state in the file.
    pub fn state(&self) -> &CopyState {
        &self.state
    }

    /// The digests of the merged rows.
    pub fn hours(&self) -> &HourDigests {
        &self.hours
    }

    /// The size of the used pages.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of rows, including staged ones.
    pub fn readings(&self) -> u64 {
        self.usage(DiskSample::default()).readings(0..i64::MAX)
    }

    pub(super) fn usage(&self, disk: DiskSample) -> StoreUsage {
        StoreUsage {
            hours: self.hours.clone(),
            staged_rows: self.staged.count,
            first_staged_ms: self.staged.first_ms,
            bytes: self.bytes,
            sealed: self.totals.map(|totals| SealedUsage {
                rows: totals.sealed_rows,
                bytes: totals.sealed_bytes,
                unsealed_peak_bytes: self.unsealed_peak_bytes,
            }),
            disk,
        }
    }

    /// Fails if the file or its log was deleted or replaced. SQLite would keep writing, and lose the rows.
    pub(super) fn check_in_place(&self) -> Result<(), FileError> {
        if inodes(&self.path) == self.inodes {
            return Ok(());
        }
        // The open descriptors still reach a deleted log.
        self.connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)")?;
        Err(FileError::Moved)
    }

    /// Applies `change` to the state, and stores the result.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn update_state(&mut self, change: impl FnOnce(&mut CopyState)) -> Result<(), FileError> {
        let mut state = self.state.clone();
        change(&mut state);
        self.write(|store| Ok(store.set_state(state)?))
    }

    /// Stages `rows` and replaces the state, in one transaction.
    pub(super) fn append(&mut self, rows: &[Row], state: CopyState) -> Result<(), FileError> {
        self.write(|store| {
            for row in rows {
                let topic = Topic { id: store.topic_id(&row.topic)?, name: &row.topic };
                store.insert_into("staging", topic, Reading::of(row))?;
                store.staged.add(row);
            }
            Ok(store.set_state(state)?)
        })?;
        if self.staged.bytes >= STAGED_BYTES_MAX { self.merge() } else { Ok(()) }
    }

    /// Adds the rows that the file lacks, and returns their number. If it `skips_recorded`, the rows of a recorder are
    /// compared with the recorded ones by their content.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn insert(&mut self, rows: &[Row], skips_recorded: bool) -> Result<u64, FileError> {
        self.merge()?;
        let insertion = if skips_recorded { Insertion::SkipRecorded } else { Insertion::Plain };
        self.write(|store| store.add_rows(rows, insertion))
    }

    /// Adds the rows that the file lacks, unless it has reached `bytes_max`.
    ///
    /// # Errors
    /// [`FileError::OverBudget`] in that case, or if the file cannot be written.
    pub fn insert_within(&mut self, rows: &[Row], bytes_max: u64) -> Result<(), FileError> {
        if self.bytes >= bytes_max && !rows.is_empty() {
            return Err(FileError::OverBudget);
        }
        self.insert(rows, false).map(drop)
    }

    /// Moves the staged rows to their topics, where queries find them.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn merge(&mut self) -> Result<(), FileError> {
        if self.staged.count == 0 {
            return Ok(());
        }
        self.write(|store| {
            let mut rows = Vec::new();
            store.tables().staged(&mut rows)?;
            store.add_rows(&rows, Insertion::Plain)?;
            store.staged = StagedRows::default();
            Ok(store.connection.execute_batch("DELETE FROM staging")?)
        })
    }

    /// Runs `change` in a transaction, which also stores the digests and the state.
    pub(super) fn write<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, FileError>,
    ) -> Result<T, FileError> {
        self.begin()?;
        let result = change(self)?;
        self.commit()?;
        Ok(result)
    }

    /// Continues in a new transaction, if the current one has done the work of a step.
    fn commit_full_step(&mut self) -> rusqlite::Result<()> {
        if self.step_bytes < STEP_BYTES { Ok(()) } else { self.commit().and_then(|()| self.begin()) }
    }

    fn begin(&mut self) -> rusqlite::Result<()> {
        self.step_bytes = 0;
        self.connection.execute_batch("BEGIN IMMEDIATE")
    }

    fn commit(&mut self) -> rusqlite::Result<()> {
        self.save_hours()?;
        let (json, totals, checksum) = self.state_row();
        if std::mem::replace(&mut self.saved_checksum, checksum) != checksum {
            let replace = |values| {
                self.connection.prepare_cached(&format!("INSERT OR REPLACE INTO state VALUES {values}"))
            };
            match self.totals {
                Some(_) => replace("(1, ?, ?, ?)")?.execute((json, totals, checksum))?,
                None => replace("(1, ?)")?.execute([json])?,
            };
        }
        self.connection.execute_batch("COMMIT")?;
        self.measure()
    }

    /// The columns `json`, `totals` and `checksum` of the table `state`.
    fn state_row(&self) -> (String, String, i64) {
        let totals = self.totals.map(|totals| Totals { staged_rows: self.staged.count, ..totals });
        let [json, totals] = [serde_json::to_string(&self.state), serde_json::to_string(&totals)]
            .map(|json| json.expect("the state is representable as JSON"));
        let checksum = state_checksum(&json, &totals, &self.state.gaps);
        (json, totals, checksum)
    }

    fn set_state(&mut self, state: CopyState) -> rusqlite::Result<()> {
        if state.gaps != self.state.gaps {
            self.connection.execute_batch("DELETE FROM periods")?;
            let mut insert =
                self.connection.prepare_cached("INSERT INTO periods VALUES (NULL, ?, ?, ?, ?)")?;
            for gap in &state.gaps {
                let reason = serde_json::json!(gap.reason);
                insert.execute((gap.from_ms, gap.to_ms, reason.as_str(), gap.is_final))?;
            }
        }
        self.state = state;
        Ok(())
    }

    fn save_hours(&mut self) -> rusqlite::Result<()> {
        for (hour, change) in std::mem::take(&mut self.changed_hours) {
            let hours = Arc::make_mut(&mut self.hours);
            let digest = hours.entry(hour).or_default();
            let old_checksum = hour_checksum(hour, *digest);
            digest.add(change);
            self.totals
                .iter_mut()
                .for_each(|totals| totals.hours += hour_checksum(hour, *digest) - old_checksum);
            if digest.0 == 0 {
                hours.remove(&hour);
                self.connection.prepare_cached("DELETE FROM hours WHERE hour = ?")?.execute([hour])?;
            } else {
                let mut replace =
                    self.connection.prepare_cached("INSERT OR REPLACE INTO hours VALUES (?, ?, ?)")?;
                replace.execute([hour, digest.0, digest.1])?;
            }
        }
        Ok(())
    }

    fn measure(&mut self) -> rusqlite::Result<()> {
        let number =
            |pragma| self.connection.prepare_cached(pragma)?.query_row([], |row| row.get::<_, i64>(0));
        let pages = number("PRAGMA page_count")? - number("PRAGMA freelist_count")?;
        self.bytes = pages.max(0) as u64 * PAGE_BYTES as u64;
        let unsealed_bytes = self.totals.map_or(0, |totals| self.bytes.saturating_sub(totals.sealed_bytes));
        self.unsealed_peak_bytes = self.unsealed_peak_bytes.max(unsealed_bytes);
        Ok(())
    }

    /// Finds or adds the topic `name`.
    fn topic_id(&mut self, name: &str) -> Result<i64, FileError> {
        if let Some(id) = self.topic_ids.get(name) {
            return Ok(*id);
        }
        let sql =
            "SELECT id, (SELECT name FROM topics NOT INDEXED WHERE id = listed.id) FROM topics AS listed
                   WHERE name = ?";
        let found: Option<(i64, String)> =
            self.connection.prepare_cached(sql)?.query_row([name], |row| row.try_into()).optional()?;
        let id = match found {
            Some((id, own_name)) if own_name == name => id,
            Some(_) => return Err(FileError::damaged("its topics do not match their index")),
            None => {
                let id =
                    self.connection.prepare_cached("INSERT INTO topics (name) VALUES (?)")?.insert([name])?;
                self.tables().save_extent(Topic { id, name }, Extent::empty())?;
                self.totals.iter_mut().for_each(|totals| totals.topics += Topic { id, name }.checksum(&[]));
                id
            }
        };
        if self.topic_ids.len() >= CACHED_TOPICS_MAX {
            self.topic_ids.clear();
        }
        // The name is copied, because a slice would keep its whole buffer alive.
        self.topic_ids.insert(name.into(), id);
        Ok(id)
    }

    /// Removes a topic that has no readings.
    fn remove_topic(&mut self, topic: Topic<'_>) -> rusqlite::Result<()> {
        self.connection.prepare_cached("DELETE FROM topics WHERE id = ?")?.execute([topic.id])?;
        self.topic_ids.remove(topic.name);
        if let Some(totals) = &mut self.totals {
            totals.topics -= topic.checksum(&[]);
            self.connection.prepare_cached("DELETE FROM extents WHERE topic_id = ?")?.execute([topic.id])?;
        }
        Ok(())
    }

    /// Inserts `reading` into `messages` or `staging`, and returns whether it is new.
    fn insert_into(&self, table: &str, topic: Topic<'_>, reading: Reading<'_>) -> rusqlite::Result<bool> {
        let Reading { key: (arrived_ms, id), qos, retain, properties, payload, .. } = reading;
        let checksum = reading.checksum(topic.name);
        let (is_text, time_ms) = (is_text(payload), self.has_time_column.then(|| reading.measured().time_ms));
        let values =
            params![topic.id, arrived_ms, id, qos, retain, is_text, checksum, properties, payload, time_ms];
        let (columns, count) = match time_ms {
            Some(_) => (", time_ms) VALUES (?, ", values.len()),
            None => (") VALUES (", values.len() - 1),
        };
        let names = " (topic_id, arrived_ms, id, qos, retain, is_text, checksum, properties, payload";
        let sql = ["INSERT OR IGNORE INTO ", table, names, columns, "?, ?, ?, ?, ?, ?, ?, ?, ?)"].concat();
        Ok(self.connection.prepare_cached(&sql)?.execute(&values[..count])? > 0)
    }
}

fn inodes(path: &Path) -> [Option<u64>; 2] {
    ["", "-wal"].map(|suffix| inode(&with_suffix(path, suffix)))
}

pub(super) fn inode(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|file| file.ino())
}
