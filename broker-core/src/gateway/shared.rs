//! The state shared by all connections of a node, which stays accessible while one connection is
//! [borrowed](super::client::Client).

use super::flow_control::memory_pressure::LoadShedder;
use super::intent::Intent;
use super::outbound::delivery_cursor::PacketIdRanges;
use super::stats::counters::Stats;
use super::stats::packet_trace::PacketTracer;
use crate::api::{Output, RateLimits, TimerKind};
use crate::auth::AuthRequest;
use crate::base::ids::ConnId;
use crate::base::time::{Duration, Instant, WallTime};
use crate::base::timers::Timers;
use crate::event::Event;
use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

/// Upper bound on the time that the process needs, after a suspension, to read the input that
/// accumulated in its sockets.
const SOCKET_DRAIN_TIME: Duration = Duration::from_secs(1);

/// The clock, timers, counters and work queues that all connections share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) id_ranges: PacketIdRanges,
    /// Whether clients may subscribe to filters that are wider than their read permissions.
    pub(crate) wide_subscriptions: bool,
    /// The per-client rate limits.
    pub(crate) rates: RateLimits,
    pub(crate) load_shedder: LoadShedder,
    pub(crate) now: Instant,
    pub(crate) wall: WallTime,
    /// When the process last resumed from a suspension.
    resumed_at: Option<Instant>,
    pub(crate) timers: Timers<TimerKind>,
    pub(crate) intents: VecDeque<Intent>,
    /// Batches of intents that a connection had held back. They precede `intents`, the last batch first.
    pub(crate) requeued: Vec<VecDeque<Intent>>,
    /// Connections with bytes to send.
    pub(crate) dirty: Vec<ConnId>,
    /// Connections that are scheduled for delivery, because they may be able to send queued
    /// messages.
    pub(crate) ready: Vec<ConnId>,
    /// Connections with acknowledged deliveries that are not proposed to the log yet.
    pub(crate) progressed: Vec<ConnId>,
    /// The deadlines of the connections' barriers, in order. A barrier may have ended earlier.
    pub(crate) barrier_deadlines: VecDeque<(Instant, ConnId)>,
    /// The memory that the SUBACK barriers of all connections keep alive.
    pub(crate) suback_barrier_bytes: Rc<Cell<u64>>,
    pub(crate) out: Vec<Output>,
    /// Enhanced authentication steps for the driver to verify.
    pub(crate) auth_requests: Vec<AuthRequest>,
    pub(crate) stats: Stats,
    pub(crate) tracer: PacketTracer,
}

impl Shared {
    pub(crate) fn new(id_ranges: PacketIdRanges) -> Self {
        Shared {
            id_ranges,
            wide_subscriptions: false,
            rates: RateLimits::default(),
            load_shedder: LoadShedder::default(),
            now: Instant::ZERO,
            wall: WallTime::default(),
            resumed_at: None,
            timers: Timers::new(),
            intents: VecDeque::new(),
            requeued: Vec::new(),
            dirty: Vec::new(),
            ready: Vec::new(),
            progressed: Vec::new(),
            barrier_deadlines: VecDeque::new(),
            suback_barrier_bytes: Rc::default(),
            out: Vec::new(),
            auth_requests: Vec::new(),
            stats: Stats::default(),
            tracer: PacketTracer::default(),
        }
    }

    /// Records an event, and counts it for a client or for another node.
    pub(crate) fn event(&mut self, event: Event, is_peer: bool) {
        self.stats.traffic(is_peer).record(&event);
        self.out.push(Output::Event(event));
    }

    /// Records that the process has just resumed from a suspension.
    pub(crate) fn on_resumed(&mut self) {
        self.resumed_at = Some(self.now);
    }

    /// When the current input arrived. `None` just after a suspension, because the input may have
    /// waited in its socket for any part of that time.
    pub(crate) fn arrival_time(&self) -> Option<Instant> {
        let now = self.now;
        let is_buffered = |resumed_at| now.saturating_since(resumed_at) < SOCKET_DRAIN_TIME;
        (!self.resumed_at.is_some_and(is_buffered)).then_some(now)
    }
}
