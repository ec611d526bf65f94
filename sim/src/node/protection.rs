//! The overload protection that the runtime applies to the core: memory pressure and rate limits.

use crate::scenario::FaultKind;
use broker_core::time::{Duration, Instant};
use broker_core::{Broker, MemoryPressure, RateLimits};

/// The interval at which the runtime tells the broker core again that memory is exhausted.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// The memory pressure and rate limits that a node's active faults impose on the core.
#[derive(Debug, Default)]
pub(super) struct InjectedLimits {
    memory: MemoryPressure,
    rates: RateLimits,
    /// When to report the memory pressure and the rate limits to the core next.
    report_at: Option<Instant>,
}

impl InjectedLimits {
    /// Derives memory pressure and rate limits from the node's `active` faults. The latest rate limit
    /// applies.
    pub(super) fn set<'a>(&mut self, active: impl Iterator<Item = &'a FaultKind>) {
        let (mut memory, mut rates) = (MemoryPressure::Ample, RateLimits::default());
        for kind in active {
            match *kind {
                FaultKind::MemoryPressure { exhausted: true, .. } => memory = MemoryPressure::Full,
                FaultKind::MemoryPressure { .. } => memory = memory.max(MemoryPressure::Short),
                FaultKind::RateLimit { publishes_per_s, bytes_per_s, .. } => {
                    rates = RateLimits { publishes_per_s, bytes_per_s };
                }
                _ => {}
            }
        }
        if (memory, rates) != (self.memory, self.rates) {
            *self = InjectedLimits { memory, rates, report_at: Some(Instant::ZERO) };
        }
    }

    /// Reports new rate limits or memory pressure to the core, and repeats that while memory is exhausted.
    pub(super) fn report(&mut self, broker: &mut dyn Broker, now: Instant) {
        if self.report_at.take_if(|at| *at <= now).is_some() {
            broker.set_rate_limits(self.rates);
            broker.set_memory(now, self.memory);
            self.report_at = (self.memory == MemoryPressure::Full).then(|| now + REPORT_INTERVAL);
        }
    }
}
