//! The adaptive read budget of a client. A publish of a few bytes can fan out to thousands of
//! subscribers, and blocks all other clients while the core processes it. So a client whose reads
//! take long to process gets smaller reads.

use std::time::Duration;

/// Target limit on the time that the core spends processing one read.
const WORK_MAX: Duration = Duration::from_millis(5);
/// Minimum read size in bytes.
const BYTES_MIN: usize = 256;
/// Maximum read size in bytes.
const BYTES_MAX: usize = 64 << 10;

/// The maximum number of bytes to read from a client in one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadBudget(usize);

impl ReadBudget {
    /// The maximum budget, which every connection starts with.
    pub(super) const FULL: ReadBudget = ReadBudget(BYTES_MAX);

    pub(super) fn bytes(self) -> usize {
        self.0
    }

    /// Adapts the budget, given that processing `bytes` took `work`. Returns true if that exceeded
    /// the time limit.
    pub(super) fn adapt(&mut self, bytes: usize, work: Duration) -> bool {
        let is_long = work > WORK_MAX;
        if is_long {
            let affordable = bytes as u128 * WORK_MAX.as_nanos() / work.as_nanos();
            self.0 = (affordable as usize).clamp(BYTES_MIN, BYTES_MAX);
        } else if work < WORK_MAX / 4 {
            self.0 = (self.0 * 2).min(BYTES_MAX);
        }
        is_long
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MIN, Duration, ReadBudget, WORK_MAX};

    #[test]
    fn expensive_reads_shrink_the_budget() {
        let mut read_budget = ReadBudget::FULL;
        assert!(read_budget.adapt(60_000, WORK_MAX * 10));
        assert_eq!(read_budget.bytes(), 6_000);
        assert!(!read_budget.adapt(6_000, WORK_MAX));
        assert_eq!(read_budget.bytes(), 6_000);
        assert!(read_budget.adapt(6_000, WORK_MAX * 10_000));
        assert_eq!(read_budget.bytes(), BYTES_MIN);
    }

    #[test]
    fn cheap_reads_restore_the_full_budget() {
        let mut read_budget = ReadBudget(BYTES_MIN);
        for _ in 0..8 {
            assert!(!read_budget.adapt(read_budget.bytes(), Duration::ZERO));
        }
        assert_eq!(read_budget, ReadBudget::FULL);
    }
}
