//! The writing connection: its transactions, and the insertion of rows.

use super::error::FileError;
use super::schema;
use super::view::{self, read_staged};
use crate::record::is_text;
use crate::sqlite_files::with_suffix;
use broker_core::internal::archive::{CopyState, Digest, DiskSample, HOUR_MS, HourDigests, Row, StoreUsage};
use bytestring::ByteString;
use rusqlite::{Connection, OptionalExtension as _};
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
    PRAGMA secure_delete = FAST;
";
/// The cache of topics is cleared at this size.
const CACHED_TOPICS_MAX: usize = 20_000;
/// The staged rows are merged at this size.
const STAGED_BYTES_MAX: usize = 4 << 20;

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

/// The writer of an archive's file. After any error other than [`FileError::OverBudget`], its memory may be
/// ahead of the file, so it must be dropped.
pub struct Store {
    pub(super) connection: Connection,
    pub(super) path: PathBuf,
    /// The inodes of the file and of its log.
    pub(super) inodes: [Option<u64>; 2],
    /// A cache of the table `topics`.
    pub(super) topic_ids: HashMap<ByteString, i64>,
    state: CopyState,
    hours: Arc<HourDigests>,
    /// The changes of `hours` in the current transaction.
    pub(super) changed_hours: HourDigests,
    staged: StagedRows,
    bytes: u64,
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
        let has_tables = schema::check(&connection)?;
        connection.execute_batch(&format!("PRAGMA synchronous = {synchronous}; {SETTINGS}"))?;
        if !has_tables {
            schema::create(&connection)?;
        }
        connection
            .execute_batch(&format!("PRAGMA locking_mode = {locking}; PRAGMA journal_mode = {journal}"))?;
        let staged = "SELECT count(*), coalesce(sum(length(payload)), 0), min(arrived_ms) FROM staging";
        let (count, bytes, first_ms): (i64, i64, Option<i64>) =
            connection.query_row(staged, [], |row| row.try_into())?;
        let mut store = Store {
            state: view::state_with_gaps(&connection)?,
            hours: Arc::new(view::hours(&connection, 0..i64::MAX)?),
            inodes: inodes(path),
            path: path.to_owned(),
            topic_ids: HashMap::new(),
            changed_hours: HourDigests::new(),
            staged: StagedRows { count: count as u64, bytes: bytes as usize, first_ms },
            bytes: 0,
            connection,
        };
        store.measure()?;
        Ok(store)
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
        self.write(|store| Ok(store.save_state(state)?))
    }

    /// Stages `rows` and replaces the state, in one transaction.
    pub(super) fn append(&mut self, rows: &[Row], state: CopyState) -> Result<(), FileError> {
        self.write(|store| {
            rows.iter().try_for_each(|row| store.stage(row))?;
            Ok(store.save_state(state)?)
        })?;
        if self.staged.bytes >= STAGED_BYTES_MAX { self.merge() } else { Ok(()) }
    }

    /// Adds the rows that the file lacks, in one transaction, and returns their number. If it `skips_recorded`, the
    /// rows of a recorder are compared with the recorded ones by their content.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn insert(&mut self, rows: &[Row], skips_recorded: bool) -> Result<u64, FileError> {
        self.merge()?;
        self.write(|store| {
            let mut added = 0;
            for row in rows {
                let topic = store.topic_id(&row.topic)?;
                if !(skips_recorded && row.id < 0 && store.has_recorded(topic, row)?) {
                    added += u64::from(store.insert_row(topic, row)?);
                }
            }
            Ok(added)
        })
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

    /// Runs `change` in a transaction, which also stores the digests.
    pub(super) fn write<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<T, FileError>,
    ) -> Result<T, FileError> {
        self.connection.execute_batch("BEGIN IMMEDIATE")?;
        let result = change(self)?;
        self.save_hours()?;
        self.connection.execute_batch("COMMIT")?;
        self.measure()?;
        Ok(result)
    }

    /// Writes the parts of `state` that have changed.
    fn save_state(&mut self, state: CopyState) -> rusqlite::Result<()> {
        let [old, new] = [&self.state, &state]
            .map(|it| serde_json::to_string(it).expect("the state is representable as JSON"));
        if new != old {
            self.connection.prepare_cached("INSERT OR REPLACE INTO state VALUES (1, ?)")?.execute([new])?;
        }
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
            digest.add(change);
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
        self.bytes = (pages * number("PRAGMA page_size")?) as u64;
        Ok(())
    }

    /// Finds or adds the topic `name`.
    fn topic_id(&mut self, name: &str) -> rusqlite::Result<i64> {
        if let Some(id) = self.topic_ids.get(name) {
            return Ok(*id);
        }
        let mut find = self.connection.prepare_cached("SELECT id FROM topics WHERE name = ?")?;
        let id = match find.query_row([name], |found| found.get(0)).optional()? {
            Some(id) => id,
            None => self.connection.prepare_cached("INSERT INTO topics (name) VALUES (?)")?.insert([name])?,
        };
        if self.topic_ids.len() >= CACHED_TOPICS_MAX {
            self.topic_ids.clear();
        }
        // The name is copied, because a slice would keep its whole buffer alive.
        self.topic_ids.insert(name.into(), id);
        Ok(id)
    }

    fn stage(&mut self, row: &Row) -> rusqlite::Result<()> {
        let topic = self.topic_id(&row.topic)?;
        self.execute_with(
            "INSERT INTO staging VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
            topic,
            row,
            row.checksum(),
        )?;
        let staged = &mut self.staged;
        staged.count += 1;
        staged.bytes += row.bytes();
        staged.first_ms = Some(staged.first_ms.unwrap_or(i64::MAX).min(row.arrived_ms));
        Ok(())
    }

    /// Inserts `row` into `messages`, and returns whether it is new.
    fn insert_row(&mut self, topic: i64, row: &Row) -> rusqlite::Result<bool> {
        const INSERT: &str = "INSERT OR IGNORE INTO messages VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)";
        let checksum = row.checksum();
        let is_new = self.execute_with(INSERT, topic, row, checksum)? > 0;
        if is_new {
            self.changed_hours.entry(row.arrived_ms / HOUR_MS).or_default().add(Digest(1, checksum.into()));
        }
        Ok(is_new)
    }

    /// Runs a statement whose parameters are the columns of `messages`.
    fn execute_with(&self, sql: &str, topic: i64, row: &Row, checksum: i32) -> rusqlite::Result<usize> {
        let Row { arrived_ms, id, qos, retain, properties, payload, topic: _ } = row;
        let values =
            (topic, arrived_ms, id, qos, retain, is_text(payload), checksum, properties, &payload[..]);
        self.connection.prepare_cached(sql)?.execute(values)
    }

    /// Whether the cluster has itself recorded a reading with the topic, the time and the payload of `row`.
    fn has_recorded(&self, topic: i64, row: &Row) -> rusqlite::Result<bool> {
        let find = "SELECT 1 FROM messages WHERE topic_id = ? AND arrived_ms = ? AND id >= 0 AND payload = ?";
        self.connection.prepare_cached(find)?.exists((topic, row.arrived_ms, &row.payload[..]))
    }

    /// Merges, and moves SQLite's log into the file, so that a copy of the file alone has all rows.
    pub(super) fn checkpoint(&mut self) -> Result<(), FileError> {
        self.merge()?;
        Ok(self.connection.execute_batch("PRAGMA wal_checkpoint(PASSIVE)")?)
    }

    /// Moves the staged rows to `messages`, where queries find them.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn merge(&mut self) -> Result<(), FileError> {
        if self.staged.count == 0 {
            return Ok(());
        }
        self.write(|store| {
            let mut rows = Vec::new();
            read_staged(&store.connection, &mut rows)?;
            rows.sort_by(|a, b| (&a.topic, a.arrived_ms, a.id).cmp(&(&b.topic, b.arrived_ms, b.id)));
            for row in &rows {
                let topic = store.topic_id(&row.topic)?;
                store.insert_row(topic, row)?;
            }
            store.staged = StagedRows::default();
            Ok(store.connection.execute_batch("DELETE FROM staging")?)
        })
    }
}

fn inodes(path: &Path) -> [Option<u64>; 2] {
    ["", "-wal"].map(|suffix| inode(&with_suffix(path, suffix)))
}

pub(super) fn inode(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|file| file.ino())
}
