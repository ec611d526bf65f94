//! Clients that hang up, or say DISCONNECT, before everything that they sent has taken effect. It
//! takes effect all the same.
//!
//! The client may already be back. Its next connection waits until then. Otherwise it would count
//! as a takeover, and the client's will would be sent.

use super::conn::ConnState;
use super::gateway::Gateway;
use super::held::End;
use crate::auth::Decision;
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::face::Output;

impl Gateway {
    /// The driver has lost the connection, or nothing more will come from it. It is closed when
    /// everything that it sent has taken effect. So a client that has only closed its sending side
    /// still gets its answers.
    pub fn lost(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        match &conn.state {
            // It can no longer prove who it is.
            _ if conn.is_to_prove() => self.forget_lost(id),
            ConnState::Authenticating(_) | ConnState::Attaching(_) if conn.framer.held_bytes() > 0 => {
                conn.has_hung_up = true;
                let client_id = match &conn.state {
                    ConnState::Authenticating(connect) => Some(&connect.client_id),
                    _ => conn.client_id(),
                };
                client_id.into_iter().for_each(|client_id| self.successors.note_hung_up(id, client_id));
            }
            // What it had sent waits until it is back within its rates.
            ConnState::Open(_) if conn.is_ahead(self.shared.now) && conn.framer.held_bytes() > 0 => {
                conn.has_hung_up = true;
            }
            ConnState::Open(_) => self.end_in_turn(id, End::Lost),
            _ => self.forget_lost(id),
        }
    }

    /// Whether a client has hung up before its CONNECT was answered, and has sent something that
    /// counts.
    pub fn has_hung_up(&self, id: ConnId) -> bool {
        self.successors.has_hung_up(id)
    }

    pub(super) fn forget_lost(&mut self, id: ConnId) {
        self.forget(id, ReasonCode::UnspecifiedError, "the connection was lost");
        self.shared.out.push(Output::CloseClient { conn: id });
    }

    /// Makes a connection wait if its client has hung up on an earlier one that is not answered
    /// yet. Returns the decision if there is no such connection.
    pub(super) fn wait_for_earlier(&mut self, id: ConnId, decision: Decision) -> Option<Decision> {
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
        // Two connections must not wait for each other. So one waits for those that hung up before it.
        let left = self.successors.hung_up_of(&connect.client_id).take_while(|other| *other != id);
        let earlier = self.conn_of(&connect.client_id).into_iter().chain(left).filter(is_same).last();
        let Some(earlier) = earlier.filter(|_| !connect.client_id.is_empty()) else { return Some(decision) };
        self.successors.wait(id, earlier, decision);
        None
    }

    /// Continues a connection that has waited. False if there is none.
    pub(super) fn let_successor_go(&mut self) -> bool {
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
