//! The adaptive read budget of a client. A message to thousands of subscribers is only a few bytes
//! but takes long to process, and blocks all other clients meanwhile.

use std::time::Duration;

/// Target limit on the time that the core spends processing one read.
const WORK_MAX: Duration = Duration::from_millis(5);
/// Minimum read size in bytes.
const LEAST: usize = 256;
/// Maximum read size in bytes.
const MOST: usize = 64 << 10;

/// The maximum number of bytes to read from a client in one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadBudget(usize);

impl ReadBudget {
    /// The maximum budget, which every connection starts with.
    pub(super) const FULL: ReadBudget = ReadBudget(MOST);

    pub(super) fn bytes(self) -> usize {
        self.0
    }

    /// Adapts the budget, given that processing `bytes` took `work`. Returns true if that exceeded
    /// the time limit.
    pub(super) fn learn(&mut self, bytes: usize, work: Duration) -> bool {
        let is_long = work > WORK_MAX;
        if is_long {
            let affordable = bytes as u128 * WORK_MAX.as_nanos() / work.as_nanos();
            self.0 = (affordable as usize).clamp(LEAST, MOST);
        } else if work < WORK_MAX / 4 {
            self.0 = (self.0 * 2).min(MOST);
        }
        is_long
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, LEAST, ReadBudget, WORK_MAX};

    #[test]
    fn expensive_reads_shrink_the_budget() {
        let mut portion = ReadBudget::FULL;
        assert!(portion.learn(60_000, WORK_MAX * 10));
        assert_eq!(portion.bytes(), 6_000);
        assert!(!portion.learn(6_000, WORK_MAX));
        assert_eq!(portion.bytes(), 6_000);
        assert!(portion.learn(6_000, WORK_MAX * 10_000));
        assert_eq!(portion.bytes(), LEAST);
    }

    #[test]
    fn cheap_reads_restore_the_full_budget() {
        let mut portion = ReadBudget(LEAST);
        for _ in 0..8 {
            assert!(!portion.learn(portion.bytes(), Duration::ZERO));
        }
        assert_eq!(portion, ReadBudget::FULL);
    }
}
