//! Puts readings into the blocks of their topic. No block extends beyond one day in UTC.

use super::Store;
use crate::archive::block_index::BlockHeader;
use crate::archive::error::FileError;
use crate::archive::extent::Extent;
use crate::archive::readings::{BEFORE_ALL, Key, Reading, key_before, merged};
use crate::archive::tables::Topic;
use broker_core::internal::archive::DAY_MS;

/// A topic is sealed at this size, and its blocks have up to twice as much. Larger ones hardly compress better.
pub(super) const BLOCK_BYTES: i64 = 64 << 10;

impl Store {
    /// Adds `readings`, which are sorted and in no block yet.
    pub(super) fn seal(
        &mut self,
        topic: Topic<'_>,
        extent: &mut Extent,
        mut readings: &[Reading<'_>],
    ) -> Result<(), FileError> {
        while let Some(&Reading { key, .. }) = readings.first() {
            let (tables, day) = (self.tables(), key.0 / DAY_MS);
            let next = tables.block_after(topic, *extent, key_before(key))?;
            let after = next.map_or(extent.sealed, |next| next.after);
            let (count, old) = if let Some(block) = next.filter(|block| block.first_ms <= key.0) {
                (readings.partition_point(|it| it.key <= block.last), Some(block))
            } else {
                let end_ms = next.map_or(i64::MAX, |next| next.first_ms).min((day + 1) * DAY_MS);
                let mut previous = None;
                if after != BEFORE_ALL && after.0 / DAY_MS == day {
                    previous = tables.block_after(topic, *extent, key_before(after))?;
                }
                (
                    readings.partition_point(|it| it.key.0 < end_ms),
                    previous.filter(|it| it.bytes < BLOCK_BYTES / 2),
                )
            };
            let existing = old.map(|old| tables.read_block(topic, &old)).transpose()?.unwrap_or_default();
            let new = readings[..count].iter().map(|it| Reading { stored_time: Some(it.measured()), ..*it });
            let all = Vec::from_iter(merged(existing.iter(), new));
            self.replace_block(topic, extent, old.ok_or(after), &all)?;
            readings = &readings[count..];
        }
        Ok(())
    }

    /// Puts any number of `readings` of one day in the `place` of a block, or else behind the block that ends at a key.
    pub(super) fn replace_block(
        &mut self,
        topic: Topic<'_>,
        extent: &mut Extent,
        place: Result<BlockHeader, Key>,
        readings: &[Reading<'_>],
    ) -> Result<(), FileError> {
        let (mut after, end) = place.map_or_else(|after| (after, after), |old| (old.after, old.last));
        let successor = self.tables().block_after(topic, *extent, end)?;
        if let Ok(old) = place {
            self.tables().delete_block(topic, &old)?;
            self.count_block(&old, -1);
        }
        for piece in pieces(readings) {
            let header = self.tables().write_block(topic, after, piece)?;
            self.count_block(&header, 1);
            (after, extent.delay_ms) = (header.last, extent.delay_ms.max(header.delay_ms));
        }
        match successor {
            Some(mut successor) if after != end => {
                successor.after = after;
                self.tables().save_header(topic, &successor)?;
            }
            Some(_) => {}
            None => extent.sealed = after,
        }
        Ok(())
    }

    /// Accounts for a block that was added if `sign` is 1, or deleted if it is -1.
    fn count_block(&mut self, header: &BlockHeader, sign: i64) {
        if let Some(totals) = &mut self.totals {
            totals.sealed_rows = totals.sealed_rows.saturating_add_signed(sign * header.rows);
            totals.sealed_bytes =
                totals.sealed_bytes.saturating_add_signed(sign * header.stored_bytes() as i64);
        }
        // The second term stands for the time of the compression.
        self.step_bytes += header.stored_bytes() as usize + header.bytes as usize / 8;
    }
}

/// Cuts `readings` into pieces of about equal size, none of which is needlessly below [`BLOCK_BYTES`].
fn pieces<'s, 'a>(mut readings: &'s [Reading<'a>]) -> impl Iterator<Item = &'s [Reading<'a>]> {
    let total: usize = readings.iter().map(|reading| reading.bytes()).sum();
    let piece_bytes = total.div_ceil((total / BLOCK_BYTES as usize).max(1));
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let has_room = |reading: &&Reading<'_>| {
            let has_room = bytes < piece_bytes;
            bytes += reading.bytes();
            has_room
        };
        let count = readings.iter().take_while(has_room).count();
        readings.split_off(..count).filter(|piece| !piece.is_empty())
    })
}
