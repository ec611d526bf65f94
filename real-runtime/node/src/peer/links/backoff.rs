//! Exponential backoff with jitter between the attempts to dial one member.

use broker_core::internal::base::rng::Rng;
use std::time::Duration;

/// The first delay. Each further delay is twice as long.
const DELAY_MIN: Duration = Duration::from_millis(50);
/// The longest delay.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The reconnect backoff for one member.
#[derive(Debug)]
pub(super) struct Backoff {
    delay: Duration,
    /// Whether one delay may be skipped because the member has dialled this node. Only one skip is
    /// allowed, because otherwise two members whose connections keep failing would trigger each
    /// other's dials forever.
    pub(super) may_skip: bool,
}

impl Default for Backoff {
    fn default() -> Self {
        Backoff { delay: DELAY_MIN, may_skip: true }
    }
}

impl Backoff {
    /// Returns a random delay between half and all of the current backoff, then doubles the backoff
    /// up to its limit. The jitter keeps two members from dialling in lockstep.
    pub(super) fn next_delay(&mut self, rng: &mut Rng) -> Duration {
        let half_us = u64::try_from(self.delay.as_micros() / 2).expect("the delay is at most one second");
        self.delay = (2 * self.delay).min(DELAY_MAX);
        Duration::from_micros(half_us + rng.below(half_us + 1))
    }
}
