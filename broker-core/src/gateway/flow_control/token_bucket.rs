//! Token buckets for one client's publish rate and byte rate.

use crate::api::RateLimits;
use crate::base::lazy_box::Empty;
use crate::base::time::{Duration, Instant};

/// A client's token buckets, each stored as the time at which it will be full again.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    publishes: Instant,
    bytes: Instant,
    is_told: bool,
}

impl Empty for RateLimiter {
    const NOTHING: &'static Self =
        &RateLimiter { publishes: Instant::ZERO, bytes: Instant::ZERO, is_told: false };
}

impl RateLimiter {
    /// Charges one PUBLISH to the publish rate.
    pub(crate) fn publish(&mut self, rates: RateLimits, now: Instant) {
        self.publishes = spend(self.publishes, 1, rates.publishes_per_s, now);
    }

    /// Charges `count` bytes to the byte rate.
    pub(crate) fn bytes(&mut self, count: u64, rates: RateLimits, now: Instant) {
        self.bytes = spend(self.bytes, count, rates.bytes_per_s, now);
    }

    /// Returns the time at which both buckets are full again, and the name of the limit that
    /// refills last.
    pub(crate) fn until(&self) -> (Instant, &'static str) {
        let publishes = (self.publishes, "publishes_per_second_max");
        publishes.max((self.bytes, "bytes_per_second_max"))
    }

    /// Returns true on the first call only, so that throttling is logged once for each connection.
    pub(crate) fn take_first_report(&mut self) -> bool {
        !std::mem::replace(&mut self.is_told, true)
    }
}

/// Returns a bucket's new refill time after charging `count` units at `per_s` units per second. A
/// rate of 0 means unlimited.
fn spend(until: Instant, count: u64, per_s: u32, now: Instant) -> Instant {
    if per_s == 0 {
        return until;
    }
    until.max(now) + Duration::from_nanos(count.saturating_mul(1_000_000_000) / u64::from(per_s))
}
