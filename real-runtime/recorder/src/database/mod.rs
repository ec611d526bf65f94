//! The SQLite database, as the recorder writes it.
//!
//! The broker's window limits a batch to a few hundred readings, and with many topics, each of them would
//! rewrite a page of the index. So large batches are committed to a staging table without an index, and
//! merged into `messages` many at a time.
//!
//! This module knows nothing of the MQTT connection: it stores [`DatabaseChange`]s.
//! `docs/reference/recorder.md` describes how it copes with files that are copied, moved or restored.

mod checkpoint;
mod conflicts;
mod copy;
mod error;
mod files;
mod late_rows;
mod lock;
mod recovery;
mod retention;
pub(crate) mod schema;
mod stamp;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod topics;
mod wal;

pub use copy::{copy_database, rotate_database};
pub use error::DatabaseError;
pub use files::give_to_owner;
pub(crate) use recovery::check_has_log;
pub(crate) use retention::STEP_ROWS;

use crate::record::{ClockReading, DatabaseChange, ReadingRow};
use crate::redelivery::{DeliveryKey, IDENTIFIERS};
use crate::session::StoredSession;
use crate::status::WarningLimiter;
use late_rows::{LateRows, TOLERANCE_MS};
use retention::RetentionState;
use rusqlite::{Connection, OpenFlags};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use store::DatabaseStore;
use topics::TopicCache;

/// The delay before a failed write is repeated.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A batch of this many records is staged.
const STAGING_RECORDS_MIN: usize = 32;
/// Staged readings must not fill the disk, because they expire only after a merge, which needs space.
const STAGING_FREE_BYTES_MIN: u64 = 128 << 20;
/// A merge is due at this size of the staged readings.
const STAGED_BYTES_MAX: usize = 8 << 20;
/// The log of deliveries is compacted at this size.
const DELIVERY_BYTES_MAX: usize = 4 * IDENTIFIERS * DeliveryKey::ENCODED_BYTES;
/// The columns are named, because a user may add others.
const COLUMNS: &str = "topic_id, arrived_ms, qos, retain, is_text, properties, payload";
/// Includes the rows that a user has inserted.
const HIGHEST_ID: &str = "SELECT max(coalesce((SELECT max(id) FROM messages), 0), \
                          coalesce((SELECT max(id) FROM recorder_staging), 0))";

/// A database that this process has locked for recording.
pub struct Database {
    path: PathBuf,
    store: DatabaseStore,
    topics: TopicCache,
    last_id: i64,
    /// `None` if no readings are staged.
    staged_bytes: Option<usize>,
    delivery_bytes: usize,
    retention: Option<RetentionState>,
    late_rows: LateRows,
    /// The difference between the system clock and the running time, and the last `id` before it applied.
    clock_offset: Option<(i64, i64)>,
}

impl Database {
    /// Opens or creates the database. Warns and waits while the disk is full or the database is locked.
    ///
    /// # Errors
    /// If the file is foreign, newer, not writable, in use by another recorder, or does not fit its log.
    pub fn open(path: &Path) -> Result<Self, DatabaseError> {
        wait_for(path, || Self::try_open(path))
    }

    fn try_open(path: &Path) -> Result<Self, DatabaseError> {
        let store = DatabaseStore::open(path)?;
        let last_staged = store.number("SELECT max(id) FROM recorder_staging")?;
        let last_deleted = state::get(&store.connection, state::LAST_ID)?.unwrap_or(0);
        Ok(Database {
            path: path.to_owned(),
            topics: TopicCache::default(),
            last_id: store.number(HIGHEST_ID)?.max(last_deleted),
            staged_bytes: (last_staged > 0).then_some(STAGED_BYTES_MAX),
            delivery_bytes: store.number("SELECT sum(length(deliveries)) FROM recorder_deliveries")? as usize,
            retention: None,
            late_rows: state::get(&store.connection, state::LATE_ROWS)?.unwrap_or_default(),
            clock_offset: None,
            store,
        })
    }

    /// The random name of this recorder, which is its default client identifier and user name.
    pub fn name(&self) -> &str {
        &self.store.name
    }

    /// The last accepted filters, and the client identifier of the last run.
    ///
    /// # Errors
    /// If the database is unreadable.
    pub fn last_run(&self) -> Result<(BTreeSet<String>, String), DatabaseError> {
        let client_id = state::client_id(&self.store.connection)?.unwrap_or_else(|| self.name().to_owned());
        Ok((state::accepted_filters(&self.store.connection)?, client_id))
    }

    /// Whether a broker has ever had a session for this database.
    ///
    /// # Errors
    /// If the database is unreadable.
    pub fn has_subscribed(&self) -> Result<bool, DatabaseError> {
        Ok(self.last_id > 0 || state::get::<i64>(&self.store.connection, state::SUBSCRIBED_MS)?.is_some())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Stores the options before the broker learns of them, so that a crash leaves no unknown subscription.
    pub(crate) fn begin_session(
        &self,
        filters: &BTreeSet<String>,
        client_id: Option<&str>,
    ) -> Result<StoredSession, DatabaseError> {
        wait_for(&self.path, || {
            let changes = state::changes(&self.store.connection, filters, client_id)?;
            if !changes.is_empty() {
                self.store.write(|connection| {
                    changes.iter().try_for_each(|(key, value)| state::set(connection, key, value))
                })?;
            }
            match (self.store.checkpoint(), self.store.has_moved) {
                // Until the main file has its new path, a later run could not find this run's watermark.
                (Ok(false), true) => return Err(DatabaseError::Locked),
                (Err(error), has_moved) if has_moved || !error.is_transient() => return Err(error),
                // The writer repeats the checkpoint, and reports its failure.
                _ => {}
            }
            state::session(&self.store.connection, self.name())
        })
    }

    /// Stores all of `batch` durably, or nothing. Returns the number of readings.
    pub(crate) fn commit(
        &mut self,
        batch: &[DatabaseChange],
        now: ClockReading,
    ) -> Result<u64, DatabaseError> {
        self.watch_clock(now)?;
        // A small batch must not overtake staged readings.
        let is_staged = self.has_staged()
            || batch.len() >= STAGING_RECORDS_MIN && self.store.files.free_bytes()? >= STAGING_FREE_BYTES_MIN;
        let table = if is_staged { "recorder_staging" } else { "messages" };
        let insert = format!("INSERT INTO {table} (id, {COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?, ?)");
        let readings = || batch.iter().filter_map(DatabaseChange::as_reading);
        let mut deliveries = Vec::new();
        readings().filter_map(|reading| reading.delivery).for_each(|it| it.encode(&mut deliveries));
        let late_ms = readings().map(|it| now.wall_ms.saturating_sub(it.arrived_ms)).max().unwrap_or(0);

        let (last_id, late_rows) = self.store.write_despite_conflicts(|connection| {
            self.topics.begin(connection)?;
            let first_id = self.last_id.max(state::number(connection, HIGHEST_ID)?) + 1;
            let (mut insert, mut id) = (connection.prepare_cached(&insert)?, first_id - 1);
            for record in batch {
                match record {
                    DatabaseChange::Reading(reading) => {
                        let ReadingRow { topic, arrived_ms, payload, qos, retain, properties, .. } = reading;
                        let (topic, is_text) = (self.topics.id(connection, topic)?, reading.is_text());
                        id += 1;
                        let payload = &payload[..];
                        insert.execute((
                            id, topic, arrived_ms, *qos as u8, retain, is_text, properties, payload,
                        ))?;
                    }
                    DatabaseChange::Gap(gap) => state::insert_gap(connection, *gap)?,
                    DatabaseChange::Subscribed { since_ms, at_ms } => {
                        state::set(connection, state::SUBSCRIBED_MS, &json!(since_ms))?;
                        state::accept_filters(connection, *at_ms)?;
                    }
                    DatabaseChange::Unsubscribed => {
                        state::set(connection, state::OBSOLETE_FILTERS, &json!([]))?;
                    }
                    DatabaseChange::SessionVersion(version) => {
                        state::set(connection, state::SESSION_VERSION, &json!(version))?;
                    }
                }
            }
            state::append_deliveries(connection, &deliveries)?;
            let mut late_rows = self.late_rows.clone();
            if late_rows.add((first_id, id), late_ms, now) {
                state::set(connection, state::LATE_ROWS, &json!(late_rows))?;
            }
            Ok((id, late_rows))
        })?;

        self.topics.on_committed();
        self.last_id = last_id;
        self.late_rows = late_rows;
        self.delivery_bytes += deliveries.len();
        if is_staged {
            *self.staged_bytes.get_or_insert(0) += readings().map(ReadingRow::bytes).sum::<usize>();
        }
        if let Some((retention, reading)) = self.retention.as_mut().zip(readings().next_back()) {
            retention.on_reading(reading.arrived_ms, now);
        }
        Ok(readings().count() as u64)
    }

    /// Notices a forward jump of the system clock. The rows before it are younger than they seem, which
    /// matters if the broker has the same clock.
    fn watch_clock(&mut self, now: ClockReading) -> Result<(), DatabaseError> {
        let offset_ms = now.wall_ms - now.running_ms();
        let (previous_ms, mut before_id) = self.clock_offset.unwrap_or((offset_ms, self.last_id));
        if offset_ms - previous_ms > TOLERANCE_MS {
            let mut late_rows = self.late_rows.clone();
            if late_rows.add((before_id + 1, self.last_id), offset_ms - previous_ms, now) {
                self.store.write(|connection| state::set(connection, state::LATE_ROWS, &json!(late_rows)))?;
            }
            self.late_rows = late_rows;
            before_id = self.last_id;
        }
        self.clock_offset = Some((offset_ms, before_id));
        Ok(())
    }

    pub(crate) fn has_staged(&self) -> bool {
        self.staged_bytes.is_some()
    }

    pub(crate) fn is_staging_full(&self) -> bool {
        self.staged_bytes >= Some(STAGED_BYTES_MAX)
    }

    /// Moves the staged readings to `messages`: at once, or in small steps if the disk is nearly full.
    pub(crate) fn merge(&mut self) -> Result<(), DatabaseError> {
        match self.merge_up_to(i64::MAX) {
            Err(DatabaseError::Full | DatabaseError::Io(_)) => {
                while let first @ 1.. = self.store.number("SELECT min(id) FROM recorder_staging")? {
                    self.store.reclaim_wal()?;
                    self.merge_up_to(first + STEP_ROWS - 1)?;
                }
            }
            result => result?,
        }
        self.staged_bytes = None;
        Ok(())
    }

    fn merge_up_to(&mut self, id: i64) -> Result<(), DatabaseError> {
        // OR FAIL needs no statement journal, and DELETE without WHERE frees whole pages.
        let insert = format!(
            "INSERT OR FAIL INTO messages (id, {COLUMNS}) SELECT id + ?, {COLUMNS} FROM recorder_staging \
             WHERE id <= ?"
        );
        self.store.write_despite_conflicts(|connection| {
            self.topics.begin(connection)?;
            // Rows that a user has inserted can have taken the staged ids.
            let taken = state::number(connection, "SELECT max(id) FROM messages")?;
            let shift =
                (taken + 1 - state::number(connection, "SELECT min(id) FROM recorder_staging")?).max(0);
            connection.execute(&insert, [shift, id])?;
            match id == i64::MAX {
                true => connection.execute("DELETE FROM recorder_staging", [])?,
                false => connection.execute("DELETE FROM recorder_staging WHERE id <= ?", [id])?,
            };
            Ok(())
        })?;
        self.topics.on_committed();
        Ok(())
    }

    /// Compacts the log of deliveries if it is long.
    pub(crate) fn compact(&mut self) -> Result<(), DatabaseError> {
        if self.delivery_bytes >= DELIVERY_BYTES_MAX {
            self.delivery_bytes = self.store.write(state::compact_deliveries)?;
        }
        Ok(())
    }

    pub(crate) fn set_retention(&mut self, keep: Duration, wall_ms: i64) -> Result<(), DatabaseError> {
        self.retention = Some(RetentionState::new(&self.store, keep, wall_ms)?);
        Ok(())
    }

    /// Deletes some expired readings, and returns whether more are due.
    pub(crate) fn expire(&mut self, now: ClockReading) -> Result<bool, DatabaseError> {
        self.watch_clock(now)?;
        let Some(retention) = &mut self.retention else { return Ok(false) };
        retention.step(&self.store, self.last_id, &mut self.late_rows, now)
    }

    /// The number of readings that [`Self::expire`] has deleted since the last call.
    pub(crate) fn take_expired_count(&mut self) -> u64 {
        self.retention.as_mut().map_or(0, |retention| std::mem::take(&mut retention.deleted))
    }

    pub(crate) fn is_retention_delayed(&self) -> bool {
        self.retention.as_ref().is_some_and(RetentionState::is_delayed)
    }

    pub(crate) fn reclaim_wal(&self) -> Result<(), DatabaseError> {
        self.store.reclaim_wal()
    }

    /// Moves all commits to the main file, so that a copy of that file is complete. Returns false if another
    /// program has prevented that.
    pub(crate) fn checkpoint(&self) -> Result<bool, DatabaseError> {
        self.store.checkpoint()
    }

    /// Like [`Self::checkpoint`], for the end of a run.
    pub(crate) fn finish(&mut self) -> Result<bool, DatabaseError> {
        let merged = if self.has_staged() { self.merge() } else { Ok(()) };
        match merged {
            Err(error) if !error.is_transient() => Err(error),
            // Staged readings are visible too, and the next run merges them.
            _ => self.store.finish(),
        }
    }

    /// The warning for a checkpoint that another program prevents.
    pub(crate) fn blocked_message(&self) -> String {
        wal::blocked_message(&self.path)
    }
}

/// The `id` of the last reading in the database at `path`, or 0. Its recorder may be running.
///
/// # Errors
/// If the file is not a recorder's database.
pub fn last_message_id(path: &Path) -> Result<i64, DatabaseError> {
    let connection = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    Ok(connection.query_row("SELECT coalesce(max(id), 0) FROM messages", [], |row| row.get(0))?)
}

fn wait_for<T>(path: &Path, attempt: impl Fn() -> Result<T, DatabaseError>) -> Result<T, DatabaseError> {
    let mut warnings = WarningLimiter::default();
    loop {
        match attempt() {
            Err(error) if error.is_transient() => warnings.warn(error.waiting_message(path)),
            result => return result,
        }
        std::thread::sleep(RETRY_DELAY);
    }
}
