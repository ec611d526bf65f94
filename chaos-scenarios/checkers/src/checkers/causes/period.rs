//! Intervals of simulated time.

use crate::model::FaultWindow;
use broker_core::time::{Duration, Instant};

/// A closed interval of time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub(super) from: Instant,
    pub(super) until: Instant,
}

impl Period {
    pub(super) fn new(from: Instant, until: Instant) -> Self {
        Period { from: from.min(until), until }
    }

    /// The period of length `span` that ends at `until`.
    pub(super) fn ending(until: Instant, span: Duration) -> Self {
        Period { from: until, until }.since(span)
    }

    /// This period, beginning `span` earlier.
    pub(super) fn since(self, span: Duration) -> Self {
        let from = self.from.as_nanos().saturating_sub(span.as_nanos() as u64);
        Period { from: Instant::from_nanos(from), ..self }
    }

    pub(super) fn overlaps(self, other: Period) -> bool {
        self.from <= other.until && other.from <= self.until
    }

    pub(super) fn length(self) -> Duration {
        self.until.saturating_since(self.from)
    }

    pub(super) fn of(window: &FaultWindow<'_>) -> Self {
        Period { from: window.from, until: window.until.max(window.from) }
    }
}
