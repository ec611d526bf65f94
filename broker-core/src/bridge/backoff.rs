//! Chooses the time and the address of a bridge's next connection attempt.

use super::config::BridgeConfig;
use crate::base::rng::Rng;
use crate::base::time::{Duration, Instant};

/// Exponential backoff with jitter. The delay doubles after each round through all addresses.
#[derive(Debug)]
pub(super) struct Backoff {
    rng: Rng,
    failures: usize,
    pub(super) retry_at: Instant,
}

impl Backoff {
    pub(super) fn new(rng: Rng) -> Self {
        Backoff { rng, failures: 0, retry_at: Instant::ZERO }
    }

    /// The index of the current or next attempt's address.
    pub(super) fn address(&self, config: &BridgeConfig) -> usize {
        self.failures % config.addresses.len()
    }

    /// The current delay, without jitter.
    pub(super) fn delay(&self, config: &BridgeConfig) -> Duration {
        let rounds = (self.failures / config.addresses.len()).min(31);
        config.backoff_min.saturating_mul(1 << rounds).min(config.backoff_max)
    }

    /// Schedules the next attempt. If the lost connection `was_stable`, starts over with the first address.
    pub(super) fn on_failure(&mut self, config: &BridgeConfig, was_stable: bool, now: Instant) {
        if was_stable {
            self.failures = 0;
        }
        let percent = self.rng.between(50, 100) as u32;
        self.retry_at = now + self.delay(config) / 100 * percent;
        self.failures += usize::from(!was_stable);
    }

    /// Schedules another attempt at the same address, after the shortest delay.
    pub(super) fn retry_soon(&mut self, config: &BridgeConfig, now: Instant) {
        self.failures = self.address(config);
        self.retry_at = now + config.backoff_min;
    }
}
