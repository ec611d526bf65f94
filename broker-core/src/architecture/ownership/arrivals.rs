//! The arrival times of log entries on this node's monotonic clock. An entry may be applied long
//! after it arrived, so a follower needs the arrival time to estimate the current shard time from
//! the entry's timestamp.

use crate::base::ids::LogIndex;
use crate::base::time::Instant;
use std::collections::VecDeque;

/// Arrival times of entries that are not applied yet. The time is unknown for entries that were
/// on disk at the start, that waited in a socket while the process was suspended, or that a
/// follower received while catching up.
#[derive(Debug, Default)]
pub(super) struct EntryArrivalTimes {
    /// Runs of entries that arrived together, oldest first: the last index of each run, and its
    /// arrival time if known.
    runs: VecDeque<(LogIndex, Option<Instant>)>,
}

impl EntryArrivalTimes {
    /// Creates the tracker for a log whose last index at startup is `last`.
    pub(super) fn new(last: LogIndex) -> Self {
        EntryArrivalTimes { runs: VecDeque::from([(last, None)]) }
    }

    /// Records the arrival of entries `first` to `last`, which replace all entries from `first` on.
    pub(super) fn record(&mut self, (first, last): (LogIndex, LogIndex), at: Option<Instant>) {
        let mut replaced = None;
        while let Some(run) = self.runs.pop_back_if(|(end, _)| *end >= first) {
            replaced = Some(run.1);
        }
        if let Some(when) = replaced {
            self.runs.push_back((LogIndex(first.0 - 1), when));
        }
        self.runs.push_back((last, at));
    }

    /// Discards the arrival times of the entries up to `index`.
    pub(super) fn invalidate_through(&mut self, index: LogIndex) {
        while self.runs.pop_front_if(|(end, _)| *end <= index).is_some() {}
        self.runs.push_front((index, None));
    }

    /// Returns the arrival time of the entry at `index`, and discards earlier runs.
    pub(super) fn take(&mut self, index: LogIndex) -> Option<Instant> {
        while self.runs.pop_front_if(|(end, _)| *end < index).is_some() {}
        self.runs.front().and_then(|(_, when)| *when)
    }
}

#[cfg(test)]
mod tests {
    use super::{EntryArrivalTimes, Instant, LogIndex};

    #[test]
    fn overwritten_entry_takes_latest_arrival_time() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut arrivals = EntryArrivalTimes::new(LogIndex(3));
        arrivals.record((LogIndex(4), LogIndex(6)), Some(at(10)));
        arrivals.record((LogIndex(7), LogIndex(7)), Some(at(20)));
        // A new leader overwrites the entries from index 6 on.
        arrivals.record((LogIndex(6), LogIndex(8)), Some(at(30)));
        let taken = [2, 3, 4, 5, 6, 7, 8].map(|index| arrivals.take(LogIndex(index)));
        let (old, young) = (Some(at(10)), Some(at(30)));
        assert_eq!(taken, [None, None, old, old, young, young, young]);
        assert_eq!(arrivals.take(LogIndex(9)), None);
    }

    #[test]
    fn invalidation_splits_a_run() {
        let at = Some(Instant::from_millis(10));
        let mut arrivals = EntryArrivalTimes::new(LogIndex(3));
        arrivals.record((LogIndex(4), LogIndex(6)), at);
        arrivals.invalidate_through(LogIndex(5));
        assert_eq!([4, 5, 6].map(|index| arrivals.take(LogIndex(index))), [None, None, at]);
    }
}
