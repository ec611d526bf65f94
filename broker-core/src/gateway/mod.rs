//! The client-facing gateway. It holds all state that ends with a connection: the handshake,
//! quotas, topic aliases, keep alive, outgoing in-flight windows, and clean sessions.
//!
//! The gateway makes no durable decisions and acknowledges nothing on its own. It turns packets
//! into [`ClientIntent`]s and sends the responses that the *routing layer*, the node's architecture,
//! confirms.
//!
//! [`Gateway`] composes one component for each concern, and each component owns its state. An operation on
//! one connection is a method of `ConnectionTable`, or of `ClientHandle` if it also needs the `LoopTurn` or
//! the work queues. The gateway's own methods coordinate the components; its plain delegates are in `facade`.
//!
//! | Concern | For the node | For one connection |
//! |---|---|---|
//! | clock, timers, outputs | `LoopTurn`, `ArrivalTimeAnnotator` | |
//! | connections | `ConnectionTable` | `Conn`, `ConnectedClient`, `KeepAlive` |
//! | `connect/` | `ConnectAdmission`, `QueuedReconnects` | `AuthState` |
//! | `inbound/` | `IntentQueue` | `InboundOrder`, `UnconfirmedRefusals` |
//! | `outbound/` | `FanOut` | `DeliveryCursors`, `Qos0Backlog`, the three barriers, `SendBuffer` |
//! | `flow_control/` | `LoadShedder` | `PauseReasons`, `RateLimiter` |
//! | `stats/` | `GatewayStats`, `SysPublisher`, `PacketTracer`, `PresenceTracker` | `ConnCounters` |

pub(crate) mod annotator;
pub(crate) mod archive;
mod archive_session;
pub mod clean_subscriptions;
mod client;
pub mod connect;
pub mod connected_client;
mod connection;
mod connection_table;
mod facade;
mod flow_control;
pub mod inbound;
pub mod inspect;
pub mod intent;
mod keep_alive;
pub mod outbound;
mod permissions;
mod stats;
pub mod topic_alias;
mod turn;

pub(crate) use client::ClientHandle;
pub use intent::ClientIntent;
pub use outbound::delivery_cursor::PacketIdRanges;
pub use stats::counters::LedShardTotals;
pub(crate) use turn::LoopTurn;

use self::client::SharedGatewayState;
use self::connection::{Conn, ConnState};
use self::connection_table::ConnectionTable;
use self::keep_alive::KeepAliveStatus;
use crate::api::{Output, TimerKind};
use crate::base::ids::ConnId;
use crate::base::limits::Limits;
use crate::base::rng::Rng;
use crate::base::time::Duration;
use crate::codec::ReasonCode;
use crate::event::Event;
use crate::gateway::connect::admission::ConnectAdmission;
use crate::gateway::connect::queued_reconnects::QueuedReconnects;
use crate::gateway::outbound::fan_out::FanOut;
use crate::gateway::stats::sys_topics::SysPublisher;
use crate::shard::FencingToken;
use crate::shard::admin::record::Qos2Exchanges;

/// All client connections of a node and their shared state.
#[derive(Debug)]
pub struct Gateway {
    limits: Limits,
    shared: SharedGatewayState,
    pub(crate) conns: ConnectionTable,
    pub(crate) admission: ConnectAdmission,
    successors: QueuedReconnects,
    fan_out: FanOut,
    sys: SysPublisher,

    /// The open QoS 2 exchanges of the restored session whose attach is confirmed next.
    restored: Option<Box<(FencingToken, Qos2Exchanges)>>,
}

impl Gateway {
    /// Creates a gateway without connections. `id_ranges` divides the packet identifier space among
    /// the queues.
    pub(crate) fn new(limits: Limits, id_ranges: PacketIdRanges, rng: Rng) -> Self {
        Gateway {
            limits,
            shared: SharedGatewayState { id_ranges, ..SharedGatewayState::default() },
            conns: ConnectionTable::default(),
            admission: ConnectAdmission::new(rng),
            successors: QueuedReconnects::default(),
            fan_out: FanOut::default(),
            sys: SysPublisher::default(),
            restored: None,
        }
    }

    /// Handles all expired timers. Returns true if the routing layer's timer has expired too.
    pub(crate) fn wake(&mut self) -> bool {
        let mut expiry = false;
        while let Some(kind) = self.shared.turn.timers.pop_due(self.shared.turn.now) {
            match kind {
                TimerKind::ConnectTimeout(id) => self.on_connect_timeout(id),
                TimerKind::KeepAlive(id) => self.check_keep_alive(id),
                TimerKind::Rate(id) => self.resume_reading(id),
                TimerKind::Isolation(id) => self.client(id).iter_mut().for_each(ClientHandle::end_isolation),
                TimerKind::Linger(id) => self.close_for_full_queue(id),
                TimerKind::Progress => self.on_progress_timer(),
                TimerKind::Expiry => expiry = true,
                // The bridges and the archive check their deadlines in every turn.
                TimerKind::Bridge | TimerKind::Archive(_) => {}
                TimerKind::Report => self.sys.on_timer(&mut self.shared),
            }
        }
        expiry
    }

    /// Extends keep-alive and connect timeouts after the process was suspended for `time`, so that
    /// the suspension does not count as client inactivity.
    pub(crate) fn on_suspended(&mut self, time: Duration) {
        self.shared.turn.on_resumed();
        for (id, conn) in self.conns.iter_mut() {
            if let ConnState::Open(connected) = &mut conn.state {
                connected.keep_alive.extend(time);
            } else if let Some(end) = self.shared.turn.timers.get(TimerKind::ConnectTimeout(id)) {
                self.shared.turn.timers.set(TimerKind::ConnectTimeout(id), end + time);
            }
        }
    }

    /// Sets whether publishes and wills with [disallowed characters](crate::topic::characters) are refused.
    pub(crate) fn refuse_control_characters(&mut self, is_enabled: bool) {
        self.shared.refuses_control_characters = is_enabled;
    }

    pub(crate) fn refuses_control_characters(&self) -> bool {
        self.shared.refuses_control_characters
    }

    /// Records that a client has reached a limit.
    pub(crate) fn limit_reached(&mut self, limit: &'static str, id: ConnId) {
        let client_id = self.conns.get(id).and_then(Conn::client_id).cloned();
        self.event(Event::LimitReached { limit, client_id });
    }

    /// Flushes the bytes buffered for each connection in this event-loop turn, and moves all
    /// outputs to `out`.
    pub(crate) fn drain(&mut self, out: &mut Vec<Output>) {
        let mut dirty = std::mem::take(&mut self.shared.dirty);
        for id in dirty.drain(..) {
            self.client(id).iter_mut().for_each(ClientHandle::flush);
        }
        self.shared.dirty = dirty;
        // Swapping saves a copy, if the caller reuses its buffer.
        if out.is_empty() && out.capacity() >= self.shared.turn.out.len() {
            std::mem::swap(out, &mut self.shared.turn.out);
        } else {
            out.append(&mut self.shared.turn.out);
        }
    }

    /// Borrows the connection with this identifier, if it still exists.
    pub(crate) fn client(&mut self, id: ConnId) -> Option<ClientHandle<'_>> {
        let conn = self.conns.get_mut(id)?;
        Some(ClientHandle { id, conn, limits: &self.limits, shared: &mut self.shared })
    }

    /// Closes a connection whose keep-alive timeout has passed; otherwise re-arms the timer.
    fn check_keep_alive(&mut self, id: ConnId) {
        let Some(Conn { state: ConnState::Open(connected), pauses, .. }) = self.conns.get(id) else { return };
        // A client sends nothing after DISCONNECT. A timeout while its earlier packets are pending
        // would discard them and publish its will. [MQTT-3.14.4-3]
        let is_suspended = pauses.suspend_keep_alive() || connected.order.has_disconnect();
        match connected.keep_alive.check(self.shared.turn.now, is_suspended) {
            KeepAliveStatus::Disabled => {}
            KeepAliveStatus::AliveUntil(deadline) => {
                self.shared.turn.timers.set(TimerKind::KeepAlive(id), deadline);
            }
            KeepAliveStatus::TimedOut => {
                let why = "no packet arrived within 1.5 times the keep alive";
                self.close(id, ReasonCode::KeepAliveTimeout, why);
            }
        }
    }

    /// Borrows the open connection that has exactly this fencing token.
    pub(crate) fn client_of(&mut self, session: FencingToken) -> Option<ClientHandle<'_>> {
        let client = self.client(self.conns.of_session(session.session_id)?)?;
        client.conn.connected().is_some_and(|connected| connected.session == session).then_some(client)
    }
}
