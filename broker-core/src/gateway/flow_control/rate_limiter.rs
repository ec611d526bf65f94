//! Per-client rate limiting with token buckets. A client that exceeds its publish rate or byte rate
//! is throttled by pausing reads, so no packets are lost and other clients are not delayed.

use crate::api::RateLimits;
use crate::base::lazy_box::StaticEmpty;
use crate::base::time::{Duration, Instant};

/// The burst allowance, as a duration: at a rate of N per second, a client may send N at once.
const BURST: Duration = Duration::from_secs(1);

/// A client's token buckets, each stored as the time at which it will be full again.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    publishes: Instant,
    bytes: Instant,
    is_reported: bool,
}

impl StaticEmpty for RateLimiter {
    const NOTHING: &'static Self =
        &RateLimiter { publishes: Instant::ZERO, bytes: Instant::ZERO, is_reported: false };
}

impl RateLimiter {
    /// Charges one PUBLISH to the publish rate.
    pub(crate) fn charge_publish(&mut self, rates: RateLimits, now: Instant) {
        self.publishes = charge(self.publishes, 1, rates.publishes_per_s, now);
    }

    /// Charges `count` bytes to the byte rate.
    pub(crate) fn charge_bytes(&mut self, count: u64, rates: RateLimits, now: Instant) {
        self.bytes = charge(self.bytes, count, rates.bytes_per_s, now);
    }

    /// Whether both buckets are full.
    pub(super) fn is_full(&self, now: Instant) -> bool {
        self.full_at().0 <= now
    }

    /// Fills both buckets.
    pub(super) fn refill(&mut self) {
        (self.publishes, self.bytes) = (Instant::ZERO, Instant::ZERO);
    }

    /// Whether the client has used up its burst allowance.
    pub(crate) fn is_exceeded(&self, now: Instant) -> bool {
        self.full_at().0.saturating_since(now) > BURST
    }

    /// Returns when to resume reading from a client that [exceeds](Self::is_exceeded) its limits, and
    /// the name of the limit. Half of the burst allowance is free by then, so that the client is not
    /// paused again immediately.
    pub(super) fn resume_at(&self, now: Instant) -> (Instant, &'static str) {
        let (full_at, limit) = self.full_at();
        (now + (full_at.saturating_since(now) - BURST / 2), limit)
    }

    /// Returns the time at which both buckets are full again, and the name of the limit that
    /// refills last.
    fn full_at(&self) -> (Instant, &'static str) {
        let publishes = (self.publishes, "publishes_per_second_max");
        publishes.max((self.bytes, "bytes_per_second_max"))
    }

    /// Returns true on the first call only, so that throttling is logged once for each connection.
    pub(crate) fn take_first_report(&mut self) -> bool {
        !std::mem::replace(&mut self.is_reported, true)
    }
}

/// Returns a bucket's new refill time after charging `count` units at `per_s` units per second. A
/// rate of 0 means unlimited.
fn charge(full_at: Instant, count: u64, per_s: u32, now: Instant) -> Instant {
    if per_s == 0 {
        return full_at;
    }
    full_at.max(now) + Duration::from_nanos(count.saturating_mul(1_000_000_000) / u64::from(per_s))
}
