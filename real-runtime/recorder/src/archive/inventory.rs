//! The summary by which two copies find the hours in which they differ.

use super::row::RowRange;
use quorate_common::admin_types::archive::ArchiveGap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The length of the periods that copies compare.
pub const HOUR_MS: i64 = 3_600_000;

/// The number of some rows, and the sum of their checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(pub i64, pub i64);

impl Digest {
    pub(super) fn add(&mut self, other: Digest) {
        *self = Digest(self.0.wrapping_add(other.0), self.1.wrapping_add(other.1));
    }
}

/// The content of a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveInventory {
    /// The digest of each hour since 1970 that has rows.
    pub hours: BTreeMap<i64, Digest>,
    /// Outside these periods, the copy has every reading. The last one has no end, unless the copy has just
    /// passed a barrier.
    pub gaps: Vec<ArchiveGap>,
    /// The time of the copy's last barrier.
    pub synced_ms: i64,
    /// Identifies the deletions, once the copy has finished them all. Only copies with the same value exchange rows.
    pub deletions: Option<u64>,
}

impl ArchiveInventory {
    /// The digest of all hours.
    pub fn total(&self) -> Digest {
        let mut total = Digest::default();
        self.hours.values().for_each(|digest| total.add(*digest));
        total
    }

    /// The periods to fetch from this copy: its runs of hours that are not `is_known`.
    pub fn ranges(&self, is_known: impl Fn(i64, Digest) -> bool) -> Vec<RowRange> {
        let (mut ranges, mut extends) = (Vec::<RowRange>::new(), false);
        for (&hour, &digest) in &self.hours {
            let (since_ms, until_ms, is_new) =
                (hour * HOUR_MS, (hour + 1) * HOUR_MS, !is_known(hour, digest));
            match ranges.last_mut() {
                Some(last) if is_new && extends => last.until_ms = until_ms,
                _ if is_new => ranges.push(RowRange { since_ms, until_ms, after: None }),
                _ => {}
            }
            extends = is_new;
        }
        ranges
    }
}
