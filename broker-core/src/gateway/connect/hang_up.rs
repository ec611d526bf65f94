//! Handles clients that hang up or send DISCONNECT while earlier packets are pending. Those packets
//! are still applied.
//!
//! If the client has already reconnected, the new connection waits until they are. It would
//! otherwise count as a takeover, and the client's will would be published.

use crate::api::Output;
use crate::auth::Decision;
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::gateway::connection::ConnState;
use crate::gateway::inbound::pending::End;
use crate::gateway::state::Gateway;

impl Gateway {
    /// Handles the loss of a connection or the end of its input. The connection is closed once its
    /// pending packets are applied, so a client that has only half-closed its socket still receives
    /// the responses.
    pub fn lost(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        match &conn.state {
            // The client can no longer complete its enhanced authentication.
            _ if conn.awaits_client_auth() => self.forget_lost(id),
            ConnState::Authenticating(_) | ConnState::Attaching(_) if conn.framer.held_bytes() > 0 => {
                conn.has_hung_up = true;
                let client_id = match &conn.state {
                    ConnState::Authenticating(connect) => Some(&connect.client_id),
                    _ => conn.client_id(),
                };
                client_id.into_iter().for_each(|client_id| self.successors.note_hung_up(id, client_id));
            }
            // The buffered packets are processed when the rate limit allows.
            ConnState::Open(_) if conn.is_rate_limited(self.shared.now) && conn.framer.held_bytes() > 0 => {
                conn.has_hung_up = true;
            }
            ConnState::Open(_) => self.close_after_pending(id, End::Lost),
            _ => self.forget_lost(id),
        }
    }

    /// Whether a client hung up before CONNACK and left buffered packets that must still be
    /// processed.
    pub fn has_hung_up(&self, id: ConnId) -> bool {
        self.successors.has_hung_up(id)
    }

    pub(crate) fn forget_lost(&mut self, id: ConnId) {
        self.forget(id, ReasonCode::UnspecifiedError, "the connection was lost");
        self.shared.out.push(Output::CloseClient { conn: id });
    }

    /// Defers a new connection while an earlier connection of the same client has ended but still
    /// has pending packets. Returns `decision` back if the connection need not wait.
    pub(crate) fn defer_behind_predecessor(&mut self, id: ConnId, decision: Decision) -> Option<Decision> {
        let Some(ConnState::Authenticating(connect)) = self.conns.get(&id).map(|conn| &conn.state) else {
            return Some(decision);
        };
        let is_same = |other: &ConnId| match self.conns.get(other).map(|conn| &conn.state) {
            Some(ConnState::Authenticating(earlier)) => earlier.client_id == connect.client_id,
            Some(ConnState::Attaching(earlier)) => earlier.connect.client_id == connect.client_id,
            Some(ConnState::Open(earlier)) if earlier.order.has_ended() => {
                earlier.client_id == connect.client_id
            }
            _ => false,
        };
        // Wait only for connections that hung up earlier than this one, to avoid a deadlock.
        let left = self.successors.hung_up_of(&connect.client_id).take_while(|other| *other != id);
        let earlier = self.conn_of(&connect.client_id).into_iter().chain(left).filter(is_same).last();
        let Some(earlier) = earlier.filter(|_| !connect.client_id.is_empty()) else { return Some(decision) };
        self.successors.wait(id, earlier, decision);
        None
    }

    /// Resumes one deferred connection whose predecessor has finished. Returns false if there is
    /// none.
    pub(crate) fn resume_successor(&mut self) -> bool {
        let is_done = |id: ConnId| match self.conns.get(&id).map(|conn| &conn.state) {
            Some(ConnState::Authenticating(_) | ConnState::Attaching(_)) => false,
            Some(ConnState::Open(link)) => !link.order.has_ended(),
            _ => true,
        };
        let Some((conn, decision)) = self.successors.take_ready(is_done) else { return false };
        self.authenticated(conn, decision);
        true
    }
}
