//! Updates the permissions of connected clients, and reports read permissions to the shards, which need them to
//! choose a member of a shared subscription and to lock a backlog.

use super::Gateway;
use super::client::ClientHandle;
use super::connection::ConnState;
use super::intent::ClientIntent;
use super::outbound::delivery_cursor::DeliveryCursor;
use crate::api::ClientPrincipal;
use crate::auth::{Decision, Permissions, login_name};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::shard::ReadRules;
use std::sync::Arc;

impl Gateway {
    /// Lists the authenticated clients, excluding peer nodes and bridges, which have no permissions to update.
    pub(crate) fn connected(&self) -> Vec<ClientPrincipal> {
        let clients = self.conns.iter().filter(|(_, conn)| conn.is_client()).filter_map(|(id, conn)| {
            let user = match &conn.state {
                ConnState::Open(connected) | ConnState::Frozen(connected) => connected.user_name().cloned(),
                ConnState::Attaching(attaching) => attaching.connect.user_name.clone(),
                // The client is authenticated, and is waiting for its earlier connection to finish.
                ConnState::Authenticating(connect) if self.successors.is_waiting(id) => {
                    connect.user_name.clone()
                }
                ConnState::AwaitingConnect | ConnState::Authenticating(_) | ConnState::Closing => {
                    return None;
                }
            };
            Some(ClientPrincipal {
                conn: id,
                client_id: self.admission.session_client_id(conn, &self.limits)?,
                user: login_name(user.as_ref()).cloned(),
            })
        });
        clients.collect()
    }

    /// Replaces a client's permissions; `None` closes its connection. Its subscriptions remain, and
    /// messages that it may no longer read are locked or skipped at delivery. A client that loses the right to a
    /// recorded filter is disconnected, because MQTT has no other way to tell it.
    pub(crate) fn set_permissions(&mut self, id: ConnId, permissions: Option<Arc<Permissions>>) {
        let Some(permissions) = permissions else {
            self.close(id, ReasonCode::NotAuthorized, "the client's authorization to connect was revoked");
            return;
        };
        // A connection that waits for its predecessor would otherwise attach with the old permissions.
        if let Some(decision) = self.successors.decision_mut(id) {
            *decision = Decision::Allowed(permissions.clone());
        }
        match self.conns.get_mut(id).map(|conn| &mut conn.state) {
            Some(ConnState::Open(connected) | ConnState::Frozen(connected)) => {
                let has_changed = ReadRules::of(&connected.permissions) != ReadRules::of(&permissions);
                let is_revoked =
                    |it| connected.permissions.allows_filter(it) && !permissions.allows_filter(it);
                let ends_recording = connected.cold.recorded_filters.iter().any(is_revoked);
                connected.permissions = permissions;
                if has_changed {
                    connected.cursors.iter_mut().for_each(DeliveryCursor::on_read_rules_changed);
                }
                if ends_recording {
                    self.close(
                        id,
                        ReasonCode::NotAuthorized,
                        "the access rules no longer allow a recorded filter",
                    );
                } else if has_changed && let Some(mut client) = self.client(id) {
                    client.on_read_rules_changed();
                }
            }
            Some(ConnState::Attaching(attaching)) => attaching.permissions = permissions,
            _ => {}
        }
    }
}

impl ClientHandle<'_> {
    /// Whether the cluster locks a backlog whose read permission is withdrawn.
    pub(super) fn locks_backlogs(&self) -> bool {
        self.shared.turn.annotator.level >= FeatureLevel::LOCKED_QUEUES
    }

    /// Reports the client's read permissions before a subscription, if the shards need them and may lack them.
    pub(super) fn prepare_subscription(&mut self, is_shared: bool) {
        let locks_backlogs = self.locks_backlogs();
        let connected = self.connected();
        let is_restricted = || ReadRules::of(&connected.permissions).is_some();
        // Shards assume that a new session may read every topic. A cluster has got the rules of a resumed session
        // with queues when it connected.
        let is_needed = match is_shared {
            true => connected.is_resumed || is_restricted(),
            false => {
                locks_backlogs
                    && connected.durable
                    && !(connected.is_resumed && connected.cursors.has_pushed_queues())
                    && !connected.cold.shares_read_rules
                    && is_restricted()
            }
        };
        if is_needed {
            self.share_read_rules();
        } else if is_shared {
            connected.cold.shares_read_rules = true;
        }
    }

    /// Makes the shards store the client's read permissions, unless this connection has already done so.
    pub(super) fn share_read_rules(&mut self) {
        if !std::mem::replace(&mut self.connected().cold.shares_read_rules, true) {
            self.report_read_rules();
        }
    }

    /// Reports the client's read permissions to the routing layer, if its session may have a subscription that
    /// needs them.
    pub(super) fn report_read_rules(&mut self) {
        let Some(connected) = self.conn.connected().filter(|_| !self.conn.is_peer) else { return };
        let is_joining = connected.cold.shares_read_rules;
        if is_joining || connected.is_resumed {
            let (conn, session, permissions) = (self.id, connected.session, connected.permissions.clone());
            self.shared.intents.push(ClientIntent::ReadRules { conn, session, permissions, is_joining });
        }
    }

    fn on_read_rules_changed(&mut self) {
        let locks_backlogs = self.locks_backlogs();
        if let Some(connected) = self.conn.connected_mut().filter(|it| locks_backlogs && it.durable) {
            connected.cold.shares_read_rules = true;
            self.schedule_delivery();
        }
        self.report_read_rules();
    }
}
