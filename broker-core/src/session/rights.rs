//! Rights that change while clients are connected.

use super::conn::ConnState;
use super::gateway::Gateway;
use crate::auth::{Decision, Permissions};
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::face::Connected;
use crate::shard::Owner;
use std::sync::Arc;

impl Gateway {
    /// The clients that were let in and are still here. Other nodes have no rights to look at.
    pub fn connected(&self) -> Vec<Connected> {
        let clients = self.conns.iter().filter(|(_, conn)| !conn.is_node).filter_map(|(id, conn)| {
            let (client_id, user) = match &conn.state {
                ConnState::Open(link) | ConnState::Frozen(link) => {
                    let user = match &*link.user {
                        Owner::User(name) => Some(name.clone()),
                        Owner::Anonymous => None,
                    };
                    (&link.client_id, user)
                }
                ConnState::Attaching(attaching) => {
                    (&attaching.connect.client_id, attaching.connect.user_name.clone())
                }
                // It was let in, and waits for an earlier connection of the same client.
                ConnState::Authenticating(connect) if self.successors.is_waiting(*id) => {
                    (&connect.client_id, connect.user_name.clone())
                }
                ConnState::AwaitingConnect | ConnState::Authenticating(_) | ConnState::Closing => {
                    return None;
                }
            };
            Some(Connected { conn: *id, client_id: client_id.clone(), user })
        });
        clients.collect()
    }

    /// The user that the client of this connection has proved to be, if it has.
    pub fn proven_user(&self, id: ConnId) -> Option<&str> {
        self.conns.get(&id)?.proof.user.as_deref()
    }

    /// Gives a client other rights from now on; without any its connection is closed. Its
    /// subscriptions stay: what it may not read any more is left out at delivery.
    pub fn set_permissions(&mut self, id: ConnId, permissions: Option<Arc<Permissions>>) {
        let Some(permissions) = permissions else {
            self.close(id, ReasonCode::NotAuthorized, "its right to be connected was taken back");
            return;
        };
        if let Some(decision) = self.successors.decision_mut(id) {
            *decision = Decision::Allowed(permissions.clone());
        }
        match self.conns.get_mut(&id).map(|conn| &mut conn.state) {
            Some(ConnState::Open(link) | ConnState::Frozen(link)) => link.permissions = permissions,
            Some(ConnState::Attaching(attaching)) => attaching.permissions = permissions,
            _ => {}
        }
    }
}
