//! The link between two nodes: frames in order each way, until it is lost and made anew.
//!
//! ```text
//!            dial              join                 open
//!   (none) ───────► attempt ───────────► accepted ───────► up at both ends
//!     ▲  ▲              │ no way through      │                  │
//!     │  └──── backoff ─┘                     ▼                  ▼
//!     └──────────── broken: a process died, a reset, or silence for 3 s
//! ```
//! A link has a number. Frames sent over one link never arrive over a later one. An end that had a
//! link is first told that this link is down, and then told of the next one.

use super::channel::{Channel, LinkFaults};
use super::pair::{Pair, Side};
use super::pipe::{Payload, Pipe, Segment};
use crate::event_queue::EventQueue;
use crate::host::BootEpoch;
use crate::rng::{RngStream, Span};
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

/// An end gives up the link after this much silence. Silence means that even the driver's probes
/// get no answer.
pub const LINK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an attempt waits before the next one, at first and at most.
const BACKOFF_MS: (u64, u64) = (20, 1_000);
/// How long an attempt may take before another one is made.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The network between nodes. The values apply to each direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkConfig {
    /// The latency. It is drawn for each frame, but frames keep their order.
    pub latency_us: Span,
    /// The bandwidth in bytes per millisecond, at least 1.
    pub bytes_per_ms: u64,
}

impl Default for LinkConfig {
    fn default() -> Self {
        LinkConfig { latency_us: Span { min: 50, max: 500 }, bytes_per_ms: 100_000 }
    }
}

/// What is to happen to a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkEvent {
    /// Two nodes without a link try to make one.
    Dial(Pair),
    /// An attempt to make a link has got through. The number identifies the attempt.
    Join(Pair, u64),
    /// Something may have arrived at one end.
    Arrive(Pair, Side),
    /// One end may have heard nothing for too long.
    Silence(Pair, Side),
}

/// What one of the two nodes knows of the link.
#[derive(Clone, Copy, Debug, Default)]
struct End {
    /// The number of the link that this end has.
    up: Option<u64>,
    /// Since when this end can hear nothing.
    silent_since: Option<Instant>,
}

/// The link between two nodes, and the network that carries it.
#[derive(Debug)]
pub(super) struct Link<T> {
    pair: Pair,
    config: LinkConfig,
    /// The number of the last link.
    number: u64,
    /// The lives of the two processes that made the link. `None` once that process is gone.
    epochs: [Option<BootEpoch>; 2],
    ends: [End; 2],
    /// The two directions, indexed by the side that they lead to.
    channels: [Channel<T>; 2],
    /// The number of the last attempt to make a link.
    attempt: u64,
    failures: u32,
    dial_at: Option<Instant>,
    rng: RngStream,
}

/// A message from the link to one of its ends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerEvent<T> {
    /// There is a link now.
    Up,
    /// A frame has arrived.
    Message(T),
    /// The link is lost.
    Down,
}

impl<T: Payload> Link<T> {
    /// The network between two nodes, without a link so far.
    pub(super) fn new(seed: u64, pair: Pair, config: LinkConfig) -> Self {
        let name = format!("wire {} {}", pair.node(Side::Low).0, pair.node(Side::High).0);
        Link {
            pair,
            config,
            number: 0,
            epochs: [None; 2],
            ends: [End::default(); 2],
            channels: [Channel::default(), Channel::default()],
            attempt: 0,
            failures: 0,
            dial_at: None,
            rng: RngStream::new(seed, &name),
        }
    }

    /// How many random numbers were drawn, for the trace.
    pub(super) fn draws(&self) -> u64 {
        self.rng.draws()
    }

    /// See [`RngStream::reseed`].
    pub(super) fn reseed(&mut self, seed: u64) {
        self.rng.reseed(seed);
    }

    /// Whether the process of `side` has a link.
    pub(super) fn is_up(&self, side: Side) -> bool {
        self.ends[side as usize].up.is_some()
    }

    /// Schedules an attempt to make a link after `delay`, unless an earlier one is scheduled.
    pub(super) fn schedule_dial<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, delay: Duration) {
        let at = queue.now + delay;
        if self.dial_at.is_none_or(|planned| at < planned) {
            self.dial_at = Some(at);
            queue.schedule(at, LinkEvent::Dial(self.pair));
        }
    }

    /// An attempt to make a link is due. It gets through after a while if both processes are awake
    /// and the network lets it. If a process is down, no attempt is made. A process that starts
    /// schedules a new attempt.
    pub(super) fn dial<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        both_run: bool,
        awake: bool,
    ) {
        if self.dial_at != Some(queue.now) {
            return;
        }
        self.dial_at = None;
        if !both_run || Side::BOTH.iter().all(|side| self.has_link(*side)) {
            return;
        }
        if !awake || !self.is_open() {
            let (first_ms, max_ms) = BACKOFF_MS;
            let whole = first_ms.saturating_mul(1 << self.failures.min(16)).min(max_ms);
            self.failures += 1;
            let pause = self.rng.millis(Span { min: whole / 2, max: whole });
            return self.schedule_dial(queue, pause);
        }
        self.attempt += 1;
        let there = self.delay(Side::High) + self.delay(Side::High);
        let back = self.delay(Side::Low);
        queue.after(there + back, LinkEvent::Join(self.pair, self.attempt));
        self.schedule_dial(queue, DIAL_TIMEOUT);
    }

    /// An attempt got through, so there is a new link between processes with these lives. Returns
    /// what the accepting end is to be told. The other end is told when the answer arrives.
    pub(super) fn join<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        attempt: u64,
        epochs: [BootEpoch; 2],
    ) -> Option<(Side, Vec<PeerEvent<T>>)> {
        if attempt != self.attempt || !self.is_open() {
            return None;
        }
        self.failures = 0;
        self.number += 1;
        self.epochs = epochs.map(Some);
        for channel in &mut self.channels {
            channel.pipe = Pipe::default();
            channel.black_holed = false;
            channel.free_at = queue.now;
        }
        // The side without a link made the call.
        let caller = if self.is_up(Side::Low) { Side::High } else { Side::Low };
        self.put(queue, caller, Segment::Open);
        Some((caller.other(), self.raise(caller.other())))
    }

    /// Takes what has arrived at `side`. If the process there has another life than the link, it is
    /// told nothing.
    pub(super) fn arrive<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        side: Side,
        epoch: Option<BootEpoch>,
    ) -> Vec<PeerEvent<T>> {
        self.channels[side as usize].pipe.polled(queue.now);
        let mut events = Vec::new();
        while let Some(segment) = self.channels[side as usize].take(queue.now) {
            let concerned = epoch.is_some() && self.epochs[side as usize] == epoch;
            let up = self.has_link(side);
            match segment {
                Segment::Open if concerned => events.extend(self.raise(side)),
                Segment::Data(message) if concerned && up => events.push(PeerEvent::Message(message)),
                Segment::End | Segment::Broken => {
                    events.extend(self.lower(side));
                    self.schedule_dial(queue, Duration::ZERO);
                }
                Segment::Open | Segment::Data(_) => {}
            }
        }
        self.poll(queue, side);
        events
    }

    /// A process sends a frame. The frame is lost if the process has no link.
    pub(super) fn send<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, from: Side, message: T) {
        if self.has_link(from) {
            self.put(queue, from.other(), Segment::Data(message));
        }
    }

    /// The process of `side` is gone. With `silent`, the other end only notices the silence.
    /// Otherwise it gets a reset, and some of the frames in transit may still arrive before the
    /// reset.
    pub(super) fn process_down<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        side: Side,
        silent: bool,
    ) {
        self.ends[side as usize] = End::default();
        self.epochs[side as usize] = None;
        if !silent {
            let segments = self.channels[side.other() as usize].pipe.segments();
            let keep = self.rng.index(segments + 1);
            self.cut(queue, side.other(), keep);
        }
    }

    /// A new process of `side` is running. It does not know the link of an earlier life, so the
    /// other end gets a reset.
    pub(super) fn process_up<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, side: Side) {
        if self.is_up(side.other()) && !self.channels[side.other() as usize].pipe.is_shut() {
            self.cut(queue, side.other(), 0);
        }
        self.failures = 0;
        let delay = self.delay(side.other());
        self.schedule_dial(queue, delay);
    }

    /// An end gives up the link. Frames that it sent and that have not arrived are lost.
    pub(super) fn give_up<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        side: Side,
    ) -> Option<PeerEvent<T>> {
        let events = self.lower(side)?;
        self.cut(queue, side.other(), 0);
        self.schedule_dial(queue, Duration::ZERO);
        Some(events)
    }

    /// The network resets the link.
    pub(super) fn reset<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>) {
        for side in Side::BOTH {
            self.channels[side as usize].black_holed = false;
            self.cut(queue, side, 0);
        }
    }

    /// Whether the link is dead in one or both directions, and neither end was told.
    pub(super) fn is_black_holed(&self) -> bool {
        self.channels.iter().any(|channel| channel.black_holed)
    }

    /// The network between the two nodes changes. A router that starts to block the link may forget
    /// it. A forgotten link stays dead after the block ends.
    pub(super) fn set_faults<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        to: Side,
        faults: LinkFaults,
    ) {
        let before = self.channels[to as usize].set_faults(queue.now, self.config.bytes_per_ms, faults);
        if faults.blocked && !before.blocked && self.rng.percent(50) {
            self.channels[to as usize].black_holed = true;
        }
        self.poll(queue, to);
    }

    /// Notes since when `side` hears nothing, and schedules a check for when the silence has lasted
    /// too long. `mute` means that the process at the other end sends nothing.
    pub(super) fn update_silence<E: From<LinkEvent>>(
        &mut self,
        queue: &mut EventQueue<E>,
        side: Side,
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

    /// Whether `side` has heard nothing for too long.
    pub(super) fn is_silent(&self, now: Instant, side: Side) -> bool {
        self.ends[side as usize].silent_since.is_some_and(|since| now >= since + LINK_TIMEOUT)
    }

    /// Whether `side` has the latest link. It may still have an earlier one, and not know of the
    /// latest yet.
    fn has_link(&self, side: Side) -> bool {
        self.ends[side as usize].up == Some(self.number)
    }

    fn is_open(&self) -> bool {
        !self.channels.iter().any(|channel| channel.faults.is_closed())
    }

    /// From now on, `side` has the latest link.
    fn raise(&mut self, side: Side) -> Vec<PeerEvent<T>> {
        let events = self.lower(side);
        self.ends[side as usize].up = Some(self.number);
        events.into_iter().chain([PeerEvent::Up]).collect()
    }

    /// From now on, `side` has no link.
    fn lower(&mut self, side: Side) -> Option<PeerEvent<T>> {
        let end = std::mem::take(&mut self.ends[side as usize]);
        end.up.map(|_| PeerEvent::Down)
    }

    fn cut<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, to: Side, keep: usize) {
        let delay = self.delay(to);
        self.channels[to as usize].pipe.break_after(queue.now, delay, keep);
        self.poll(queue, to);
    }

    fn put<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, to: Side, segment: Segment<T>) {
        let delay = self.delay(to);
        let channel = &mut self.channels[to as usize];
        if channel.black_holed {
            return;
        }
        let taken = channel.faults.take_time(self.config.bytes_per_ms, segment.size());
        channel.free_at = channel.free_at.max(queue.now) + taken;
        let waits = channel.free_at.saturating_since(queue.now);
        channel.pipe.put(queue.now, waits + delay, segment);
        self.poll(queue, to);
    }

    /// How long something takes that is sent now.
    fn delay(&mut self, to: Side) -> Duration {
        self.rng.micros(self.config.latency_us) + self.channels[to as usize].faults.extra
    }

    fn poll<E: From<LinkEvent>>(&mut self, queue: &mut EventQueue<E>, to: Side) {
        let channel = &mut self.channels[to as usize];
        if !channel.is_held()
            && let Some(at) = channel.pipe.schedule_poll(queue.now)
        {
            queue.schedule(at, LinkEvent::Arrive(self.pair, to));
        }
    }
}
