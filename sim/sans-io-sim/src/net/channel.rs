//! One direction of the link between two nodes: the frames in transit, and how the network affects
//! them.

use super::pipe::{PipeSegment, SimPipe, SizedPayload};
use crate::time::{Duration, Instant};

/// The combined effect of the active faults on the network from one node to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFaults {
    /// The extra latency of each frame.
    pub extra: Duration,
    /// Whether a partition blocks all frames in this direction. A router may then drop the connection's
    /// state.
    pub blocked: bool,
    /// Frames are held back until the fault ends.
    pub clogged: bool,
    /// The bandwidth in bytes per millisecond, if it is lower than usual.
    pub bytes_per_ms: Option<u64>,
}

impl LinkFaults {
    /// Whether a fault blocks or holds back all frames in this direction.
    pub const fn is_closed(self) -> bool {
        self.blocked || self.clogged
    }

    /// The time to transmit `bytes`, if the bandwidth without faults is `bytes_per_ms`.
    pub(super) fn transmission_time(self, bytes_per_ms: u64, bytes: usize) -> Duration {
        let rate = self.bytes_per_ms.map_or(bytes_per_ms, |less| less.min(bytes_per_ms));
        Duration::from_nanos((bytes as u64).saturating_mul(1_000_000) / rate.max(1))
    }
}

/// One direction of the link between two nodes.
#[derive(Debug)]
pub(super) struct LinkChannel<T> {
    pub(super) faults: LinkFaults,
    pub(super) pipe: SimPipe<T>,
    /// A router dropped the connection's state. All traffic is discarded, and neither end is
    /// notified.
    pub(super) black_holed: bool,
    /// The time at which all queued frames have been transmitted.
    pub(super) free_at: Instant,
}

impl<T> Default for LinkChannel<T> {
    fn default() -> Self {
        let (faults, pipe) = (LinkFaults::default(), SimPipe::default());
        LinkChannel { faults, pipe, black_holed: false, free_at: Instant::ZERO }
    }
}

impl<T: SizedPayload> LinkChannel<T> {
    /// Takes the next segment that has arrived by `now`.
    pub(super) fn take(&mut self, now: Instant) -> Option<PipeSegment<T>> {
        if self.is_held() { None } else { self.pipe.take(now) }
    }

    /// Whether delivery in this direction is suspended, even for frames that are already in transit.
    pub(super) fn is_held(&self) -> bool {
        self.black_holed || self.faults.is_closed()
    }

    /// Applies new faults. If the bandwidth rises, the frames in transit arrive sooner. Returns the
    /// previous faults.
    pub(super) fn set_faults(&mut self, now: Instant, bytes_per_ms: u64, faults: LinkFaults) -> LinkFaults {
        let before = std::mem::replace(&mut self.faults, faults);
        let rate = |faults: LinkFaults| faults.bytes_per_ms.unwrap_or(u64::MAX);
        if rate(faults) > rate(before) {
            let free_at = self.pipe.reschedule(now, |bytes| faults.transmission_time(bytes_per_ms, bytes));
            self.free_at = self.free_at.min(free_at);
        }
        before
    }
}
