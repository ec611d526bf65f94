//! Backpressure: pauses reading from connections that send more than the broker can handle.

use super::pause_reasons::Pause;
use crate::api::Output;
use crate::base::ids::ConnId;
use crate::event::Event;
use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::state::Gateway;

/// Reading from a client is paused at this many uncommitted packets, and resumed at half as many.
const UNCOMMITTED_MAX: u32 = 4_096;

/// Reading from a client is paused until CONNACK once it has sent more than this many bytes after
/// CONNECT.
const EARLY_BYTES_MAX: usize = 65_536;

impl Gateway {
    /// Sets or clears one reason to pause reading from a connection. Reading resumes when no reason
    /// is left.
    pub(crate) fn pause(&mut self, id: ConnId, why: Pause, on: bool) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let before = conn.pauses;
        conn.pauses.set(why, on);
        if before.any() != conn.pauses.any() {
            self.shared.out.push(Output::ReadClient { conn: id, on: before.any() });
        }
        // Restart the keep-alive interval: the client was not idle, reading was paused.
        if matches!(why, Pause::Log | Pause::Order | Pause::Rate)
            && before.has(why)
            && !on
            && let ConnState::Open(link) = &mut conn.state
        {
            link.last_heard = self.shared.now;
        }
    }

    /// Counts a packet of connection `id` as uncommitted, and pauses reading if there are too many.
    pub fn wait_for_log(&mut self, id: ConnId) {
        let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else { return };
        link.uncommitted += 1;
        if link.uncommitted == UNCOMMITTED_MAX {
            self.pause(id, Pause::Log, true);
        }
    }

    /// Records that an uncommitted packet of connection `id` was applied.
    pub fn waited_for_log(&mut self, id: ConnId) {
        let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) else { return };
        // A connection counts only its own proposals.
        link.uncommitted = link.uncommitted.checked_sub(1).expect("what has waited was counted");
        let uncommitted = link.uncommitted;
        if uncommitted == 0 {
            self.release_held(id);
        }
        if uncommitted == UNCOMMITTED_MAX / 2 {
            self.pause(id, Pause::Log, false);
        }
    }

    /// Whether connection `id` has uncommitted packets that later packets must not overtake.
    pub fn must_wait(&self, id: ConnId) -> bool {
        match self.conns.get(&id).map(|conn| &conn.state) {
            Some(ConnState::Open(link)) => link.uncommitted > 0,
            _ => false,
        }
    }

    /// Pauses reading from a client that has sent too much before CONNACK.
    pub(crate) fn pause_early_client(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get(&id) else { return };
        let early = matches!(conn.state, ConnState::Authenticating(_) | ConnState::Attaching(_));
        if early && conn.framer.held_bytes() > EARLY_BYTES_MAX {
            self.pause(id, Pause::Handshake, true);
        }
    }

    /// Pauses reading from a client that sends requests but does not read the responses. Deliveries
    /// alone normally stay below this threshold, because they are queued once the outbox fills up.
    pub(crate) fn pause_full_outbox(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get(&id) else { return };
        let (bytes, max) = (conn.outbox.bytes(), self.limits.outbox_bytes_max as usize);
        match conn.pauses.has(Pause::Outbox) {
            false if bytes > 2 * max => {
                let client_id = conn.client_id().cloned();
                self.event(Event::LimitReached { limit: "outbox_bytes_max", client_id });
                self.pause(id, Pause::Outbox, true);
            }
            true if bytes <= max => self.pause(id, Pause::Outbox, false),
            _ => {}
        }
    }
}
