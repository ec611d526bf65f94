//! The state shared by all connections of a node, which stays accessible while one connection is
//! [borrowed](super::client::Client).

use super::flow_control::memory_pressure::LoadShedder;
use super::intent::Intent;
use super::outbound::delivery_cursor::PacketIdRanges;
use super::stats::packet_trace::PacketTracer;
use super::turn::Turn;
use crate::api::RateLimits;
use crate::auth::AuthRequest;
use crate::base::ids::ConnId;
use crate::base::time::Instant;
use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

/// The options and work queues that all connections share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) id_ranges: PacketIdRanges,
    /// Whether clients may subscribe to filters that are wider than their read permissions.
    pub(crate) wide_subscriptions: bool,
    /// The per-client rate limits.
    pub(crate) rates: RateLimits,
    pub(crate) load_shedder: LoadShedder,
    pub(crate) turn: Turn,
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
    /// Enhanced authentication steps for the driver to verify.
    pub(crate) auth_requests: Vec<AuthRequest>,
    pub(crate) tracer: PacketTracer,
}

impl Shared {
    pub(crate) fn new(id_ranges: PacketIdRanges) -> Self {
        Shared {
            id_ranges,
            wide_subscriptions: false,
            rates: RateLimits::default(),
            load_shedder: LoadShedder::default(),
            turn: Turn::new(),
            intents: VecDeque::new(),
            requeued: Vec::new(),
            dirty: Vec::new(),
            ready: Vec::new(),
            progressed: Vec::new(),
            barrier_deadlines: VecDeque::new(),
            suback_barrier_bytes: Rc::default(),
            auth_requests: Vec::new(),
            tracer: PacketTracer::default(),
        }
    }
}
