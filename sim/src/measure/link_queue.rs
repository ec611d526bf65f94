//! The queue of one direction of a link between sites. The simulator and the relays of real runs both use it.

use super::SiteLink;
use broker_core::time::Instant as ScenarioTime;
use sans_io_sim::world::{PacketOutcome, SharedLink};
use sans_io_sim::{Duration, Instant, Rng};
use std::cell::{Cell, RefCell};
use std::fmt;
use std::ops::Range;
use std::rc::Rc;

/// The headers of IPv4 and TCP, with timestamps.
const HEADER_BYTES: u64 = 52;
/// As in Linux, the first retransmission timeout is the round trip plus the minimum, and each further one doubles.
const TIMEOUT_MIN: Duration = Duration::from_millis(200);
const TIMEOUT_MAX: Duration = Duration::from_secs(120);

/// Converts the network's time to that of the scenario. They differ in a real run, whose scenario begins only when
/// the nodes have connected.
pub type ScenarioClock = Rc<dyn Fn(Instant) -> ScenarioTime>;

pub(super) struct LinkQueue {
    link: SiteLink,
    window: Range<ScenarioTime>,
    clock: ScenarioClock,
    rng: RefCell<Rng>,
    /// The end of the last packet's transmission.
    free_at: Cell<Instant>,
    /// The time of the last retransmission of data that is due.
    retry_at: Cell<Instant>,
    /// The data of the packets that were not lost.
    carried_bytes: Cell<u64>,
    /// The time of the measurement window that was spent on transmissions.
    pub(super) busy: Cell<Duration>,
}

impl LinkQueue {
    pub(super) fn new(link: SiteLink, window: Range<ScenarioTime>, clock: ScenarioClock, rng: Rng) -> Self {
        let (free_at, retry_at) = (Cell::new(Instant::ZERO), Cell::new(Instant::ZERO));
        let (carried_bytes, busy) = Default::default();
        LinkQueue { link, window, clock, rng: RefCell::new(rng), free_at, retry_at, carried_bytes, busy }
    }

    /// Whether no data waits for its turn or for a retransmission.
    pub(super) fn is_idle(&self, now: Instant) -> bool {
        self.free_at.get().max(self.retry_at.get()) <= now
    }

    /// Whether `bytes` can have arrived by `now`: all must have passed this queue, within the link's capacity.
    pub(super) fn can_have_carried(&self, now: Instant, bytes: u64) -> bool {
        bytes <= self.carried_bytes.get()
            && self.transmission_time(bytes) <= now.saturating_since(Instant::ZERO)
    }

    fn transmission_time(&self, bytes: u64) -> Duration {
        Duration::from_nanos(self.link.kbit_per_s.map_or(0, |kbit_per_s| bytes * 8_000_000 / kbit_per_s))
    }
}

impl SharedLink for LinkQueue {
    fn delay(&self) -> Duration {
        self.link.delay
    }

    fn enqueue(&self, now: Instant, bytes: usize, losses: u32) -> PacketOutcome {
        let (start, length) =
            (self.free_at.get().max(now), self.transmission_time(bytes as u64 + HEADER_BYTES));
        self.free_at.set(start + length);
        let at = (self.clock)(now) + start.saturating_since(now);
        let measured = (at + length).min(self.window.end).saturating_since(at.max(self.window.start));
        self.busy.update(|busy| busy + measured);
        let is_lost = self.link.is_down(at)
            || self.window.contains(&at)
                && self.rng.borrow_mut().chance((self.link.loss_percent * 1e6) as u64, 100_000_000);
        if !is_lost {
            self.carried_bytes.update(|total| total + bytes as u64);
            return PacketOutcome::Sent(start + length);
        }
        let timeout = TIMEOUT_MAX.min((TIMEOUT_MIN + 2 * self.link.delay) * (1 << losses.min(10)));
        if bytes > 0 {
            self.retry_at.update(|last| last.max(start + length + timeout));
        }
        PacketOutcome::Lost(start + length + timeout)
    }
}

impl fmt::Debug for LinkQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LinkQueue").field("link", &self.link).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, LinkQueue, PacketOutcome, Rc, Rng, ScenarioTime, SharedLink, SiteLink};
    use sans_io_sim::parts::{PipeSegment, SimPipe};

    fn queue(link: SiteLink) -> Rc<LinkQueue> {
        let window = ScenarioTime::ZERO..ScenarioTime::from_millis(10_000);
        Rc::new(LinkQueue::new(link, window, Rc::new(crate::time::to_core), Rng::from_seed(0)))
    }

    /// Sends one segment of each size on a connection of its own, and returns their arrivals in milliseconds.
    fn arrivals(queue: &Rc<LinkQueue>, sizes: &[usize]) -> Vec<u64> {
        let connect = |size: &usize| {
            let mut pipe = SimPipe::over(Some(queue.clone()));
            pipe.put(Instant::ZERO, Duration::ZERO, PipeSegment::Data(vec![0_u8; *size]));
            pipe
        };
        let (mut pipes, mut arrivals): (Vec<_>, _) =
            (sizes.iter().map(connect).collect(), vec![0; sizes.len()]);
        while let Some((now, index)) = (0..pipes.len()).filter_map(|it| Some((pipes[it].due_at()?, it))).min()
        {
            pipes[index].polled(now);
            if pipes[index].take(now).is_some() {
                arrivals[index] = now.as_millis();
            }
        }
        arrivals
    }

    #[test]
    fn connections_share_the_bandwidth_and_take_turns() {
        // A byte takes a millisecond, and a full packet has 1,500.
        let queue =
            queue(SiteLink { kbit_per_s: Some(8), delay: Duration::from_millis(60), ..SiteLink::default() });
        assert_eq!(arrivals(&queue, &[2 * 1_448, 48]), [3_160, 1_660]);
        assert_eq!(queue.busy.get(), Duration::from_millis(3_100));
        let can_have_carried = |ms, bytes| queue.can_have_carried(Instant::from_millis(ms), bytes);
        assert!(
            can_have_carried(3_160, 2_944)
                && !can_have_carried(3_160, 2_945)
                && !can_have_carried(2_000, 2_944)
        );
    }

    #[test]
    fn an_outage_ends_with_the_next_retransmission() {
        let outages = vec![ScenarioTime::ZERO..ScenarioTime::from_millis(1_000)];
        assert_eq!(arrivals(&queue(SiteLink { outages, ..SiteLink::default() }), &[1]), [200 + 400 + 800]);
    }

    #[test]
    fn the_loss_can_be_a_fraction_of_a_percent() {
        let queue = queue(SiteLink { loss_percent: 0.25, ..SiteLink::default() });
        let is_lost = |_: &u32| matches!(queue.enqueue(Instant::ZERO, 1, 0), PacketOutcome::Lost(_));
        assert!((200..300).contains(&(0..100_000).filter(is_lost).count()));
    }
}
