//! The client-facing gateway. It holds all state that ends with a connection: the handshake,
//! quotas, topic aliases, keep alive, outgoing in-flight windows, and clean sessions.
//!
//! The gateway makes no durable decisions and acknowledges nothing on its own. It turns packets
//! into [`Intent`]s and sends the responses that the *routing layer*, the node's architecture,
//! confirms.
//!
//! [`Gateway`] composes one component for each concern, and each component owns its state. The
//! `mod.rs` of each folder holds the gateway's methods that coordinate them.
//!
//! | Concern | For the node | For one connection |
//! |---|---|---|
//! | clock, timers, outputs | `Turn` | |
//! | connections | `ConnectionTable` | `Conn`, `ConnectedClient`, `KeepAlive` |
//! | `connect/` | `Admission`, `Successors` | `AuthState` |
//! | `inbound/` | | `InboundOrder`, `UnconfirmedRefusals` |
//! | `outbound/` | `FanOut` | `DeliveryCursors`, `Qos0Backlog`, the three barriers, `SendBuffer` |
//! | `flow_control/` | `LoadShedder` | `Pauses`, `RateLimiter` |
//! | `stats/` | `Stats`, `SysPublisher`, `PacketTracer` | `ConnCounters` |

mod client;
pub mod connect;
pub mod connected_client;
mod connection;
mod connection_table;
mod flow_control;
pub mod hub;
pub mod inbound;
pub mod inspect;
pub mod intent;
mod keep_alive;
pub mod outbound;
mod permissions;
mod shared;
mod stats;
pub mod topic_alias;
mod turn;

pub use intent::Intent;
pub use outbound::delivery_cursor::PacketIdRanges;
pub use stats::counters::LeaderTotals;
pub(crate) use turn::Turn;

use self::client::Client;
use self::connection::{Conn, ConnState};
use self::connection_table::ConnectionTable;
use self::keep_alive::Liveness;
use self::shared::Shared;
use crate::api::{Output, TimerKind};
use crate::base::ids::ConnId;
use crate::base::limits::Limits;
use crate::base::rng::Rng;
use crate::base::time::{Duration, Instant, WallTime};
use crate::base::timers::Timers;
use crate::codec::ReasonCode;
use crate::event::Event;
use crate::gateway::connect::admission::Admission;
use crate::gateway::connect::successors::Successors;
use crate::gateway::outbound::fan_out::FanOut;
use crate::gateway::stats::sys_topics::SysPublisher;
use crate::shard::Attachment;
use crate::shard::admin::record::Exchanges;
use bytestring::ByteString;
use std::collections::VecDeque;

/// All client connections of a node and their shared state.
#[derive(Debug)]
pub struct Gateway {
    limits: Limits,
    shared: Shared,
    conns: ConnectionTable,
    admission: Admission,
    successors: Successors,
    fan_out: FanOut,
    sys: SysPublisher,
    /// Connections that are scheduled to close and may have no pending packets left. Each is
    /// checked, and closed if all of its packets are applied.
    closing: VecDeque<ConnId>,
    /// Whether the node is shutting down.
    is_stopping: bool,
    /// The open QoS 2 exchanges of the restored session whose attach is confirmed next.
    restored: Option<Box<(Attachment, Exchanges)>>,
}

impl Gateway {
    /// Creates a gateway without connections. `id_ranges` divides the packet identifier space among
    /// the queues.
    pub fn new(limits: Limits, id_ranges: PacketIdRanges, rng: Rng) -> Self {
        Gateway {
            limits,
            shared: Shared::new(id_ranges),
            conns: ConnectionTable::default(),
            admission: Admission::new(rng),
            successors: Successors::default(),
            fan_out: FanOut::default(),
            sys: SysPublisher::default(),
            closing: VecDeque::new(),
            is_stopping: false,
            restored: None,
        }
    }

    /// Sets the time of the current event-loop turn: `now` is monotonic, and `wall` is the clock
    /// that expires sessions and messages.
    pub fn set_time(&mut self, now: Instant, wall: WallTime) {
        (self.shared.turn.now, self.shared.turn.wall) = (now, wall);
    }

    /// The part of the gateway that code without access to clients needs.
    pub(crate) fn turn(&mut self) -> &mut Turn {
        &mut self.shared.turn
    }

    /// Returns the monotonic time of the current event-loop turn.
    pub fn now(&self) -> Instant {
        self.shared.turn.now
    }

    /// Returns the time of the current event-loop turn on the clock that expires sessions and
    /// messages.
    pub fn wall(&self) -> WallTime {
        self.shared.turn.wall
    }

    /// Returns the timers of all connections and of the routing layer.
    pub fn timers(&mut self) -> &mut Timers<TimerKind> {
        &mut self.shared.turn.timers
    }

    /// The next deadline.
    pub fn deadline(&self) -> Option<(Instant, TimerKind)> {
        self.shared.turn.timers.next()
    }

    /// Handles all expired timers. Returns true if the routing layer's timer has expired too.
    pub fn wake(&mut self) -> bool {
        let mut expiry = false;
        while let Some(kind) = self.shared.turn.timers.pop_due(self.shared.turn.now) {
            match kind {
                TimerKind::ConnectTimeout(id) => self.on_connect_timeout(id),
                TimerKind::KeepAlive(id) => self.check_keep_alive(id),
                TimerKind::Rate(id) => self.end_rate_pause(id),
                TimerKind::Progress => self.propose_all_progress(),
                TimerKind::Expiry => expiry = true,
                // The bridges check their deadlines in every turn.
                TimerKind::Bridge => {}
                TimerKind::Report => self.sys.on_timer(&mut self.shared),
            }
        }
        expiry
    }

    /// Extends keep-alive and connect timeouts after the process was suspended for `time`, so that
    /// the suspension does not count as client inactivity.
    pub fn on_suspended(&mut self, time: Duration) {
        self.shared.turn.on_resumed();
        for (id, conn) in self.conns.iter_mut() {
            if let ConnState::Open(connected) = &mut conn.state {
                connected.keep_alive.extend(time);
            } else if let Some(end) = self.shared.turn.timers.get(TimerKind::ConnectTimeout(id)) {
                self.shared.turn.timers.set(TimerKind::ConnectTimeout(id), end + time);
            }
        }
    }

    /// Records an event of this node, and counts it.
    pub fn event(&mut self, event: Event) {
        self.turn().event(event);
    }

    /// Emits an event without adding it to the metrics, because another node, or this node before a
    /// restart, has already counted it.
    pub fn record(&mut self, event: Event) {
        self.turn().record(event);
    }

    /// Queues an output for the driver.
    pub fn output(&mut self, output: Output) {
        self.turn().output(output);
    }

    /// Records that a client has reached a limit.
    pub fn limit_reached(&mut self, limit: &'static str, id: ConnId) {
        let client_id = self.conns.get(id).and_then(Conn::client_id).cloned();
        self.event(Event::LimitReached { limit, client_id });
    }

    /// Flushes the bytes buffered for each connection in this event-loop turn, and moves all
    /// outputs to `out`.
    pub fn drain(&mut self, out: &mut Vec<Output>) {
        let mut dirty = std::mem::take(&mut self.shared.dirty);
        for id in dirty.drain(..) {
            self.flush_send_buffer(id);
        }
        self.shared.dirty = dirty;
        out.append(&mut self.shared.turn.out);
    }

    /// Returns the number of connections, including those still in their handshake.
    pub fn len(&self) -> usize {
        self.conns.len()
    }

    /// Whether there is no connection in any state.
    pub fn is_empty(&self) -> bool {
        self.conns.len() == 0
    }

    /// Whether connection `id` exists in any state, including the handshake.
    pub fn has(&self, id: ConnId) -> bool {
        self.conns.get(id).is_some()
    }

    /// Whether a connection exists and has completed its handshake.
    pub fn is_open(&self, id: ConnId) -> bool {
        self.conns.connected(id).is_some()
    }

    /// Whether a connection with this client identifier is waiting to be attached to its session.
    pub fn has_attaching(&self, client_id: &ByteString) -> bool {
        self.conns.attaching_of(client_id).next().is_some()
    }

    /// Whether a connection is still waiting for its attach to commit.
    pub fn is_attaching(&self, id: ConnId) -> bool {
        matches!(self.conns.state(id), Some(ConnState::Attaching(_)))
    }

    /// Whether the connection belongs to another node.
    pub(crate) fn is_peer(&self, id: ConnId) -> bool {
        self.conns.is_peer(id)
    }

    /// Lets a peer's connection send and receive the [audience](crate::message::audience) of messages.
    pub(crate) fn enable_audience(&mut self, id: ConnId) {
        if let Some(conn) = self.conns.get_mut(id) {
            conn.supports_audience = true;
        }
    }

    /// Borrows the connection with this identifier, if it still exists.
    fn client(&mut self, id: ConnId) -> Option<Client<'_>> {
        let conn = self.conns.get_mut(id)?;
        Some(Client { id, conn, limits: &self.limits, shared: &mut self.shared })
    }

    /// Records an event of a connection, and counts it for a client or for a peer node.
    fn event_of(&mut self, id: ConnId, event: Event) {
        self.shared.turn.count_event(event, self.conns.is_peer(id));
    }

    /// Closes a connection whose keep-alive timeout has passed; otherwise re-arms the timer.
    fn check_keep_alive(&mut self, id: ConnId) {
        let Some(Conn { state: ConnState::Open(connected), pauses, .. }) = self.conns.get(id) else { return };
        // A client sends nothing after DISCONNECT. A timeout while its earlier packets are pending
        // would discard them and publish its will. [MQTT-3.14.4-3]
        let is_suspended = pauses.suspend_keep_alive() || connected.order.has_disconnect();
        match connected.keep_alive.check(self.shared.turn.now, is_suspended) {
            Liveness::Disabled => {}
            Liveness::AliveUntil(deadline) => self.shared.turn.timers.set(TimerKind::KeepAlive(id), deadline),
            Liveness::TimedOut => {
                self.close(
                    id,
                    ReasonCode::KeepAliveTimeout,
                    "no packet arrived within 1.5 times the keep alive",
                );
            }
        }
    }
}
