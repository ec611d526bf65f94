//! The link between two nodes. It delivers frames in order in each direction, until it breaks and
//! is re-established.
//!
//! ```text
//!            dial              join                 open
//!   (none) ───────► attempt ───────────► accepted ───────► up at both ends
//!     ▲  ▲              │ unreachable         │                  │
//!     │  └──── backoff ─┘                     ▼                  ▼
//!     └──────────── broken: a process died, a reset, or a timeout after 3 s
//! ```
//! Each connection of a link has a number. Frames sent over one connection never arrive over a
//! later one. An end always receives `Down` for the old connection before `Up` for the next.

use super::channel::{LinkChannel, LinkFaults};
use super::pair::{LinkSide, NodePair};
use super::pipe::{PipeSegment, SimPipe, SizedPayload};
use super::shared_link::SharedLink;
use crate::event_queue::EventQueue;
use crate::host::BootEpoch;
use crate::rng::{RandomRange, RngStream};
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// A node closes a link after this time without incoming traffic, including replies to keep-alive probes.
const LINK_TIMEOUT: Duration = Duration::from_secs(3);
/// The initial and the maximum backoff between connection attempts.
const BACKOFF_MS: (u64, u64) = (20, 1_000);
/// The least time after which a pending connection attempt is retried.
const DIAL_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The network between nodes. The values apply to each direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkConfig {
    /// The latency. It is drawn for each frame, but frames keep their order.
    pub latency_us: RandomRange,
    /// The bandwidth in bytes per millisecond, at least 1.
    pub bytes_per_ms: u64,
}

impl Default for LinkConfig {
    fn default() -> Self {
        LinkConfig { latency_us: RandomRange { min: 50, max: 500 }, bytes_per_ms: 100_000 }
    }
}

/// A scheduled event of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkEvent {
    /// A connection attempt starts.
    Dial(NodePair),
    /// The connection attempt with this number reaches the peer.
    Join(NodePair, u64),
    /// Checks whether a segment has arrived at this side of the link.
    Arrive(NodePair, LinkSide),
    /// Checks whether this side of the link has received nothing for `LINK_TIMEOUT`.
    Silence(NodePair, LinkSide),
}

/// The state of the link as one of the two nodes sees it.
#[derive(Clone, Copy, Debug, Default)]
struct LinkEnd {
    /// The number of the connection that this end considers up.
    up: Option<u64>,
    /// The time since which no traffic can reach this end.
    silent_since: Option<Instant>,
}

/// The link between two nodes, and the network that carries it.
#[derive(Debug)]
pub(super) struct SimLink<T> {
    pair: NodePair,
    config: LinkConfig,
    /// The sequence number of the link's latest connection. Each reconnection gets a new number.
    number: u64,
    /// For each side, the boot epoch (start counter) of the process that made the connection. `None` once
    /// that process has ended.
    epochs: [Option<BootEpoch>; 2],
    ends: [LinkEnd; 2],
    /// The two directions, indexed by the side that they lead to.
    channels: [LinkChannel<T>; 2],
    /// The number of the latest connection attempt.
    attempt: u64,
    failures: u32,
    dial_at: Option<Instant>,
    rng: RngStream,
}

/// An event that a link delivers to one of its ends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerEvent<T> {
    /// The link is established.
    Up,
    /// A frame has arrived.
    Message(T),
    /// The link is lost.
    Down,
}

impl<T: SizedPayload> SimLink<T> {
    /// A link that is not connected yet.
    pub(super) fn new(seed: u64, pair: NodePair, config: LinkConfig) -> Self {
        let name = format!("wire {} {}", pair.node(LinkSide::Low).0, pair.node(LinkSide::High).0);
        SimLink {
            pair,
            config,
            number: 0,
            epochs: [None; 2],
            ends: [LinkEnd::default(); 2],
            channels: [LinkChannel::default(), LinkChannel::default()],
            attempt: 0,
            failures: 0,
            dial_at: None,
            rng: RngStream::new(seed, &name),
        }
    }

    pub(super) fn set_shared_link(&mut self, to: LinkSide, link: Rc<dyn SharedLink>) {
        self.channels[to as usize].pipe = SimPipe::over(Some(link));
    }

    /// How many random numbers were drawn, for the trace.
    pub(super) fn draws(&self) -> u64 {
        self.rng.draws()
    }

    /// See [`RngStream::reseed`].
    pub(super) fn reseed(&mut self, seed: u64) {
        self.rng.reseed(seed);
    }

    /// Whether the node at `side` considers the link up.
    pub(super) fn is_up(&self, side: LinkSide) -> bool {
        self.ends[side as usize].up.is_some()
    }

    /// Schedules a connection attempt after `delay`, unless an earlier attempt is scheduled.
    pub(super) fn schedule_dial<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, delay: Duration) {
        let at = queue.now + delay;
        if self.dial_at.is_none_or(|planned| at < planned) {
            self.dial_at = Some(at);
            queue.schedule(at, LinkEvent::Dial(self.pair));
        }
    }

    /// Starts the connection attempt that is due. It succeeds after the handshake delay if neither
    /// process is paused and the network is not blocked. No attempt is made while a process is
    /// down: its restart schedules a new attempt.
    pub(super) fn dial<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        both_up: bool,
        unpaused: bool,
    ) {
        if self.dial_at != Some(queue.now) {
            return;
        }
        self.dial_at = None;
        if !both_up || LinkSide::BOTH.iter().all(|side| self.has_link(*side)) {
            return;
        }
        if !unpaused || !self.is_open() {
            let (first_ms, max_ms) = BACKOFF_MS;
            let backoff_ms = first_ms.saturating_mul(1 << self.failures.min(16)).min(max_ms);
            self.failures += 1;
            let pause = self.rng.millis(RandomRange { min: backoff_ms / 2, max: backoff_ms });
            return self.schedule_dial(queue, pause);
        }
        self.attempt += 1;
        let there = self.delay(LinkSide::High) + self.delay(LinkSide::High);
        let back = self.delay(LinkSide::Low);
        let distance = self.channels[0].pipe.link().map_or(Duration::ZERO, |link| link.delay());
        queue.after(there + back + 3 * distance, LinkEvent::Join(self.pair, self.attempt));
        // A handshake crosses the link four times. On a long link, an earlier retry would abort every attempt.
        let handshake = Duration::from_micros(self.config.latency_us.max.saturating_mul(5)) + 5 * distance;
        self.schedule_dial(queue, handshake.clamp(DIAL_TIMEOUT_MIN, LINK_TIMEOUT));
    }

    /// Completes a connection attempt between the processes with these boot epochs. Returns the
    /// events for the accepting end. The dialing end gets its event when the reply arrives.
    pub(super) fn join<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        attempt: u64,
        epochs: [BootEpoch; 2],
    ) -> Option<(LinkSide, Vec<PeerEvent<T>>)> {
        if attempt != self.attempt || !self.is_open() {
            return None;
        }
        self.failures = 0;
        self.number += 1;
        self.epochs = epochs.map(Some);
        for channel in &mut self.channels {
            channel.pipe = SimPipe::over(channel.pipe.link().cloned());
            channel.black_holed = false;
            channel.free_at = queue.now;
        }
        // The low side dials, unless it still considers the link up.
        let dialer = if self.is_up(LinkSide::Low) { LinkSide::High } else { LinkSide::Low };
        self.put(queue, dialer, PipeSegment::Open);
        Some((dialer.other(), self.mark_up(dialer.other())))
    }

    /// Delivers the segments that have arrived at `side`. If that node has restarted since the connection was
    /// made, its new process receives no events.
    pub(super) fn arrive<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        side: LinkSide,
        epoch: Option<BootEpoch>,
    ) -> Vec<PeerEvent<T>> {
        self.channels[side as usize].pipe.polled(queue.now);
        let mut events = Vec::new();
        while let Some(segment) = self.channels[side as usize].take(queue.now) {
            let same_epoch = epoch.is_some() && self.epochs[side as usize] == epoch;
            let up = self.has_link(side);
            match segment {
                PipeSegment::Open if same_epoch => events.extend(self.mark_up(side)),
                PipeSegment::Data(message) if same_epoch && up => events.push(PeerEvent::Message(message)),
                PipeSegment::End | PipeSegment::Broken => {
                    events.extend(self.mark_down(side));
                    self.schedule_dial(queue, Duration::ZERO);
                }
                PipeSegment::Open | PipeSegment::Data(_) => {}
            }
        }
        self.poll(queue, side);
        events
    }

    /// Sends a frame. The frame is dropped if the sender has no link.
    pub(super) fn send<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, from: LinkSide, message: T) {
        if self.has_link(from) {
            self.put(queue, from.other(), PipeSegment::Data(message));
        }
    }

    /// Handles the exit of the process at `side`. With `silent`, the peer detects the exit only by timeout.
    /// Otherwise the peer gets a reset, possibly after some of the frames in transit.
    pub(super) fn process_down<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        side: LinkSide,
        silent: bool,
    ) {
        self.ends[side as usize] = LinkEnd::default();
        self.epochs[side as usize] = None;
        if !silent {
            let segments = self.channels[side.other() as usize].pipe.segments();
            let keep = self.rng.index(segments + 1);
            self.cut(queue, side.other(), keep);
        }
    }

    /// Handles the start of a process at `side`. The new process does not know its predecessor's connection,
    /// so the peer gets a reset.
    pub(super) fn process_up<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, side: LinkSide) {
        if self.is_up(side.other()) && !self.channels[side.other() as usize].pipe.is_shut() {
            self.cut(queue, side.other(), 0);
        }
        self.failures = 0;
        let delay = self.delay(side.other());
        self.schedule_dial(queue, delay);
    }

    /// Closes the link at one end after a timeout. The frames that this end has in transit are
    /// lost.
    pub(super) fn time_out<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        side: LinkSide,
    ) -> Option<PeerEvent<T>> {
        let events = self.mark_down(side)?;
        self.cut(queue, side.other(), 0);
        self.schedule_dial(queue, Duration::ZERO);
        Some(events)
    }

    /// Resets the connection in both directions.
    pub(super) fn reset<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>) {
        for side in LinkSide::BOTH {
            self.channels[side as usize].black_holed = false;
            self.cut(queue, side, 0);
        }
    }

    /// Whether the link silently drops all traffic in one or both directions.
    pub(super) fn is_black_holed(&self) -> bool {
        self.channels.iter().any(|channel| channel.black_holed)
    }

    /// Applies new faults to one direction. When a partition begins, a router may drop the connection's
    /// state. Such a connection stays black-holed after the partition ends.
    pub(super) fn set_faults<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        to: LinkSide,
        faults: LinkFaults,
    ) {
        let before = self.channels[to as usize].set_faults(queue.now, self.config.bytes_per_ms, faults);
        if faults.blocked && !before.blocked && self.rng.percent(50) {
            self.channels[to as usize].black_holed = true;
        }
        self.poll(queue, to);
    }

    /// Tracks the time since which no traffic can reach `side`, and schedules the link timeout. A
    /// paused peer sends nothing.
    pub(super) fn update_silence<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        side: LinkSide,
        peer_paused: bool,
    ) {
        let silent = peer_paused
            || self.channels[side as usize].is_held()
            || self.epochs[side.other() as usize].is_none();
        let end = &mut self.ends[side as usize];
        if end.up.is_none() || !silent {
            end.silent_since = None;
            return;
        }
        let since = *end.silent_since.get_or_insert(queue.now);
        let overdue = queue.now >= since + LINK_TIMEOUT;
        if since == queue.now || overdue {
            queue.schedule(since + LINK_TIMEOUT, LinkEvent::Silence(self.pair, side));
        }
    }

    /// Whether the link timeout of `side` has expired.
    pub(super) fn is_timed_out(&self, now: Instant, side: LinkSide) -> bool {
        self.ends[side as usize].silent_since.is_some_and(|since| now >= since + LINK_TIMEOUT)
    }

    /// Whether the link's latest connection is up at `side`. False if `side` still uses an older connection.
    fn has_link(&self, side: LinkSide) -> bool {
        self.ends[side as usize].up == Some(self.number)
    }

    fn is_open(&self) -> bool {
        !self.channels.iter().any(|channel| channel.faults.is_closed())
    }

    /// Marks the latest connection as up at `side`.
    fn mark_up(&mut self, side: LinkSide) -> Vec<PeerEvent<T>> {
        let events = self.mark_down(side);
        self.ends[side as usize].up = Some(self.number);
        events.into_iter().chain([PeerEvent::Up]).collect()
    }

    /// Marks the link as down at `side`.
    fn mark_down(&mut self, side: LinkSide) -> Option<PeerEvent<T>> {
        let end = std::mem::take(&mut self.ends[side as usize]);
        end.up.map(|_| PeerEvent::Down)
    }

    fn cut<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, to: LinkSide, keep: usize) {
        let delay = self.delay(to);
        self.channels[to as usize].pipe.break_after(queue.now, delay, keep);
        self.poll(queue, to);
    }

    fn put<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, to: LinkSide, segment: PipeSegment<T>) {
        let delay = self.delay(to);
        let channel = &mut self.channels[to as usize];
        if channel.black_holed {
            return;
        }
        let taken = channel.faults.transmission_time(self.config.bytes_per_ms, segment.size());
        channel.free_at = channel.free_at.max(queue.now) + taken;
        let waits = channel.free_at.saturating_since(queue.now);
        channel.pipe.put(queue.now, waits + delay, segment);
        self.poll(queue, to);
    }

    /// Draws the latency of a segment that is sent now.
    fn delay(&mut self, to: LinkSide) -> Duration {
        self.rng.micros(self.config.latency_us) + self.channels[to as usize].faults.extra
    }

    fn poll<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, to: LinkSide) {
        let channel = &mut self.channels[to as usize];
        if !channel.is_held()
            && let Some(at) = channel.pipe.schedule_poll(queue.now)
        {
            queue.schedule(at, LinkEvent::Arrive(self.pair, to));
        }
    }
}
