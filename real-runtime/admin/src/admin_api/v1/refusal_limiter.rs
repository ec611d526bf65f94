//! Rate-limits the log records of refused requests, because anyone who reaches the port can cause them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_secs(60);
/// Maximum log records per IP address and period, so that one client cannot use up the total limit.
const PER_ADDRESS_MAX: u32 = 60;
/// Maximum total number of records per period.
const TOTAL_MAX: u32 = 600;

/// Counts the log records of refused requests in the current rate-limiting period.
#[derive(Debug, Default)]
pub(super) struct RefusalLimiter {
    since: Option<Instant>,
    by_address: BTreeMap<IpAddr, u32>,
    total: u32,
    suppressed: u64,
}

impl RefusalLimiter {
    /// Whether a refused request from `address` may be logged. If not, counts the log record as suppressed.
    pub(super) fn admit(&mut self, now: Instant, address: IpAddr) -> bool {
        if self.since.is_none_or(|since| now - since >= PERIOD) {
            *self = RefusalLimiter { since: Some(now), suppressed: self.suppressed, ..Self::default() };
        }
        if self.total >= TOTAL_MAX || self.by_address.get(&address) >= Some(&PER_ADDRESS_MAX) {
            self.suppressed += 1;
            return false;
        }
        self.total += 1;
        *self.by_address.entry(address).or_default() += 1;
        true
    }

    /// The number of refusals suppressed since the last call, if there are any.
    pub(super) fn take_suppressed(&mut self) -> Option<u64> {
        Some(std::mem::take(&mut self.suppressed)).filter(|count| *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, IpAddr, PERIOD, RefusalLimiter};

    #[test]
    fn refusals_are_limited_per_address_and_in_total_and_the_rest_is_counted() {
        let (mut limiter, now) = (RefusalLimiter::default(), Instant::now());
        let mut admitted =
            |now, host| (0..100).filter(|_| limiter.admit(now, IpAddr::from([192, 0, 2, host]))).count();
        assert_eq!(admitted(now, 0), 60);
        assert_eq!((1..20).map(|host| admitted(now, host)).sum::<usize>(), 540);
        assert_eq!(admitted(now + PERIOD, 0), 60);
        assert_eq!([limiter.take_suppressed(), limiter.take_suppressed()], [Some(1_440), None]);
    }
}
