//! Updates the permissions of connected clients, and reports read permissions to the shards, which
//! need them to choose a member of a shared subscription.

use super::client::Client;
use super::connection::ConnState;
use super::intent::Intent;
use super::state::Gateway;
use crate::api::Connected;
use crate::auth::{Decision, Permissions};
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::shard::{Owner, ReadRules};
use std::sync::Arc;

impl Gateway {
    /// Lists the authenticated clients, excluding peer nodes, which have no permissions to update.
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
                // The client is authenticated, and is waiting for its earlier connection to finish.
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

    /// Returns the user that the client has authenticated as with a certificate, if any.
    pub fn proven_user(&self, id: ConnId) -> Option<&str> {
        self.conns.get(&id)?.proof.user.as_deref()
    }

    /// Replaces a client's permissions; `None` closes its connection. Its subscriptions remain, and
    /// messages that it may no longer read are filtered out at delivery.
    pub fn set_permissions(&mut self, id: ConnId, permissions: Option<Arc<Permissions>>) {
        let Some(permissions) = permissions else {
            self.close(id, ReasonCode::NotAuthorized, "its right to be connected was taken back");
            return;
        };
        if let Some(decision) = self.successors.decision_mut(id) {
            *decision = Decision::Allowed(permissions.clone());
        }
        match self.conns.get_mut(&id).map(|conn| &mut conn.state) {
            Some(ConnState::Open(link) | ConnState::Frozen(link)) => {
                let has_changed = ReadRules::of(&link.permissions) != ReadRules::of(&permissions);
                link.permissions = permissions;
                if has_changed && let Some(mut client) = self.client(id) {
                    client.report_read_rules();
                }
            }
            Some(ConnState::Attaching(attaching)) => attaching.permissions = permissions,
            _ => {}
        }
    }

    /// Reports the read permissions of all connections. Called when the cluster reaches the feature
    /// level that stores them.
    pub(crate) fn report_all_read_rules(&mut self) {
        for id in self.conns.keys().copied().collect::<Vec<_>>() {
            self.client(id).into_iter().for_each(|mut client| client.report_read_rules());
        }
    }
}

impl Client<'_> {
    /// Prepares for a shared subscription by reporting the client's read permissions to the shards
    /// first.
    pub(crate) fn join_group(&mut self) {
        let link = self.link();
        let is_first = !std::mem::replace(&mut link.rare.has_joined_group, true);
        // Shards assume that a new session may read everything.
        if is_first && (link.is_resumed || ReadRules::of(&link.permissions).is_some()) {
            self.report_read_rules();
        }
    }

    /// Reports the client's read permissions to routing, if its session may have a shared
    /// subscription.
    pub(crate) fn report_read_rules(&mut self) {
        let Some(link) = self.conn.link().filter(|_| !self.conn.is_node) else { return };
        let is_joining = link.rare.has_joined_group;
        if is_joining || link.is_resumed {
            let (conn, session, permissions) = (self.id, link.session, link.permissions.clone());
            self.shared.intents.push_back(Intent::ReadRules { conn, session, permissions, is_joining });
        }
    }
}
