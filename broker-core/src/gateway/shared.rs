//! The state shared by all connections of a node, which stays accessible while one connection is
//! [borrowed](super::client::Client).

use super::intent::Intent;
use super::outbound::delivery_cursor::PacketIdRanges;
use super::stats::counters::Counts;
use super::stats::latency_sampler::Sample;
use super::stats::trace_buffer::Trace;
use crate::api::{MemoryPressure, Output, RateLimits, TimerKind};
use crate::auth::AuthRequest;
use crate::base::ids::ConnId;
use crate::base::time::{Instant, WallTime};
use crate::base::timers::Timers;
use crate::event::Event;
use crate::view::Latencies;
use std::collections::VecDeque;

/// The clock, timers, counters and work queues that all connections share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) parts: PacketIdRanges,
    /// Whether clients may subscribe to filters that are wider than their read permissions.
    pub(crate) wide_subscriptions: bool,
    /// The per-client rate limits.
    pub(crate) rates: RateLimits,
    /// The memory pressure that the driver last reported.
    pub(crate) memory: MemoryPressure,
    pub(crate) now: Instant,
    pub(crate) wall: WallTime,
    /// When the process last resumed from a suspension.
    pub(crate) resumed_at: Option<Instant>,
    pub(crate) timers: Timers<TimerKind>,
    pub(crate) intents: VecDeque<Intent>,
    /// Connections with bytes to send.
    pub(crate) dirty: Vec<ConnId>,
    /// Connections that may send more of their queues.
    pub(crate) ready: Vec<ConnId>,
    /// Connections with delivery progress to propose.
    pub(crate) progressed: Vec<ConnId>,
    pub(crate) out: Vec<Output>,
    /// Enhanced authentication steps for the driver to verify.
    pub(crate) auth_requests: Vec<AuthRequest>,
    pub(crate) counts: Counts,
    /// Counters for the connections of peer nodes.
    pub(crate) node_counts: Counts,
    pub(crate) latency: Latencies,
    pub(crate) sample: Sample,
    /// Set while packets are traced.
    pub(crate) trace: Option<Box<Trace>>,
}

impl Shared {
    pub(crate) fn new(parts: PacketIdRanges) -> Self {
        Shared {
            parts,
            wide_subscriptions: false,
            rates: RateLimits::default(),
            memory: MemoryPressure::default(),
            now: Instant::ZERO,
            wall: WallTime::default(),
            resumed_at: None,
            timers: Timers::new(),
            intents: VecDeque::new(),
            dirty: Vec::new(),
            ready: Vec::new(),
            progressed: Vec::new(),
            out: Vec::new(),
            auth_requests: Vec::new(),
            counts: Counts::default(),
            node_counts: Counts::default(),
            latency: Latencies::default(),
            sample: Sample::default(),
            trace: None,
        }
    }

    /// Returns the counters for peer nodes if `is_node`, otherwise those for clients.
    pub(crate) fn counts_of(&mut self, is_node: bool) -> &mut Counts {
        if is_node { &mut self.node_counts } else { &mut self.counts }
    }

    /// Records an event, and counts it for a client or for another node.
    pub(crate) fn event(&mut self, event: Event, is_node: bool) {
        self.counts_of(is_node).note(&event);
        self.out.push(Output::Event(event));
    }
}
