//! Estimates the size of the next snapshot, so that disk space can be kept free for it.
//!
//! Records are opaque here. The estimate assumes that every byte logged since the last snapshot is
//! still part of the state, and each new snapshot corrects it.

use crate::base::ids::Lsn;
use std::collections::VecDeque;

/// An estimate of the next snapshot's size: the last snapshot's size plus the bytes logged since.
#[derive(Debug)]
pub(super) struct SnapshotEstimate {
    snapshot_bytes: u64,
    /// Bytes logged since the log was opened, including recovered records.
    logged_bytes: u64,
    /// The value that `logged_bytes` had at the last record of the latest snapshot, or a lower
    /// bound.
    covered_bytes: u64,
    /// Samples of `logged_bytes` by LSN. They show how many logged bytes a snapshot covers when
    /// more records were appended before the snapshot was stored.
    samples: VecDeque<(Lsn, u64)>,
    sample_step_bytes: u64,
    last: Lsn,
}

impl SnapshotEstimate {
    /// Creates the estimate for an empty log. The log size is sampled every `sample_step_bytes`, so
    /// the estimate may be too high by about that much.
    pub(super) fn new(sample_step_bytes: u64) -> Self {
        SnapshotEstimate {
            snapshot_bytes: 0,
            logged_bytes: 0,
            covered_bytes: 0,
            samples: VecDeque::new(),
            sample_step_bytes,
            last: Lsn(0),
        }
    }

    /// The estimated size of a snapshot taken now.
    pub(super) fn bytes(&self) -> u64 {
        self.snapshot_bytes + self.logged_bytes - self.covered_bytes
    }

    /// Accounts for appended records up to `last`, which added `bytes` to the log.
    pub(super) fn on_append(&mut self, last: Lsn, bytes: u64) {
        self.last = last;
        self.logged_bytes += bytes;
        let sampled = self.samples.back().map_or(self.covered_bytes, |(_, logged)| *logged);
        if self.logged_bytes - sampled >= self.sample_step_bytes {
            self.samples.push_back((last, self.logged_bytes));
        }
    }

    /// Corrects the estimate: a snapshot up to record `upto` has size `bytes`. Also called if that
    /// snapshot cannot be stored.
    pub(super) fn on_snapshot(&mut self, upto: Lsn, bytes: u64) {
        self.snapshot_bytes = bytes;
        while let Some((_, logged)) = self.samples.pop_front_if(|(lsn, _)| *lsn <= upto) {
            self.covered_bytes = logged;
        }
        if upto >= self.last {
            self.covered_bytes = self.logged_bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Lsn, SnapshotEstimate};

    #[test]
    fn records_after_a_snapshot_still_count_when_it_is_stored() {
        let mut estimate = SnapshotEstimate::new(200);
        (1..=10).for_each(|lsn| estimate.on_append(Lsn(lsn), 100));
        assert_eq!(estimate.bytes(), 1_000);
        estimate.on_snapshot(Lsn(6), 50);
        assert_eq!(estimate.bytes(), 450);
        estimate.on_snapshot(Lsn(7), 50);
        assert_eq!(estimate.bytes(), 450, "between two samples the estimate is an upper bound");
        estimate.on_append(Lsn(11), 100);
        estimate.on_snapshot(Lsn(11), 70);
        assert_eq!(estimate.bytes(), 70);
    }
}
