//! Computes the send times for a fixed message rate. Messages are assigned to publishers
//! round-robin.

/// The granularity of scheduled send times, in nanoseconds. Rounding them down to multiples of this
/// value limits how often publishers wake up, without adding a batching delay to the measured
/// latency.
const GRID: u64 = 250_000;
const SECOND: u128 = 1_000_000_000;

/// A fixed total rate, shared by all publishers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PublishSchedule {
    /// Messages per second.
    pub(crate) rate: u32,
    pub(crate) publishers: u32,
}

impl PublishSchedule {
    /// When message `sequence` of `publisher` is due, in nanoseconds since the first message.
    pub(crate) fn due(self, publisher: u32, sequence: u64) -> u64 {
        self.due_of(sequence * u64::from(self.publishers) + u64::from(publisher))
    }

    /// How many messages of `publisher` are due after `elapsed` nanoseconds.
    pub(crate) fn count(self, publisher: u32, elapsed: u64) -> u64 {
        (self.total(elapsed) + u64::from(self.publishers - 1 - publisher)) / u64::from(self.publishers)
    }

    /// How many messages all publishers together should have sent after `elapsed` nanoseconds.
    pub(crate) fn total(self, elapsed: u64) -> u64 {
        // All messages in the same `GRID` slot are due at the start of the slot.
        let until = u128::from(elapsed / GRID * GRID + GRID);
        saturate((until * u128::from(self.rate)).div_ceil(SECOND))
    }

    /// When the message with the zero-based overall index `total` is due, in nanoseconds.
    pub(crate) fn due_of(self, total: u64) -> u64 {
        saturate(u128::from(total) * SECOND / u128::from(self.rate)) / GRID * GRID
    }
}

fn saturate(number: u128) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{GRID, PublishSchedule};

    #[test]
    fn each_second_schedules_exactly_the_rate() {
        for (rate, publishers) in [(1, 1), (3, 2), (1_000, 7), (4_000, 1), (99_999, 25), (1_000_000, 1_000)] {
            let schedule = PublishSchedule { rate, publishers };
            for second in 1..4 {
                let end = second * 1_000_000_000;
                let total = schedule.total(end - 1);
                assert_eq!(total, second * u64::from(rate), "{schedule:?}");
                let counts = (0..publishers).map(|publisher| schedule.count(publisher, end - 1));
                assert_eq!(counts.sum::<u64>(), total, "{schedule:?}");
            }
        }
    }

    #[test]
    fn count_includes_a_message_from_its_due_time() {
        for (rate, publishers) in [(1, 1), (7, 3), (1_000, 4), (33_333, 25)] {
            let schedule = PublishSchedule { rate, publishers };
            for publisher in 0..publishers {
                for sequence in 0..50 {
                    let due = schedule.due(publisher, sequence);
                    assert_eq!(due % GRID, 0);
                    assert!(schedule.count(publisher, due) > sequence, "{schedule:?} {publisher} {sequence}");
                    if due > 0 {
                        assert!(schedule.count(publisher, due - 1) <= sequence, "{schedule:?} {sequence}");
                    }
                }
            }
        }
    }
}
