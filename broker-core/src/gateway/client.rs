//! A mutable borrow of one connection and the gateway's shared state. It lets a batch of packets be
//! handled with a single connection lookup.

use super::archive::ArchiveOutbox;
use super::connect::refusal::ConnRefusal;
use super::connected_client::ConnectedClient;
use super::connection::{Conn, ConnState};
use super::flow_control::backpressure::PauseReason;
use super::flow_control::memory_pressure::LoadShedder;
use super::inbound::order::{CloseCause, HELD_MAX};
use super::intent::IntentQueue;
use super::outbound::delivery_cursor::PacketIdRanges;
use super::outbound::progress_schedule::ProgressSchedule;
use super::stats::packet_trace::PacketTracer;
use super::stats::presence::PresenceTracker;
use super::turn::LoopTurn;
use crate::api::{Output, RateLimits, TimerKind};
use crate::auth::AuthRequest;
use crate::base::ids::{ConnId, SessionId};
use crate::base::limits::Limits;
use crate::base::time::Instant;
use crate::codec::ReasonCode;
use crate::codec::packet::Packet;
use crate::event::{Event, IncidentKind};
use crate::view::{Direction, NodeCounters};
use bytestring::ByteString;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

/// One connection, borrowed together with the gateway's limits and shared state.
pub(crate) struct ClientHandle<'g> {
    pub(super) id: ConnId,
    pub(super) conn: &'g mut Conn,
    pub(super) limits: &'g Limits,
    pub(super) shared: &'g mut SharedGatewayState,
}

impl ClientHandle<'_> {
    /// Returns the state of the connected client.
    ///
    /// # Panics
    /// If the connection is not open. Packets are handled only for open connections.
    pub(super) fn connected(&mut self) -> &mut ConnectedClient {
        self.conn.connected_mut().expect("packets are handled only for open connections")
    }

    /// Returns the counters for this kind of connection: client or peer node.
    pub(super) fn traffic(&mut self) -> &mut NodeCounters {
        self.shared.turn.stats.traffic(self.conn.is_peer)
    }

    /// Records an event.
    pub(super) fn event(&mut self, event: Event) {
        self.shared.turn.count_event(event, self.conn.is_peer);
    }

    /// Records that the client has reached a limit.
    pub(super) fn limit_reached(&mut self, limit: &'static str) {
        let client_id = self.conn.client_id().cloned();
        self.event(Event::LimitReached { limit, client_id });
    }

    /// Logs that a client was denied an operation.
    pub(super) fn log_denied(&mut self, why: &str) {
        self.log_refused_request(ReasonCode::NotAuthorized, why);
    }

    /// Logs that a request was refused with `reason`, while the client stays connected.
    pub(super) fn log_refused_request(&mut self, reason: ReasonCode, why: &str) {
        self.shared.tracer.on_denied(reason, why);
        let event = self.conn.incident(self.id, IncidentKind::Denied, reason, why);
        self.event(event);
    }

    /// Sends a packet other than PUBLISH.
    ///
    /// # Errors
    /// If even its shortest form exceeds the client's Maximum Packet Size: such a client cannot be
    /// served. \[MQTT-3.1.2-24\]
    #[inline]
    pub(super) fn send(&mut self, mut packet: Packet) -> Result<(), ConnRefusal> {
        let (ConnState::Open(connected) | ConnState::Frozen(connected)) = &self.conn.state else {
            return Ok(());
        };
        let version = connected.version;
        let must_wait = connected.cold.response_barrier.as_ref().is_some_and(|it| it.holds(&packet));
        if must_wait && self.conn.fit(version, &mut packet) {
            self.hold_response(packet);
            return Ok(());
        }
        self.shared.tracer.on_packet(self.conn, Direction::Out, &packet);
        self.mark_dirty();
        if self.conn.write(version, packet) {
            return Ok(());
        }
        let why = "a response exceeds the client's Maximum Packet Size";
        Err(ConnRefusal::new(ReasonCode::PacketTooLarge, why))
    }

    /// Marks the connection for flushing at the end of the event-loop turn. Call this before
    /// writing to its send buffer.
    pub(super) fn mark_dirty(&mut self) {
        if self.conn.send_buffer.is_clean() {
            self.shared.dirty.push(self.id);
        }
    }

    /// Schedules the connection for delivery, because its queue has new messages or its in-flight
    /// window or send buffer has free capacity again.
    pub(super) fn schedule_delivery(&mut self) {
        if !std::mem::replace(&mut self.conn.ready, true) {
            self.shared.ready.push(self.id);
        }
    }

    /// Schedules the connection's delivery progress for the next report.
    pub(super) fn schedule_progress(&mut self) {
        self.shared.progressed.push(self.id);
        if self.shared.turn.timers.get(TimerKind::Progress).is_none() {
            let due = self.shared.progress_schedule.start(self.shared.turn.now);
            self.shared.turn.timers.set(TimerKind::Progress, due);
        }
    }

    /// Proposes the connection's accumulated delivery progress, if any.
    pub(super) fn propose_progress(&mut self) {
        if let Some(connected) = self.conn.connected_mut() {
            self.shared.intents.extend(connected.take_progress());
        }
    }

    /// Passes the buffered bytes to the driver.
    pub(super) fn flush(&mut self) {
        let ClientHandle { id, conn, shared: SharedGatewayState { turn, .. }, .. } = self;
        turn.stats.traffic(conn.is_peer).packets_sent += conn.send_buffer.take_packets();
        for bytes in conn.send_buffer.take() {
            conn.counters.bytes_sent += bytes.len() as u64;
            turn.stats.traffic(conn.is_peer).bytes_sent += bytes.len() as u64;
            turn.output(Output::SendClient { conn: *id, bytes });
        }
        self.pause_if_send_buffer_full();
    }

    /// Requeues the intents that were held back to keep the packets in order. Called once all earlier
    /// intents are applied.
    pub(super) fn requeue_held(&mut self) {
        let Some(connected) = self.conn.connected_mut() else { return };
        if connected.order.is_closing() {
            self.shared.intents.push_closing(self.id);
        }
        let held = connected.order.take_held();
        if held.len() >= threshold!(HeldPackets, HELD_MAX) {
            self.pause(PauseReason::Order, false);
        }
        self.shared.intents.requeue(held);
    }

    /// Schedules the connection to close once all packets received from it are applied.
    pub(super) fn close_after_pending(&mut self, cause: CloseCause) {
        if self.conn.connected_mut().is_some_and(|connected| connected.order.schedule_close(cause)) {
            self.shared.intents.push_closing(self.id);
        }
    }

    /// Closes the connection with Use Another Server, after answering the packets received so far.
    pub(crate) fn redirect(&mut self, server_reference: Option<ByteString>) {
        self.close_after_pending(CloseCause::Redirect(server_reference.map(Box::new)));
    }

    /// Logs an error, and sends the held responses and then DISCONNECT with `client_text` (MQTT 5.0 only).
    pub(super) fn disconnect(&mut self, reason: ReasonCode, client_text: &str, why: &str) {
        if let Some(event) = self.conn.close_incident(self.id, reason, why) {
            self.shared.turn.event(event);
        }
        self.abandon_response_barrier();
        self.conn.write_disconnect(reason, client_text);
        self.flush();
    }

    /// Raises a bridge's in-flight window to `inflight_max`, so that the bridge sees later messages and can
    /// send them first.
    pub(crate) fn widen_bridge_window(&mut self) {
        let Some(connected) = self.conn.connected_mut() else { return };
        connected.limits.receive_max = self.limits.inflight_max;
        self.schedule_delivery();
    }
}

/// The options and work queues that all connections share, which stay accessible while one is borrowed.
#[derive(Debug, Default)]
pub(super) struct SharedGatewayState {
    pub(super) id_ranges: PacketIdRanges,
    /// Whether clients may subscribe to filters that are wider than their read permissions.
    pub(super) wide_subscriptions: bool,
    /// Whether publishes and wills with [disallowed characters](crate::topic::characters) are refused.
    pub(super) refuses_control_characters: bool,
    /// The per-client rate limits.
    pub(super) rates: RateLimits,
    pub(super) load_shedder: LoadShedder,
    pub(super) turn: LoopTurn,
    pub(super) intents: IntentQueue,
    pub(super) archive: ArchiveOutbox,
    /// Connections with bytes to send.
    pub(super) dirty: Vec<ConnId>,
    /// Connections that are scheduled for delivery, because they may be able to send queued
    /// messages.
    pub(super) ready: Vec<ConnId>,
    /// Connections with acknowledged deliveries that are not proposed to the log yet.
    pub(super) progressed: Vec<ConnId>,
    pub(super) progress_schedule: ProgressSchedule,
    /// The deadlines of the connections' response and SUBACK barriers, in order. An entry may be stale.
    pub(super) barrier_deadlines: VecDeque<(Instant, ConnId)>,
    /// The bytes of messages that all connections together hold back until a SUBACK is sent.
    pub(super) suback_barrier_bytes: Rc<Cell<u64>>,
    /// Enhanced authentication steps for the driver to verify.
    pub(super) auth_requests: Vec<AuthRequest>,
    pub(super) tracer: PacketTracer,
    pub(super) presence: PresenceTracker,
    /// When other brokers' bridges were last known to work, by the hashes of their client identifiers.
    pub(super) bridges_active_at: BTreeMap<u64, Instant>,
    /// The sessions whose next connection starts with one message at a time.
    pub(super) suspects: BTreeSet<SessionId>,
}
