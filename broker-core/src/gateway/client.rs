//! A mutable borrow of one connection and the gateway's shared state. It lets a batch of packets be
//! handled with a single connection lookup.

use super::connect::refusal::ConnRefusal;
use super::connected_client::ConnectedClient;
use super::connection::{Conn, ConnState};
use super::shared::Shared;
use super::state::{Gateway, PROGRESS_DELAY};
use super::stats::counters::Counts;
use crate::api::TimerKind;
use crate::base::ids::ConnId;
use crate::base::limits::Limits;
use crate::codec::ReasonCode;
use crate::codec::packet::Packet;
use crate::event::Event;
use crate::view::Direction;

/// One connection, borrowed together with the gateway's limits and shared state.
pub(crate) struct Client<'g> {
    pub(crate) id: ConnId,
    pub(crate) conn: &'g mut Conn,
    pub(crate) limits: &'g Limits,
    pub(crate) shared: &'g mut Shared,
}

impl Gateway {
    /// Borrows the connection with this identifier, if it still exists.
    pub(crate) fn client(&mut self, id: ConnId) -> Option<Client<'_>> {
        let conn = self.conns.get_mut(&id)?;
        Some(Client { id, conn, limits: &self.limits, shared: &mut self.shared })
    }
}

impl Client<'_> {
    /// Returns the state of the connected client.
    ///
    /// # Panics
    /// If the connection is not open. Packets are handled only for open connections.
    pub(crate) fn link(&mut self) -> &mut ConnectedClient {
        self.conn.link_mut().expect("packets are taken from open connections only")
    }

    /// Returns the counters for this kind of connection: client or peer node.
    pub(crate) fn counts(&mut self) -> &mut Counts {
        self.shared.counts_of(self.conn.is_node)
    }

    /// Records an event.
    pub(crate) fn event(&mut self, event: Event) {
        self.shared.event(event, self.conn.is_node);
    }

    /// Records that the client has reached a limit.
    pub(crate) fn limit_reached(&mut self, limit: &'static str) {
        let client_id = self.conn.client_id().cloned();
        self.event(Event::LimitReached { limit, client_id });
    }

    /// Sends a packet other than PUBLISH.
    ///
    /// # Errors
    /// If even its shortest form exceeds the client's Maximum Packet Size: such a client cannot be
    /// served. \[MQTT-3.1.2-24\]
    pub(crate) fn send(&mut self, packet: Packet) -> Result<(), ConnRefusal> {
        let (ConnState::Open(link) | ConnState::Frozen(link)) = &self.conn.state else { return Ok(()) };
        let version = link.version;
        self.trace_packet(Direction::Out, &packet);
        self.mark_dirty();
        if self.conn.write(version, packet) {
            return Ok(());
        }
        let why = "an answer is larger than its Maximum Packet Size";
        Err(ConnRefusal::violation(ReasonCode::PacketTooLarge, why))
    }

    /// Marks the connection for flushing at the end of the event-loop turn. Call this before
    /// writing to its outbox.
    pub(crate) fn mark_dirty(&mut self) {
        if self.conn.outbox.is_clean() {
            self.shared.dirty.push(self.id);
        }
    }

    /// Schedules the connection for delivery, because its queue has new messages or its in-flight
    /// window or send buffer has free capacity again.
    pub(crate) fn note_ready(&mut self) {
        if !std::mem::replace(&mut self.conn.ready, true) {
            self.shared.ready.push(self.id);
        }
    }

    /// Schedules the connection's delivery progress to be proposed within [`PROGRESS_DELAY`].
    pub(crate) fn note_progress(&mut self) {
        self.shared.progressed.push(self.id);
        if self.shared.timers.get(TimerKind::Progress).is_none() {
            self.shared.timers.set(TimerKind::Progress, self.shared.now + PROGRESS_DELAY);
        }
    }

    /// Proposes the connection's accumulated delivery progress, if any.
    pub(crate) fn propose_progress(&mut self) {
        if let Some(link) = self.conn.link_mut() {
            self.shared.intents.extend(link.take_progress());
        }
    }
}
