//! The periodic work on a file, in small transactions: it seals rows, returns free space and erases deleted bytes.
//!
//! The migration from schema 1 is no more than the first pass, which finds all rows unsealed.

use super::{STEP_BYTES, Store};
use crate::archive::error::FileError;
use crate::archive::extent::UnsealedSummary;
use crate::archive::readings::KeyRange;
use crate::archive::schema::PAGE_BYTES;
use crate::archive::tables::Topic;
use rusqlite::OptionalExtension as _;
use std::time::Duration;

/// The next step of a pass.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum CompactionStep {
    #[default]
    Begin,
    /// Seals the topics from this ID on.
    Seal(i64),
    Vacuum,
    /// Erases the unused bytes of the pages up to this one.
    Erase(i64),
    Checkpoint,
}

/// The time for which the writer waits for readers, before it leaves the truncation of the log to the next pass.
const TRUNCATION_WAIT: Duration = Duration::from_millis(200);
/// The default of `rusqlite`.
const LOCK_WAIT: Duration = Duration::from_secs(5);

impl Store {
    /// Runs a whole pass that seals all rows, for a file that stays unchanged for a while.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn compact(&mut self, on_step: &mut dyn FnMut()) -> Result<(), FileError> {
        while self.compaction_step(i64::MAX, true)? {
            on_step();
        }
        Ok(())
    }

    /// Continues the pass that seals the rows before `until_ms`, and returns whether it has a further step. If the
    /// file `is_cramped`, each step returns the space that it frees, at the cost of moving more pages.
    pub(in crate::archive) fn compaction_step(
        &mut self,
        until_ms: i64,
        is_cramped: bool,
    ) -> Result<bool, FileError> {
        self.merge()?;
        loop {
            self.step_bytes = 0;
            self.compaction = match self.compaction {
                CompactionStep::Begin if self.totals.is_some() => CompactionStep::Seal(0),
                CompactionStep::Begin => CompactionStep::Vacuum,
                CompactionStep::Seal(from) => self.write(|store| {
                    let next = store.seal_topics(from, until_ms)?;
                    if is_cramped && next.is_some() {
                        store.vacuum()?;
                    }
                    Ok(next.map_or(CompactionStep::Vacuum, CompactionStep::Seal))
                })?,
                CompactionStep::Vacuum => match self.write(Store::vacuum)? {
                    true => CompactionStep::Vacuum,
                    false if std::mem::take(&mut self.has_deleted_bytes) => {
                        self.has_deleted_bytes_in_log = true;
                        CompactionStep::Erase(i64::MAX)
                    }
                    false => CompactionStep::Checkpoint,
                },
                CompactionStep::Erase(last) => self
                    .write(|store| store.erase_unused_bytes(last))?
                    .map_or(CompactionStep::Checkpoint, CompactionStep::Erase),
                CompactionStep::Checkpoint => {
                    self.checkpoint(is_cramped)?;
                    self.compaction = CompactionStep::Begin;
                    return Ok(self.has_deleted_bytes);
                }
            };
            if self.step_bytes >= STEP_BYTES {
                return Ok(true);
            }
        }
    }

    /// Seals topics from the ID `from` on. Returns the ID at which the next step continues, if there is one.
    fn seal_topics(&mut self, mut from: i64, until_ms: i64) -> Result<Option<i64>, FileError> {
        while self.step_bytes < STEP_BYTES {
            let sql = "SELECT id, name FROM extents CROSS JOIN topics ON id = topic_id
                       WHERE topic_id >= ? AND (rows < 0 OR rows > 0 AND first_ms < ?) ORDER BY topic_id LIMIT 1";
            let next = self
                .connection
                .prepare_cached(sql)?
                .query_row([from, until_ms], |row| row.try_into())
                .optional()?;
            let Some((id, name)): Option<(i64, String)> = next else {
                return self.check_count().map(|()| None);
            };
            let topic = Topic { id, name: &name };
            let mut extent = self.tables().extent(topic)?;
            let range = extent.unsealed.map_or(KeyRange::ALL, |_| KeyRange::of(i64::MIN..until_ms));
            let readings = self.tables().take_unsealed(topic, &mut extent, range, STEP_BYTES)?;
            self.step_bytes += readings.bytes();
            self.seal(topic, &mut extent, &Vec::from_iter(readings.iter()))?;
            if extent.unsealed.is_none() {
                extent.unsealed = readings.is_empty().then(UnsealedSummary::default);
                self.unsealed_peak_bytes = 0;
            }
            self.tables().save_extent(topic, extent)?;
            from = id + i64::from(extent.unsealed.is_some());
        }
        Ok(Some(from))
    }

    /// Compares the number of rows with the hours. A migration cannot notice otherwise that damage hides some.
    fn check_count(&self) -> Result<(), FileError> {
        let sql = "SELECT coalesce(sum(rows), 0) FROM extents";
        let unsealed: i64 = self.connection.query_row(sql, [], |row| row.get(0))?;
        let sealed = self.totals.map_or(0, |totals| totals.sealed_rows as i64);
        match self.hours().values().map(|digest| digest.0).sum::<i64>() == sealed.saturating_add(unsealed) {
            true => Ok(()),
            false => Err(FileError::damaged("its readings do not match their counts")),
        }
    }

    /// Returns some free pages to the file system, and whether more may remain.
    pub(super) fn vacuum(&mut self) -> Result<bool, FileError> {
        const PAGES: usize = 2 * STEP_BYTES / PAGE_BYTES;
        // The statement has a row for each page.
        let mut vacuum = self.connection.prepare(&format!("PRAGMA incremental_vacuum({PAGES})"))?;
        let pages = vacuum.query_map([], |_| Ok(()))?.try_fold(0, |pages, step| step.map(|()| pages + 1))?;
        self.step_bytes += pages * PAGE_BYTES;
        Ok(pages == PAGES)
    }

    /// Moves SQLite's log into the file, so that a copy of the file alone has all rows. It also empties the log if
    /// the disk `is_cramped`, and after a deletion, because the log has earlier versions of the pages.
    pub(in crate::archive) fn checkpoint(&mut self, is_cramped: bool) -> Result<(), FileError> {
        let mode = if is_cramped || self.has_deleted_bytes_in_log { "TRUNCATE" } else { "PASSIVE" };
        self.connection.busy_timeout(TRUNCATION_WAIT)?;
        let is_busy: bool =
            self.connection.query_row(&format!("PRAGMA wal_checkpoint({mode})"), [], |row| row.get(0))?;
        self.has_deleted_bytes_in_log &= is_busy;
        Ok(self.connection.busy_timeout(LOCK_WAIT)?)
    }
}
