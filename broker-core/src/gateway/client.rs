//! A mutable borrow of one connection and the gateway's shared state. It lets a batch of packets be
//! handled with a single connection lookup.

use super::connect::refusal::ConnRefusal;
use super::connected_client::ConnectedClient;
use super::connection::{Conn, ConnState};
use super::intent::Intent;
use super::shared::Shared;
use super::stats::counters::TrafficCounters;
use crate::api::TimerKind;
use crate::base::ids::ConnId;
use crate::base::limits::Limits;
use crate::base::time::Duration;
use crate::codec::ReasonCode;
use crate::codec::packet::Packet;
use crate::event::{Event, IncidentKind};
use crate::shard::ReadRules;
use crate::view::Direction;

/// The maximum delay before a subscriber's delivery progress (the queued messages that it has
/// acknowledged) is proposed to the log.
const PROGRESS_DELAY: Duration = Duration::from_millis(100);

/// One connection, borrowed together with the gateway's limits and shared state.
pub(crate) struct Client<'g> {
    pub(crate) id: ConnId,
    pub(crate) conn: &'g mut Conn,
    pub(crate) limits: &'g Limits,
    pub(crate) shared: &'g mut Shared,
}

impl Client<'_> {
    /// Returns the state of the connected client.
    ///
    /// # Panics
    /// If the connection is not open. Packets are handled only for open connections.
    pub(crate) fn connected(&mut self) -> &mut ConnectedClient {
        self.conn.connected_mut().expect("packets are handled only for open connections")
    }

    /// Returns the counters for this kind of connection: client or peer node.
    pub(crate) fn traffic(&mut self) -> &mut TrafficCounters {
        self.shared.turn.stats.traffic(self.conn.is_peer)
    }

    /// Records an event.
    pub(crate) fn event(&mut self, event: Event) {
        self.shared.turn.count_event(event, self.conn.is_peer);
    }

    /// Records that the client has reached a limit.
    pub(crate) fn limit_reached(&mut self, limit: &'static str) {
        let client_id = self.conn.client_id().cloned();
        self.event(Event::LimitReached { limit, client_id });
    }

    /// Logs that a client was denied an operation.
    pub(crate) fn log_denied(&mut self, why: &str) {
        self.log_refused_request(ReasonCode::NotAuthorized, why);
    }

    /// Logs that a request was refused with `reason`, while the client stays connected.
    pub(crate) fn log_refused_request(&mut self, reason: ReasonCode, why: &str) {
        let event = self.conn.incident(self.id, IncidentKind::Denied, reason, why);
        self.event(event);
    }

    /// Sends a packet other than PUBLISH.
    ///
    /// # Errors
    /// If even its shortest form exceeds the client's Maximum Packet Size: such a client cannot be
    /// served. \[MQTT-3.1.2-24\]
    pub(crate) fn send(&mut self, mut packet: Packet) -> Result<(), ConnRefusal> {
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
        Err(ConnRefusal::violation(ReasonCode::PacketTooLarge, why))
    }

    /// Marks the connection for flushing at the end of the event-loop turn. Call this before
    /// writing to its send buffer.
    pub(crate) fn mark_dirty(&mut self) {
        if self.conn.send_buffer.is_clean() {
            self.shared.dirty.push(self.id);
        }
    }

    /// Schedules the connection for delivery, because its queue has new messages or its in-flight
    /// window or send buffer has free capacity again.
    pub(crate) fn schedule_delivery(&mut self) {
        if !std::mem::replace(&mut self.conn.ready, true) {
            self.shared.ready.push(self.id);
        }
    }

    /// Schedules the connection's delivery progress to be proposed within [`PROGRESS_DELAY`].
    pub(crate) fn schedule_progress(&mut self) {
        self.shared.progressed.push(self.id);
        if self.shared.turn.timers.get(TimerKind::Progress).is_none() {
            let delay = if buggify!(EarlyProgress) { Duration::from_micros(100) } else { PROGRESS_DELAY };
            self.shared.turn.timers.set(TimerKind::Progress, self.shared.turn.now + delay);
        }
    }

    /// Proposes the connection's accumulated delivery progress, if any.
    pub(crate) fn propose_progress(&mut self) {
        if let Some(connected) = self.conn.connected_mut() {
            self.shared.intents.extend(connected.take_progress());
        }
    }

    /// Prepares for a shared subscription by reporting the client's read permissions to the shards,
    /// which need them to choose a group member that may read each message.
    pub(crate) fn join_group(&mut self) {
        let connected = self.connected();
        let is_first = !std::mem::replace(&mut connected.cold.has_joined_group, true);
        // Shards assume that a new session may read every topic, so a new session without read
        // restrictions has nothing to report.
        if is_first && (connected.is_resumed || ReadRules::of(&connected.permissions).is_some()) {
            self.report_read_rules();
        }
    }

    /// Reports the client's read permissions to the routing layer, if its session may have a shared
    /// subscription.
    pub(crate) fn report_read_rules(&mut self) {
        let Some(connected) = self.conn.connected().filter(|_| !self.conn.is_peer) else { return };
        let is_joining = connected.cold.has_joined_group;
        if is_joining || connected.is_resumed {
            let (conn, session, permissions) = (self.id, connected.session, connected.permissions.clone());
            self.shared.intents.push_back(Intent::ReadRules { conn, session, permissions, is_joining });
        }
    }
}
