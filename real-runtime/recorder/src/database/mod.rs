//! The SQLite database, as the recorder writes it.
//!
//! The broker's window limits a batch to a few hundred readings, and with many topics, each of them would
//! rewrite a page of the index. So large batches are committed to a staging table without an index, and
//! merged into `messages` many at a time.

mod error;
mod files;
mod retention;
pub(crate) mod schema;
mod state;
mod store;
#[cfg(test)]
mod tests;

pub use error::DatabaseError;
pub(crate) use retention::STEP_ROWS;

use crate::record::{Reading, Record};
use crate::redelivery::{Delivery, IDENTIFIERS};
use crate::session::StoredSession;
use crate::status::Warnings;
use retention::Retention;
use rusqlite::{Connection, OpenFlags, OptionalExtension as _};
use serde_json::json;
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::time::Duration;
use store::Store;

/// The delay before a failed write is repeated.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A batch of this many records is staged.
const STAGING_RECORDS_MIN: usize = 32;
/// Staged readings must not fill the disk, because they expire only after a merge, which needs space.
const STAGING_FREE_BYTES_MIN: u64 = 128 << 20;
/// A merge is due at this size of the staged readings.
const STAGED_BYTES_MAX: usize = 8 << 20;
/// The log of deliveries is compacted at this size.
const DELIVERY_BYTES_MAX: usize = 4 * IDENTIFIERS * Delivery::ENCODED_BYTES;
const TOPIC_CACHE_BYTES_MAX: usize = 8 << 20;

/// A database that this process has locked for recording.
pub struct Database {
    path: PathBuf,
    store: Store,
    name: String,
    topics: TopicCache,
    last_id: i64,
    /// `None` if no readings are staged.
    staged_bytes: Option<usize>,
    delivery_bytes: usize,
    retention: Option<Retention>,
}

impl Database {
    /// Opens or creates the database. Warns and waits while the disk is full or the database is locked.
    ///
    /// # Errors
    /// If the file is foreign, newer, not writable, or in use by another recorder.
    pub fn open(path: &Path) -> Result<Self, DatabaseError> {
        wait_for(path, || Self::try_open(path))
    }

    fn try_open(path: &Path) -> Result<Self, DatabaseError> {
        let store = Store::open(path)?;
        let name = match state::get(&store.connection, state::NAME)? {
            Some(name) => name,
            None => {
                // Every broker accepts a client identifier of up to 23 bytes.
                let name = format!("recorder-{:012x}", store.number("SELECT random()")? as u64 >> 16);
                store.write(|connection| state::set(connection, state::NAME, &json!(name)))?;
                name
            }
        };
        let last_staged = store.number("SELECT max(id) FROM recorder_staging")?;
        let last_deleted = state::get(&store.connection, state::LAST_ID)?.unwrap_or(0);
        Ok(Database {
            path: path.to_owned(),
            name,
            topics: TopicCache::default(),
            last_id: store.number("SELECT max(id) FROM messages")?.max(last_staged).max(last_deleted),
            staged_bytes: (last_staged > 0).then_some(STAGED_BYTES_MAX),
            delivery_bytes: store.number("SELECT sum(length(deliveries)) FROM recorder_deliveries")? as usize,
            retention: None,
            store,
        })
    }

    /// The random name of this recorder, which is its default client identifier and user name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The last accepted filters, and the client identifier of the last run.
    ///
    /// # Errors
    /// If the database is unreadable.
    pub fn last_run(&self) -> Result<(BTreeSet<String>, String), DatabaseError> {
        let client_id = state::client_id(&self.store.connection)?.unwrap_or_else(|| self.name.clone());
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
            state::session(&self.store.connection, &self.name)
        })
    }

    /// Stores all of `batch` durably, or nothing. Returns the number of readings.
    pub(crate) fn commit(&mut self, batch: &[Record]) -> Result<u64, DatabaseError> {
        // A small batch must not overtake staged readings.
        let is_staged = self.has_staged()
            || batch.len() >= STAGING_RECORDS_MIN && self.store.files.free_bytes()? >= STAGING_FREE_BYTES_MIN;
        let (mut id, mut bytes, mut deliveries) = (self.last_id, 0, Vec::new());
        let result = self.store.write(|connection| {
            let mut insert = connection.prepare_cached(match is_staged {
                true => "INSERT INTO recorder_staging VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
                false => "INSERT INTO messages VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
            })?;
            for record in batch {
                match record {
                    Record::Reading(reading) => {
                        let Reading { topic, arrived_ms, payload, qos, retain, properties, delivery } =
                            reading;
                        (id, bytes) = (id + 1, bytes + reading.bytes());
                        let (topic, is_text) = (self.topics.id(connection, topic)?, reading.is_text());
                        insert.execute((
                            id,
                            topic,
                            arrived_ms,
                            *qos as u8,
                            retain,
                            is_text,
                            properties,
                            &payload[..],
                        ))?;
                        if let Some(delivery) = delivery {
                            delivery.encode(&mut deliveries);
                        }
                    }
                    Record::Subscribed { at_ms } => {
                        state::set(connection, state::SUBSCRIBED_MS, &json!(at_ms))?;
                        state::set(connection, state::PREVIOUS_FILTERS, &json!(null))?;
                    }
                    Record::Unsubscribed => state::set(connection, state::OBSOLETE_FILTERS, &json!([]))?,
                    Record::SessionLost { from_ms, to_ms } => {
                        connection.execute(
                            "INSERT INTO gaps VALUES (NULL, ?, ?, 'session_lost')",
                            [from_ms, to_ms],
                        )?;
                    }
                }
            }
            Ok(state::append_deliveries(connection, &deliveries)?)
        });
        // The rollback has removed the new topics.
        result.inspect_err(|_| self.topics = TopicCache::default())?;
        if is_staged {
            *self.staged_bytes.get_or_insert(0) += bytes;
        }
        self.delivery_bytes += deliveries.len();
        Ok((id - std::mem::replace(&mut self.last_id, id)) as u64)
    }

    pub(crate) fn has_staged(&self) -> bool {
        self.staged_bytes.is_some()
    }

    pub(crate) fn is_staging_full(&self) -> bool {
        self.staged_bytes >= Some(STAGED_BYTES_MAX)
    }

    /// Moves the staged readings to `messages`: at once, or in small steps if the disk is nearly full.
    pub(crate) fn merge(&mut self) -> Result<(), DatabaseError> {
        match self.merge_up_to(self.last_id) {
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

    fn merge_up_to(&self, id: i64) -> Result<(), DatabaseError> {
        self.store.write(|connection| {
            // OR FAIL needs no statement journal, and DELETE without WHERE frees whole pages.
            connection
                .execute("INSERT OR FAIL INTO messages SELECT * FROM recorder_staging WHERE id <= ?", [id])?;
            match id >= self.last_id {
                true => connection.execute("DELETE FROM recorder_staging", [])?,
                false => connection.execute("DELETE FROM recorder_staging WHERE id <= ?", [id])?,
            };
            Ok(())
        })
    }

    /// Compacts the log of deliveries if it is long.
    pub(crate) fn compact(&mut self) -> Result<(), DatabaseError> {
        if self.delivery_bytes >= DELIVERY_BYTES_MAX {
            self.delivery_bytes = self.store.write(state::compact_deliveries)?;
        }
        Ok(())
    }

    pub(crate) fn set_retention(&mut self, keep: Duration, wall_ms: i64) -> Result<(), DatabaseError> {
        self.retention = Some(Retention::new(&self.store, keep, wall_ms)?);
        Ok(())
    }

    /// Deletes some expired readings, and returns whether more are due. `now` is the running time.
    pub(crate) fn expire(&mut self, now: Duration, wall_ms: i64) -> Result<bool, DatabaseError> {
        self.retention
            .as_mut()
            .map_or(Ok(false), |retention| retention.step(&self.store, self.last_id, now, wall_ms))
    }

    pub(crate) fn is_retention_delayed(&self) -> bool {
        self.retention.as_ref().is_some_and(Retention::is_delayed)
    }

    pub(crate) fn reclaim_wal(&self) -> Result<(), DatabaseError> {
        self.store.reclaim_wal()
    }

    /// Moves all readings to `messages` in the main file, so that a copy of that file is complete.
    pub(crate) fn flush(&mut self) -> Result<(), DatabaseError> {
        if self.has_staged() {
            self.merge()?;
        }
        self.store.empty_wal()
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
    let mut warnings = Warnings::default();
    loop {
        match attempt() {
            Err(error) if error.is_transient() => warnings.warn(error.waiting_message(path)),
            result => return result,
        }
        std::thread::sleep(RETRY_DELAY);
    }
}

/// A bounded cache of the table `topics`.
#[derive(Default)]
struct TopicCache {
    ids: HashMap<Box<str>, i64>,
    bytes: usize,
}

impl TopicCache {
    /// Finds or inserts the topic.
    fn id(&mut self, connection: &Connection, name: &str) -> rusqlite::Result<i64> {
        if let Some(id) = self.ids.get(name) {
            return Ok(*id);
        }
        let mut find = connection.prepare_cached("SELECT id FROM topics WHERE name = ?")?;
        let id = match find.query_row([name], |row| row.get(0)).optional()? {
            Some(id) => id,
            None => connection.prepare_cached("INSERT INTO topics (name) VALUES (?)")?.insert([name])?,
        };
        if self.bytes >= TOPIC_CACHE_BYTES_MAX {
            *self = TopicCache::default();
        }
        self.bytes += name.len() + size_of::<(Box<str>, i64)>();
        self.ids.insert(name.into(), id);
        Ok(id)
    }
}
