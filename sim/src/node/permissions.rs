//! Applies access lists: when a client connects, and when a later list takes effect.

use crate::history::ClientIndex;
use crate::scenario::Scenario;
use broker_core::auth::{Credentials, Decision};
use broker_core::ids::ConnId;
use broker_core::internal::admin;
use broker_core::time::Instant;
use broker_core::{Broker, Input};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The clients that are connected to a node, and the access list that applies to them.
#[derive(Debug, Default)]
pub(super) struct NodePermissions {
    clients: BTreeMap<ConnId, ClientIndex>,
    /// The number of the scenario's ACL versions that had taken effect when the permissions were last
    /// updated.
    lists: usize,
    /// The start of the latest ACL version for which a turn has been scheduled.
    awaited: Option<Instant>,
}

impl NodePermissions {
    /// Authenticates a client. Simulated clients identify themselves by their password: `c` and
    /// their number. `proven` is the password from an enhanced authentication.
    pub(super) fn decide(
        &mut self,
        conn: ConnId,
        (credentials, proven): (&Credentials, Option<&str>),
        scenario: &Scenario,
        now: Instant,
    ) -> Decision {
        let password =
            credentials.password.as_ref().and_then(|password| str::from_utf8(password.reveal()).ok());
        let number = password.or(proven).and_then(|password| password.strip_prefix('c')?.parse().ok());
        match number.map(ClientIndex) {
            Some(client) if client.index() < scenario.clients.len() => {
                self.clients.insert(conn, client);
                allowed(scenario, client, now)
            }
            _ => Decision::BadUserNameOrPassword,
        }
    }

    /// Returns the start of the next ACL version once, because an idle node needs a turn to apply it.
    pub(super) fn take_next_change(&mut self, scenario: &Scenario, now: Instant) -> Option<Instant> {
        let next = scenario.acl.iter().map(|list| list.from).filter(|from| *from > now).min()?;
        (self.awaited.replace(next) != Some(next)).then_some(next)
    }

    /// Updates the permissions of all sessions if a new ACL has taken effect since the last call. This models an
    /// operator who reloads the rules of a running node. `local_now` is the time on the node's clock.
    pub(super) fn review(
        &mut self,
        broker: &mut dyn Broker,
        inbox: &mut VecDeque<Input>,
        scenario: &Scenario,
        now: Instant,
        local_now: Instant,
    ) {
        let lists = scenario.acl.iter().filter(|list| list.from <= now).count();
        if std::mem::replace(&mut self.lists, lists) == lists {
            return;
        }
        // Accepted connections whose authentication result is still queued for the broker.
        let mut arriving = Vec::new();
        for input in inbox {
            if let Input::Authenticated { conn, decision: decision @ Decision::Allowed(_) } = input {
                *decision = allowed(scenario, self.clients[conn], now);
                arriving.push(*conn);
            }
        }
        let connected: Vec<ConnId> = broker.connected().into_iter().map(|client| client.conn).collect();
        self.clients.retain(|conn, _| connected.contains(conn) || arriving.contains(conn));
        for (conn, client) in self.clients.iter().filter(|(conn, _)| connected.contains(conn)) {
            broker.set_permissions(*conn, Some(Arc::new(scenario.permissions(*client, now))));
        }
        if let Some(admin) = admin::of_mut(broker) {
            admin.review_absent_sessions(local_now, &|client_id, _| {
                let index = scenario.clients.iter().position(|client| client.client_id == client_id)?;
                Some(Arc::new(scenario.permissions(ClientIndex(index as u32), now)))
            });
        }
    }
}

fn allowed(scenario: &Scenario, client: ClientIndex, now: Instant) -> Decision {
    Decision::Allowed(Arc::new(scenario.permissions(client, now)))
}
