//! Deletes the rows that are excluded, in small transactions.

use super::{STEP_BYTES, Store};
use crate::archive::error::FileError;
use crate::archive::extent::Extent;
use crate::archive::readings::Reading;
use crate::archive::schema::PAGE_BYTES;
use crate::archive::tables::Topic;
use broker_core::internal::archive::{Digest, ExcludedPeriod, HOUR_MS, RowExclusions};
use rusqlite::OptionalExtension as _;

/// The share of a step that each visited topic takes.
const TOPIC_BYTES: usize = 64;

impl Store {
    /// Deletes some rows that `exclusions` cover, from the topic ID `from` on. Returns the ID at which the purge
    /// continues, unless it has finished. The next pass of the compaction erases the remains of a deletion.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn purge_step(&mut self, exclusions: &RowExclusions, from: u64) -> Result<Option<u64>, FileError> {
        self.merge()?;
        // Only a cluster whose level allows blocks has such deletions.
        self.upgrade_if(exclusions.has_measured_times())?;
        self.has_deleted_bytes |= exclusions.has_deletions();
        self.write(|store| {
            // A topic that damage hides would keep its readings.
            if from == 0 && exclusions.has_deletions() {
                store.tables().topics()?;
            }
            let next = store.delete_excluded(exclusions, from as i64)?;
            store.vacuum()?;
            Ok(next.map(|topic| topic as u64))
        })
    }

    fn delete_excluded(
        &mut self,
        exclusions: &RowExclusions,
        mut from: i64,
    ) -> Result<Option<i64>, FileError> {
        while self.step_bytes < STEP_BYTES {
            let next = "SELECT id, name FROM topics WHERE id >= ? ORDER BY id LIMIT 1";
            let next =
                self.connection.prepare_cached(next)?.query_row([from], |row| row.try_into()).optional()?;
            let Some((id, name)): Option<(i64, String)> = next else { return Ok(None) };
            let topic = Topic { id, name: &name };
            let before = self.tables().extent(topic)?;
            let mut extent = before;
            for period in exclusions.of(&name) {
                self.delete_first(topic, &mut extent, &period)?;
            }
            if extent != before {
                self.tables().save_extent(topic, extent)?;
            }
            if self.step_bytes < STEP_BYTES {
                if self.tables().period(topic)?.is_none() {
                    self.remove_topic(topic)?;
                }
                from = id + 1;
                self.step_bytes += TOPIC_BYTES;
            }
        }
        Ok(Some(from))
    }

    /// Deletes rows from the start of `period`, until none is left or the step is full.
    fn delete_first(
        &mut self,
        topic: Topic<'_>,
        extent: &mut Extent,
        period: &ExcludedPeriod,
    ) -> Result<(), FileError> {
        let range = self.tables().keys_of(topic, period)?;
        let is_deleted = |reading: &Reading<'_>| period.has(reading.raw());
        while self.step_bytes < STEP_BYTES {
            let unsealed = self.tables().take_unsealed(topic, extent, range, STEP_BYTES)?;
            if unsealed.is_empty() {
                break;
            }
            self.step_bytes += unsealed.bytes() + PAGE_BYTES;
            self.count_deleted(topic, unsealed.iter().filter(is_deleted));
            self.seal(topic, extent, &Vec::from_iter(unsealed.iter().filter(|it| !is_deleted(it))))?;
        }
        let mut position = range.after;
        while self.step_bytes < STEP_BYTES
            && position < range.last
            && let Some(block) = self.tables().block_after(topic, *extent, position)?
            && block.first_ms <= range.last.0
        {
            let readings = self.tables().read_block(topic, &block)?;
            let kept = Vec::from_iter(readings.iter().filter(|reading| !is_deleted(reading)));
            if kept.len() < readings.len() {
                self.count_deleted(topic, readings.iter().filter(is_deleted));
                self.replace_block(topic, extent, Ok(block), &kept)?;
                self.step_bytes += PAGE_BYTES;
            }
            position = block.last;
        }
        Ok(())
    }

    fn count_deleted<'a>(&mut self, topic: Topic<'_>, readings: impl Iterator<Item = Reading<'a>>) {
        for reading in readings {
            let Digest(count, sum) = reading.digest(topic.name);
            self.changed_hours.entry(reading.key.0 / HOUR_MS).or_default().add(Digest(-count, -sum));
        }
    }
}
