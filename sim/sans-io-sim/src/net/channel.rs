//! One direction of the link between two nodes: the frames in transit, and how the network affects
//! them.

use super::pipe::{Payload, Pipe, Segment};
use crate::time::{Duration, Instant};

/// The state of the network from one node to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFaults {
    /// How much longer a frame takes.
    pub extra: Duration,
    /// Nothing arrives, and a router may forget the link.
    pub blocked: bool,
    /// Nothing arrives until this is over.
    pub clogged: bool,
    /// The bandwidth in bytes per millisecond, if it is lower than usual.
    pub bytes_per_ms: Option<u64>,
}

impl LinkFaults {
    /// Whether nothing arrives.
    pub const fn is_closed(self) -> bool {
        self.blocked || self.clogged
    }

    /// How long the network needs to send `bytes`, if its usual bandwidth is `bytes_per_ms`.
    pub(super) fn take_time(self, bytes_per_ms: u64, bytes: usize) -> Duration {
        let rate = self.bytes_per_ms.map_or(bytes_per_ms, |less| less.min(bytes_per_ms));
        Duration::from_nanos((bytes as u64).saturating_mul(1_000_000) / rate.max(1))
    }
}

/// One direction of the link between two nodes.
#[derive(Debug)]
pub(super) struct Channel<T> {
    pub(super) faults: LinkFaults,
    pub(super) pipe: Pipe<T>,
    /// A router forgot the link. Nothing arrives over it any more, and nobody is told.
    pub(super) black_holed: bool,
    /// When the network has sent everything that was handed to it.
    pub(super) free_at: Instant,
}

impl<T> Default for Channel<T> {
    fn default() -> Self {
        let (faults, pipe) = (LinkFaults::default(), Pipe::default());
        Channel { faults, pipe, black_holed: false, free_at: Instant::ZERO }
    }
}

impl<T: Payload> Channel<T> {
    /// What arrives now.
    pub(super) fn take(&mut self, now: Instant) -> Option<Segment<T>> {
        if self.is_held() { None } else { self.pipe.take(now) }
    }

    /// Whether nothing arrives, although there may be frames in transit.
    pub(super) fn is_held(&self) -> bool {
        self.black_holed || self.faults.is_closed()
    }

    /// The state of the network changes. If the bandwidth rises, the frames in transit arrive
    /// sooner. Returns the previous state.
    pub(super) fn set_faults(&mut self, now: Instant, bytes_per_ms: u64, faults: LinkFaults) -> LinkFaults {
        let before = std::mem::replace(&mut self.faults, faults);
        let rate = |faults: LinkFaults| faults.bytes_per_ms.unwrap_or(u64::MAX);
        if rate(faults) > rate(before) {
            let free_at = self.pipe.reschedule(now, |bytes| faults.take_time(bytes_per_ms, bytes));
            self.free_at = self.free_at.min(free_at);
        }
        before
    }
}
