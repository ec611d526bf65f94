//! Reads a topic in batches, which combine its blocks with its unsealed rows. Each batch is verified by itself, so
//! the writer may seal, add or delete rows between two of them.

use super::error::FileError;
use super::readings::{BEFORE_ALL, KeyRange, Readings, key_before, merged};
use super::tables::{Tables, Topic};
use broker_core::internal::archive::{ExcludedPeriod, HOUR_MS, HourDigests};
use std::ops::Range;

/// The size of a batch, unless many topics are read at once. It is that of the largest blocks.
pub(crate) const BATCH_BYTES: usize = 128 << 10;

/// The first readings of a range.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) readings: Readings,
    /// The remainder of the range, if it may have readings.
    pub(crate) rest: Option<KeyRange>,
}

impl Tables<'_> {
    /// The first readings of `range` that fit into `bytes_max`. A larger reading is a batch by itself.
    pub(crate) fn batch(
        self,
        topic: Topic<'_>,
        range: KeyRange,
        bytes_max: usize,
    ) -> Result<Batch, FileError> {
        // Despite its low priority, a reading thread would otherwise keep a core for its whole time slice, while the
        // broker's thread waits.
        std::thread::yield_now();
        let extent = self.extent(topic)?;
        // The keys for which all readings are in memory.
        let mut covered = range;
        let (mut blocks, mut bytes, mut position) = (Vec::new(), 0, range.after);
        while position < range.last
            && let Some(header) = self.block_after(topic, extent, position)?
            && header.first_ms <= range.last.0
        {
            bytes += header.bytes as usize;
            if bytes > bytes_max && !blocks.is_empty() {
                covered.last = position;
                break;
            }
            blocks.push(self.read_block(topic, &header)?);
            position = header.last;
        }
        let (unsealed, is_whole) = self.unsealed(topic, extent, covered, bytes_max)?;
        covered.last = unsealed.last_key().filter(|_| !is_whole).unwrap_or(covered.last);

        let mut readings = Readings::default();
        let sealed = blocks.iter().flat_map(|block| block.within(covered));
        let is_whole =
            merged(sealed, unsealed.iter()).all(|reading| readings.push_within(reading, bytes_max));
        let after = readings.last_key().filter(|_| !is_whole).unwrap_or(covered.last);
        Ok(Batch { readings, rest: (after < range.last).then_some(KeyRange { after, ..range }) })
    }

    /// The longest delay of a reading of `topic`, unless it has rows from schema 1.
    pub(crate) fn delay_ms(self, topic: Topic<'_>) -> Result<Option<i64>, FileError> {
        self.extent(topic).map(|extent| extent.unsealed.map(|_| extent.delay_ms))
    }

    /// The keys that the readings of `period` can have in `topic`.
    pub(super) fn keys_of(self, topic: Topic<'_>, period: &ExcludedPeriod) -> Result<KeyRange, FileError> {
        let Range { start, mut end } = period.arrivals;
        if let Some(times) = &period.times
            && let Some(delay_ms) = self.delay_ms(topic)?
        {
            end = end.min(times.end.saturating_add(delay_ms));
        }
        Ok(KeyRange::of(start..end))
    }

    /// Shortens `range` by its first blocks, as far as they have no sample before `until_ms`.
    pub(crate) fn skip_later_blocks(
        self,
        topic: Topic<'_>,
        mut range: KeyRange,
        until_ms: i64,
    ) -> Result<KeyRange, FileError> {
        // An earlier block is needed in any case.
        if range.after.0 < until_ms {
            return Ok(range);
        }
        let extent = self.extent(topic)?;
        let unsealed = self.unsealed_period(topic, extent)?;
        let last =
            unsealed.map_or(range.last, |(first_ms, _)| key_before((first_ms, i64::MIN)).min(range.last));
        while range.after < last
            && let Some(header) = self.block_after(topic, extent, range.after)?
            && header.first_ms - header.delay_ms >= until_ms
        {
            range.after = header.last.min(last);
        }
        Ok(range)
    }

    /// Compares the rows of these `hours` with their digests.
    pub(crate) fn verify(self, hours: Range<i64>) -> Result<(), FileError> {
        let keys = KeyRange::of(hours.start.saturating_mul(HOUR_MS)..hours.end.saturating_mul(HOUR_MS));
        let mut found = HourDigests::new();
        for (id, name) in self.topics()? {
            let mut rest = Some(keys);
            while let Some(range) = rest {
                let batch = self.batch(Topic { id, name: &name }, range, BATCH_BYTES)?;
                for reading in batch.readings.iter() {
                    found.entry(reading.key.0 / HOUR_MS).or_default().add(reading.digest(&name));
                }
                rest = batch.rest;
            }
        }
        match found == self.hours(hours)? {
            true => Ok(()),
            false => Err(FileError::damaged("its readings do not match their counts")),
        }
    }

    /// The first and the last arrival time of `topic`.
    pub(crate) fn period(self, topic: Topic<'_>) -> Result<Option<(i64, i64)>, FileError> {
        let extent = self.extent(topic)?;
        let sealed =
            self.block_after(topic, extent, BEFORE_ALL)?.map(|first| (first.first_ms, extent.sealed.0));
        let periods = sealed.into_iter().chain(self.unsealed_period(topic, extent)?);
        Ok(periods.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1))))
    }
}
