//! Tracks the sequence numbers received from one publisher, to detect lost and duplicate messages.

use std::collections::BTreeMap;

/// Maximum number of tracked gaps. Beyond it, the oldest gap counts as permanently lost.
const GAPS_MAX: usize = 1_000;

/// The sequence numbers that one subscriber, or one shared subscription group, has received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SequenceTracker {
    /// The highest received sequence number plus one.
    next: u64,
    /// The missing ranges below `next`, as a map from start (inclusive) to end (exclusive).
    gaps: BTreeMap<u64, u64>,
    /// The number of missing messages whose ranges were dropped from `gaps` to bound its size. They
    /// count as lost.
    evicted: u64,
}

/// How a message relates to the messages received before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArrivalOrder {
    /// The message has the highest sequence number so far. Holds the number of skipped sequence
    /// numbers plus one.
    Next(u64),
    /// The message arrived out of order, after one with a higher sequence number.
    Late,
    /// A duplicate.
    Duplicate,
}

impl SequenceTracker {
    /// Records a received sequence number.
    pub(crate) fn record(&mut self, sequence: u64) -> ArrivalOrder {
        if sequence >= self.next {
            let advanced = sequence + 1 - self.next;
            if advanced > 1 {
                self.gaps.insert(self.next, sequence);
                if self.gaps.len() > GAPS_MAX
                    && let Some((begin, end)) = self.gaps.pop_first()
                {
                    self.evicted += end - begin;
                }
            }
            self.next = sequence + 1;
            return ArrivalOrder::Next(advanced);
        }
        match self.gaps.range(..=sequence).next_back() {
            Some((&begin, &end)) if sequence < end => {
                self.gaps.remove(&begin);
                if begin < sequence {
                    self.gaps.insert(begin, sequence);
                }
                if sequence + 1 < end {
                    self.gaps.insert(sequence + 1, end);
                }
                ArrivalOrder::Late
            }
            _ => ArrivalOrder::Duplicate,
        }
    }

    /// How many of the first `sent` messages have not arrived.
    pub(crate) fn lost(&self, sent: u64) -> u64 {
        let in_gaps: u64 = self.gaps.iter().map(|(begin, end)| end - begin).sum();
        self.evicted + in_gaps + sent.saturating_sub(self.next)
    }
}

#[cfg(test)]
mod tests {
    use super::{ArrivalOrder, GAPS_MAX, SequenceTracker};

    fn record(numbers: &[u64]) -> (SequenceTracker, Vec<ArrivalOrder>) {
        let mut arrivals = SequenceTracker::default();
        let outcomes = numbers.iter().map(|number| arrivals.record(*number)).collect();
        (arrivals, outcomes)
    }

    #[test]
    fn in_order_messages_leave_no_gaps() {
        let (arrivals, outcomes) = record(&[0, 1, 2]);
        assert_eq!(outcomes, [ArrivalOrder::Next(1); 3]);
        assert_eq!((arrivals.lost(3), arrivals.lost(5)), (0, 2));
    }

    #[test]
    fn gap_counts_as_lost_until_filled_in_any_order() {
        let (arrivals, outcomes) = record(&[0, 6, 3, 1, 5, 3, 6]);
        let (late, duplicate) = (ArrivalOrder::Late, ArrivalOrder::Duplicate);
        assert_eq!(
            outcomes,
            [ArrivalOrder::Next(1), ArrivalOrder::Next(6), late, late, late, duplicate, duplicate]
        );
        // Sequence numbers 2 and 4 have not arrived.
        assert_eq!(arrivals.lost(7), 2);
        let (arrivals, _) = record(&[0, 6, 3, 1, 5, 4, 2]);
        assert_eq!(arrivals, SequenceTracker { next: 7, ..SequenceTracker::default() });
    }

    #[test]
    fn many_gaps_take_bounded_memory_and_are_still_counted() {
        let odd_numbers: Vec<u64> = (0..10_000).map(|number| number * 2 + 1).collect();
        let (arrivals, _) = record(&odd_numbers);
        assert_eq!((arrivals.gaps.len(), arrivals.lost(20_000)), (GAPS_MAX, 10_000));
    }
}
