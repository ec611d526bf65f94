//! The summary by which two copies find the hours in which they differ.

use super::gaps::ArchiveGap;
use super::row::{LATEST_MS, Row, RowRange};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The length of the periods that copies compare.
pub const HOUR_MS: i64 = 3_600_000;
/// A store compresses the readings of each day in UTC together.
pub const DAY_MS: i64 = 24 * HOUR_MS;
/// One step of a scrub ends with the day in which it reaches the first number of rows, or with the hour in which it
/// reaches the second.
const SCRUB_ROWS: [i64; 2] = [20_000, 2_000_000];

/// The digest of each hour since 1970 that has rows.
pub type HourDigests = BTreeMap<i64, Digest>;

/// The number of some rows, and the sum of their checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(pub i64, pub i64);

impl Digest {
    /// The digest of one row.
    pub fn of(row: &Row) -> Self {
        Digest(1, row.checksum().into())
    }

    /// The digest of the hours before `end`.
    pub(crate) fn before(hours: &HourDigests, end: i64) -> Self {
        let mut total = Digest::default();
        hours.range(..end).for_each(|(_, digest)| total.add(*digest));
        total
    }

    /// Includes the rows of `other`.
    pub fn add(&mut self, other: Digest) {
        *self = Digest(self.0.wrapping_add(other.0), self.1.wrapping_add(other.1));
    }
}

/// The hours of the step of a scrub that begins at `first`. The last step ends at `i64::MAX`.
pub fn scrub_step(hours: &HourDigests, first: i64) -> Range<i64> {
    let (mut rows, mut previous) = (0_i64, first);
    let is_beyond = |(hour, digest): &(&i64, &Digest)| {
        let is_full = ends_step(rows, std::mem::replace(&mut previous, **hour), **hour);
        rows = rows.saturating_add(digest.0);
        is_full
    };
    first..hours.range(first..).find(is_beyond).map_or(i64::MAX, |(hour, _)| *hour)
}

/// Whether a step that has `rows` up to the hour `last` ends before the hour `next`.
fn ends_step(rows: i64, last: i64, next: i64) -> bool {
    rows >= SCRUB_ROWS[usize::from(last / 24 == next / 24)]
}

/// The content of a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveInventory {
    /// The digests of its rows.
    pub hours: HourDigests,
    /// Outside these periods, the copy has every reading. The last one has no end, unless the copy has just
    /// passed a barrier.
    pub gaps: Vec<ArchiveGap>,
    /// The IDs of the imports whose readings the rows and the gaps account for.
    pub imports: Vec<u64>,
    /// The time of the copy's last barrier.
    pub synced_ms: i64,
    /// Identifies the deletions, once the copy has finished them all. Only copies with the same value exchange rows.
    pub deletions: Option<u64>,
}

impl ArchiveInventory {
    /// Whether all times are possible.
    pub(crate) fn is_valid(&self) -> bool {
        self.gaps.iter().all(ArchiveGap::is_valid)
            && self.hours.keys().all(|hour| (0..=LATEST_MS / HOUR_MS).contains(hour))
    }

    /// The periods to fetch from this copy: its runs of hours that are not `is_known`. None is longer than a step of
    /// the scrub, because the copy verifies each.
    pub fn ranges(&self, is_known: impl Fn(i64, Digest) -> bool) -> Vec<RowRange> {
        // The number of rows in the last range, unless it has ended.
        let (mut ranges, mut rows) = (Vec::<RowRange>::new(), None);
        for (&hour, &digest) in &self.hours {
            let (since_ms, until_ms) = (hour * HOUR_MS, (hour + 1) * HOUR_MS);
            rows = match (ranges.last_mut(), rows) {
                _ if is_known(hour, digest) => None,
                (Some(last), Some(rows)) if !ends_step(rows, last.until_ms / HOUR_MS - 1, hour) => {
                    last.until_ms = until_ms;
                    Some(digest.0.saturating_add(rows))
                }
                _ => {
                    ranges.push(RowRange { since_ms, until_ms, after: None });
                    Some(digest.0)
                }
            };
        }
        ranges
    }
}
