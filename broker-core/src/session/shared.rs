//! The state shared by all connections of a node, which stays accessible while one connection is
//! [borrowed](super::client::Client).

use super::counters::Counts;
use super::feed::Parts;
use super::intent::Intent;
use super::latency_sampler::Sample;
use super::trace_buffer::Trace;
use crate::auth::AuthRequest;
use crate::base::ids::ConnId;
use crate::base::time::{Instant, WallTime};
use crate::base::timers::Timers;
use crate::event::Event;
use crate::face::{Memory, Output, Rates, TimerKind};
use crate::view::Latencies;
use std::collections::VecDeque;

/// The clock, timers, counters and work queues that all connections share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) parts: Parts,
    /// Whether clients may subscribe to filters that are wider than their read permissions.
    pub(super) wide_subscriptions: bool,
    /// The per-client rate limits.
    pub(super) rates: Rates,
    /// The memory pressure that the driver last reported.
    pub(super) memory: Memory,
    pub(super) now: Instant,
    pub(super) wall: WallTime,
    /// When the process last resumed from a suspension.
    pub(super) resumed_at: Option<Instant>,
    pub(super) timers: Timers<TimerKind>,
    pub(super) intents: VecDeque<Intent>,
    /// Connections with bytes to send.
    pub(super) dirty: Vec<ConnId>,
    /// Connections that may send more of their queues.
    pub(super) ready: Vec<ConnId>,
    /// Connections with delivery progress to propose.
    pub(super) progressed: Vec<ConnId>,
    pub(super) out: Vec<Output>,
    /// Enhanced authentication steps for the driver to verify.
    pub(super) auth_requests: Vec<AuthRequest>,
    pub(super) counts: Counts,
    /// Counters for the connections of peer nodes.
    pub(super) node_counts: Counts,
    pub(super) latency: Latencies,
    pub(super) sample: Sample,
    /// Set while packets are traced.
    pub(super) trace: Option<Box<Trace>>,
}

impl Shared {
    pub(super) fn new(parts: Parts) -> Self {
        Shared {
            parts,
            wide_subscriptions: false,
            rates: Rates::default(),
            memory: Memory::default(),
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
    pub(super) fn counts_of(&mut self, is_node: bool) -> &mut Counts {
        if is_node { &mut self.node_counts } else { &mut self.counts }
    }

    /// Records an event, and counts it for a client or for another node.
    pub(super) fn event(&mut self, event: Event, is_node: bool) {
        self.counts_of(is_node).note(&event);
        self.out.push(Output::Event(event));
    }
}
