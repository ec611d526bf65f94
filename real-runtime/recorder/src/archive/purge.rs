//! Deletes the rows that are excluded, in small transactions.

use super::error::FileError;
use super::store::Store;
use broker_core::internal::archive::{Digest, HOUR_MS, RowExclusions};
use rusqlite::OptionalExtension as _;
use std::ops::Range;

/// The number of rows and topics that one transaction visits.
const STEP_WORK: usize = 8_192;
/// Each multiple of this size counts as a further row. SQLite logs every page that a transaction changes or moves, and
/// that log must fit on a disk that the archive has filled.
const BYTES_PER_WORK: usize = 256;
/// A range with any deleted row changes at least one page.
const RANGE_WORK: usize = 4_096 / BYTES_PER_WORK;

impl Store {
    /// Deletes some rows that `exclusions` cover, from the topic ID `from` on. Returns the ID at which the purge
    /// continues, unless it has finished.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn purge_step(&mut self, exclusions: &RowExclusions, from: u64) -> Result<Option<u64>, FileError> {
        self.merge()?;
        self.write(|store| {
            let next = store.delete_excluded(exclusions, from as i64)?;
            // Each step of this statement returns one free page to the file system.
            let mut vacuum = store.connection.prepare("PRAGMA incremental_vacuum")?;
            vacuum.query_map([], |_| Ok(()))?.try_for_each(|step| step)?;
            Ok(next.map(|topic| topic as u64))
        })
    }

    fn delete_excluded(
        &mut self,
        exclusions: &RowExclusions,
        mut from: i64,
    ) -> rusqlite::Result<Option<i64>> {
        let mut work = STEP_WORK;
        while work > 0 {
            let next = "SELECT id, name FROM topics WHERE id >= ? ORDER BY id LIMIT 1";
            let next =
                self.connection.prepare_cached(next)?.query_row([from], |row| row.try_into()).optional()?;
            let Some((topic, name)): Option<(i64, String)> = next else { return Ok(None) };
            for range in exclusions.of(&name) {
                work = work.saturating_sub(self.delete_first(topic, range, work)?);
            }
            if work > 0 {
                self.remove_if_empty(topic, &name)?;
                from = topic + 1;
                work -= 1;
            }
        }
        Ok(Some(from))
    }

    /// Deletes rows from the start of `range` until none is left or `work_max` is reached, and returns the work done.
    fn delete_first(&mut self, topic: i64, range: Range<i64>, work_max: usize) -> rusqlite::Result<usize> {
        let mut first = self.connection.prepare_cached(
            "SELECT arrived_ms, id, checksum, length(payload) FROM messages
             WHERE topic_id = ? AND arrived_ms >= ? AND arrived_ms < ? ORDER BY arrived_ms, id",
        )?;
        let mut found = first.query([topic, range.start, range.end])?;
        let (mut rows, mut work) = (Vec::<(i64, i64, i64)>::new(), 0);
        while work < work_max
            && let Some(row) = found.next()?
        {
            rows.push(row.try_into()?);
            work += 1 + row.get::<_, u32>(3)? as usize / BYTES_PER_WORK;
        }
        drop(found);
        let Some(&(last_ms, last_id, _)) = rows.last() else { return Ok(0) };
        for (arrived_ms, _, checksum) in &rows {
            self.changed_hours.entry(arrived_ms / HOUR_MS).or_default().add(Digest(-1, -checksum));
        }
        let delete =
            "DELETE FROM messages WHERE topic_id = ? AND arrived_ms >= ? AND (arrived_ms, id) <= (?, ?)";
        self.connection.prepare_cached(delete)?.execute([topic, range.start, last_ms, last_id])?;
        Ok(work + RANGE_WORK)
    }

    fn remove_if_empty(&mut self, topic: i64, name: &str) -> rusqlite::Result<()> {
        let delete =
            "DELETE FROM topics WHERE id = ?1 AND NOT EXISTS (SELECT 1 FROM messages WHERE topic_id = ?1)";
        if self.connection.prepare_cached(delete)?.execute([topic])? > 0 {
            self.topic_ids.remove(name);
        }
        Ok(())
    }
}
