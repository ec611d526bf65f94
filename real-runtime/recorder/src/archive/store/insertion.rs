//! Adds rows to a file: as unsealed rows while their topic has only a few, and otherwise in blocks.

use super::Store;
use super::sealing::BLOCK_BYTES;
use crate::archive::batch::BATCH_BYTES;
use crate::archive::block_index::BlockHeader;
use crate::archive::error::FileError;
use crate::archive::extent::Extent;
use crate::archive::readings::{Key, KeyRange, Reading, Readings, key_before, merged};
use crate::archive::tables::{Tables, Topic};
use broker_core::internal::archive::{DAY_MS, HOUR_MS, Row};
use quorate_samples::time::LEAD_MS_MAX;
use std::collections::BTreeSet;

/// The treatment of added rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::archive) enum Insertion {
    Plain,
    /// A recorder's rows are compared with the recorded ones by their content.
    SkipRecorded,
    /// Even a few rows are sealed at once.
    Seal,
}

impl Store {
    /// Adds the rows that the file lacks, and returns their number. The caller has begun a transaction.
    pub(in crate::archive) fn add_rows(
        &mut self,
        rows: &[Row],
        insertion: Insertion,
    ) -> Result<u64, FileError> {
        let mut rows = Vec::from_iter(rows);
        rows.sort_by_key(|row| (&row.topic, row.arrived_ms, row.id));
        rows.dedup_by_key(|row| (&row.topic, row.arrived_ms, row.id));
        let mut added = 0;
        for rows in rows.chunk_by(|a, b| a.topic == b.topic) {
            let topic = Topic { id: self.topic_id(&rows[0].topic)?, name: &rows[0].topic };
            let mut extent = self.tables().extent(topic)?;
            let mut sealed = SealedReadings { tables: self.tables(), topic, extent, cached: None };
            let mut new = Vec::with_capacity(rows.len());
            for reading in rows.iter().map(|row| Reading::of(row)) {
                let is_foreign = insertion == Insertion::SkipRecorded && reading.key.1 < 0;
                if !(sealed.contains(reading.key)? || is_foreign && sealed.has_recorded(reading)?) {
                    new.push(reading);
                }
            }
            if insertion == Insertion::SkipRecorded && extent.delay_ms > 0 {
                remove_measured(self.tables(), topic, extent, &mut new)?;
            }
            if new.is_empty() {
                continue;
            }
            self.add_readings(topic, &mut extent, &mut new, insertion)?;
            self.tables().save_extent(topic, extent)?;
            for reading in &new {
                self.changed_hours
                    .entry(reading.key.0 / HOUR_MS)
                    .or_default()
                    .add(reading.digest(topic.name));
            }
            added += new.len() as u64;
            self.commit_full_step()?;
        }
        Ok(added)
    }

    /// Stores `readings`, which no block has. Removes those from the list that the topic has as unsealed rows.
    fn add_readings(
        &mut self,
        topic: Topic<'_>,
        extent: &mut Extent,
        readings: &mut Vec<Reading<'_>>,
        insertion: Insertion,
    ) -> Result<(), FileError> {
        let is_due = extent.unsealed.is_some_and(|mut summary| {
            readings.iter().for_each(|reading| summary.add(*reading));
            insertion == Insertion::Seal
                || summary.bytes >= BLOCK_BYTES
                || summary.last_ms - summary.first_ms > DAY_MS + HOUR_MS
        });
        if is_due {
            let unsealed = self.tables().take_unsealed(topic, extent, KeyRange::ALL, usize::MAX)?;
            self.step_bytes += unsealed.bytes();
            readings.retain(|it| {
                unsealed.within(KeyRange { after: key_before(it.key), last: it.key }).next().is_none()
            });
            return self.seal(
                topic,
                extent,
                &Vec::from_iter(merged(unsealed.iter(), readings.iter().copied())),
            );
        }
        for reading in std::mem::take(readings) {
            if self.insert_into("messages", topic, reading)? {
                extent.unsealed.iter_mut().for_each(|summary| summary.add(reading));
                extent.delay_ms = extent.delay_ms.max(reading.delay_ms());
                readings.push(reading);
            }
        }
        Ok(())
    }
}

/// Removes the imported readings that the topic has with another arrival time. An exported table has only their
/// measured times.
fn remove_measured(
    tables: Tables<'_>,
    topic: Topic<'_>,
    extent: Extent,
    readings: &mut Vec<Reading<'_>>,
) -> Result<(), FileError> {
    let mut known = BTreeSet::new();
    for near in readings.chunk_by(|one, next| next.key.0 - one.key.0 <= HOUR_MS) {
        let (since_ms, until_ms) = (near[0].key.0, near[near.len() - 1].key.0 + 1);
        let mut note = |time_ms: i64, payload: &[u8]| {
            let same_time = near[near.partition_point(|it| it.key.0 < time_ms)..].iter();
            let twins = same_time.take_while(|it| it.key.0 == time_ms).filter(|it| it.payload == payload);
            known.extend(twins.map(|it| it.key));
        };
        let mut rest = Some(KeyRange::of(since_ms - LEAD_MS_MAX..until_ms + extent.delay_ms));
        while let Some(range) = rest {
            let batch =
                tables.batch(topic, tables.skip_later_blocks(topic, range, until_ms)?, BATCH_BYTES)?;
            for reading in batch.readings.iter() {
                let measured = reading.measured();
                if measured.time_ms != reading.key.0 {
                    note(measured.time_ms, reading.payload);
                }
                if measured.is_batch {
                    reading.raw().split(&mut |time_ms, part| {
                        [time_ms, reading.key.0].into_iter().for_each(|it| note(it, part.as_bytes()));
                    });
                }
            }
            rest = batch.rest;
        }
    }
    readings.retain(|reading| reading.key.1 >= 0 || !known.contains(&reading.key));
    Ok(())
}

/// Looks up readings in the blocks of a topic. It is fast for ascending keys.
struct SealedReadings<'a> {
    tables: Tables<'a>,
    topic: Topic<'a>,
    extent: Extent,
    cached: Option<(BlockHeader, Readings)>,
}

impl SealedReadings<'_> {
    fn contains(&mut self, key: Key) -> Result<bool, FileError> {
        Ok(self.first_after(key_before(key))?.is_some_and(|found| found.key == key))
    }

    /// Whether the cluster has itself recorded the time and the payload of `reading`, sealed or not.
    fn has_recorded(&mut self, reading: Reading<'_>) -> Result<bool, FileError> {
        let mut after = (reading.key.0, -1);
        while let Some(found) = self.first_after(after)?.filter(|found| found.key.0 == reading.key.0) {
            if found.payload == reading.payload {
                return Ok(true);
            }
            after = found.key;
        }
        let sql = "SELECT 1 FROM messages WHERE topic_id = ? AND arrived_ms = ? AND id >= 0 AND payload = ?";
        Ok(self.tables.connection.prepare_cached(sql)?.exists((
            self.topic.id,
            reading.key.0,
            reading.payload,
        ))?)
    }

    fn first_after(&mut self, after: Key) -> Result<Option<Reading<'_>>, FileError> {
        if self.cached.as_ref().is_none_or(|(header, _)| !(header.after..header.last).contains(&after)) {
            let Some(header) = self.tables.block_after(self.topic, self.extent, after)? else {
                return Ok(None);
            };
            self.cached = Some((header, self.tables.read_block(self.topic, &header)?));
        }
        Ok(self
            .cached
            .as_ref()
            .and_then(|(_, readings)| readings.within(KeyRange { after, ..KeyRange::ALL }).next()))
    }
}
