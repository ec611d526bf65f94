//! A latency histogram with fixed buckets.

use crate::base::time::Duration;
use serde::{Deserialize, Serialize};

/// The inclusive upper bounds of all buckets except the last, in microseconds.
pub const LATENCY_BOUNDS_US: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];

/// A latency histogram. Its counts are never reset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyHistogram {
    /// The number of samples in each bucket. The last bucket has no upper bound.
    pub counts: [u64; LATENCY_BOUNDS_US.len() + 1],
    /// The sum of all samples, in microseconds.
    pub sum_us: u64,
}

impl LatencyHistogram {
    /// Records one sample.
    pub fn add(&mut self, latency: Duration) {
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.counts[LATENCY_BOUNDS_US.partition_point(|bound| *bound < us)] += 1;
        self.sum_us = self.sum_us.saturating_add(us);
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, LATENCY_BOUNDS_US, LatencyHistogram};

    #[test]
    fn bucket_bounds_are_inclusive() {
        let mut latency = LatencyHistogram::default();
        for us in [0, 100, 101, 10_000_000, 10_000_001] {
            latency.add(Duration::from_micros(us));
        }
        assert_eq!((latency.counts[0], latency.counts[1]), (2, 1));
        let last = LATENCY_BOUNDS_US.len();
        assert_eq!((latency.counts[last - 1], latency.counts[last]), (1, 1));
        assert_eq!(latency.sum_us, 20_000_202);
    }
}
