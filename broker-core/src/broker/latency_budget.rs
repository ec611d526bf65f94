//! Decides how often a driver with a latency budget runs its event loop.
//!
//! Under light load, each message pays for its own wake-ups, frames and fsyncs. A loop that wakes only once
//! per interval shares them among the messages of that interval. Pacing only delays inputs, as a slow network
//! would, so it cannot affect safety.
//!
//! A longer round trip lowers the throughput of every transfer that has a window. So bulk traffic, a
//! pipelining publisher and a backlog each suspend the pacing.

use super::Node;
use crate::api::{Broker, Input, Output};
use crate::base::time::{Duration, Instant};
use crate::codec::{Framer, PACKET_BYTES_MAX, PacketType};
use bytes::Bytes;
use std::{iter, mem};

/// The largest budget. A round trip between members then gains at most 34 ms, and a measured fsync 17 ms.
/// An unlogged publish asks further voters after 50 ms, a disk counts as slow from 250 ms, and the shortest
/// election timeout is 1 s.
pub const BUDGET_MS_MAX: u32 = 100;

/// How often a replicated message waits for an event loop: at the gateway, at the leader, at a follower
/// before and after its fsync, at the leader again, and at the gateway that acknowledges or delivers it.
const WAITS_PER_MESSAGE: u32 = 6;

/// Traffic is bulk once the node has sent and received this much within [`TRAFFIC_WINDOW`].
const BULK_BYTES: usize = 100_000;
const TRAFFIC_WINDOW: Duration = Duration::from_millis(100);

/// A client that has this many PUBLISH packets in one read is probably limited by its in-flight window.
const PIPELINED_PUBLISHES: usize = 8;

/// How long a suspension lasts. It exceeds a paced round trip, so that the other members follow meanwhile.
const SUSPENSION: Duration = Duration::from_millis(200);

/// The pacing of one event loop. The driver shows it the core's inputs and outputs.
#[derive(Debug)]
pub struct LoopPacer {
    interval: Duration,
    suspended_until: Instant,
    window_end: Instant,
    window_bytes: usize,
}

impl LoopPacer {
    /// Creates the pacer that adds at most `budget` to the latency of a message. `None` for a budget of zero.
    pub fn new(budget: Duration) -> Option<Self> {
        (!budget.is_zero()).then_some(LoopPacer {
            interval: budget / WAITS_PER_MESSAGE,
            suspended_until: Instant::ZERO,
            window_end: Instant::ZERO,
            window_bytes: 0,
        })
    }

    /// Accounts for an input of the core.
    pub fn on_input(&mut self, now: Instant, input: &Input) {
        match input {
            Input::ClientBytes { bytes, .. } if is_pipelined(bytes) => self.suspend(now),
            Input::ClientBytes { bytes, .. } | Input::PeerFrame { frame: bytes, .. } => {
                self.count(now, bytes);
            }
            _ => {}
        }
    }

    /// Accounts for a turn in which `broker` produced `outputs`. Returns the least time between the loop's
    /// last wake-up and its next one. That time includes the work, so a saturated loop never pauses.
    pub fn on_turn(&mut self, now: Instant, broker: &mut dyn Broker, outputs: &[Output]) -> Duration {
        for output in outputs {
            if let Output::SendClient { bytes, .. } | Output::SendPeer { frame: bytes, .. } = output {
                self.count(now, bytes);
            }
        }
        if let Some(node) = broker.inspect_mut().and_then(|any| any.downcast_mut::<Node>())
            && mem::take(&mut node.gateway.turn().has_backlog)
        {
            self.suspend(now);
        }
        self.interval_at(now)
    }

    fn interval_at(&self, now: Instant) -> Duration {
        if now < self.suspended_until { Duration::ZERO } else { self.interval }
    }

    fn count(&mut self, now: Instant, bytes: &[u8]) {
        if now >= self.window_end {
            (self.window_end, self.window_bytes) = (now + TRAFFIC_WINDOW, 0);
        }
        self.window_bytes = self.window_bytes.saturating_add(bytes.len());
        if self.window_bytes >= BULK_BYTES {
            self.suspend(now);
        }
    }

    fn suspend(&mut self, now: Instant) {
        self.suspended_until = now + SUSPENSION;
    }
}

/// Whether `read` has many PUBLISH packets. A read that begins inside a packet may seem malformed, which only
/// ends the count: the connection's own framer judges the stream.
fn is_pipelined(read: &Bytes) -> bool {
    let mut framer = Framer::new(PACKET_BYTES_MAX);
    framer.push(read.clone());
    let frames = iter::from_fn(|| framer.next_frame().ok().flatten());
    frames.filter(|frame| frame.packet_type() == PacketType::Publish).nth(PIPELINED_PUBLISHES - 1).is_some()
}

#[cfg(test)]
mod tests {
    use super::{BULK_BYTES, Duration, Input, Instant, LoopPacer, PIPELINED_PUBLISHES, SUSPENSION};
    use crate::base::ids::{ConnId, NodeId};

    const INTERVAL: Duration = Duration::from_millis(10);

    fn pacer() -> LoopPacer {
        LoopPacer::new(Duration::from_millis(60)).expect("the budget is not zero")
    }

    #[test]
    fn no_budget_means_no_pacer() {
        assert!(LoopPacer::new(Duration::ZERO).is_none());
    }

    #[test]
    fn only_bulk_traffic_suspends_pacing() {
        let mut pacer = pacer();
        let input = Input::PeerFrame { peer: NodeId(2), frame: vec![0; BULK_BYTES / 2].into() };
        for (ms, expected) in [(0, INTERVAL), (100, INTERVAL), (150, Duration::ZERO), (350, INTERVAL)] {
            let now = Instant::from_millis(ms);
            pacer.on_input(now, &input);
            assert_eq!(pacer.interval_at(now), expected, "at {ms} ms");
        }
    }

    #[test]
    fn pipelined_publishes_suspend_pacing_but_acknowledgements_do_not() {
        let (publish, puback): (&[u8], &[u8]) = (&[0x32, 5, 0, 1, b'a', 0, 1], &[0x40, 2, 0, 1]);
        for (read, expected) in [
            (publish.repeat(PIPELINED_PUBLISHES - 1), INTERVAL),
            (publish.repeat(PIPELINED_PUBLISHES), Duration::ZERO),
            (puback.repeat(100), INTERVAL),
            (vec![0xff; 100], INTERVAL),
        ] {
            let mut pacer = pacer();
            pacer.on_input(Instant::ZERO, &Input::ClientBytes { conn: ConnId(1), bytes: read.into() });
            assert_eq!(pacer.interval_at(Instant::ZERO), expected);
            assert_eq!(pacer.interval_at(Instant::ZERO + SUSPENSION), INTERVAL);
        }
    }
}
