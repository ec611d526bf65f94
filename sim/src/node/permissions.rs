//! Access lists: the rights that a client gets when it connects, and those that it gets when a list
//! takes effect later.

use crate::history::ClientNo;
use crate::scenario::Scenario;
use broker_core::auth::{Credentials, Decision};
use broker_core::ids::ConnId;
use broker_core::time::Instant;
use broker_core::{Broker, Input};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Who is connected to a node, and by which access list.
#[derive(Debug, Default)]
pub(super) struct Permissions {
    clients: BTreeMap<ConnId, ClientNo>,
    /// How many access lists had taken effect when the rights were given.
    lists: usize,
}

impl Permissions {
    /// Answers who a client is. Simulated clients identify themselves by their password: `c` and
    /// their number.
    pub(super) fn decide(
        &mut self,
        conn: ConnId,
        credentials: &Credentials,
        scenario: &Scenario,
        now: Instant,
    ) -> Decision {
        let password =
            credentials.password.as_ref().and_then(|password| str::from_utf8(password.reveal()).ok());
        let number = password.and_then(|password| password.strip_prefix('c')?.parse().ok());
        match number.map(ClientNo) {
            Some(client) if client.index() < scenario.clients.len() => {
                self.clients.insert(conn, client);
                allowed(scenario, client, now)
            }
            _ => Decision::BadUserNameOrPassword,
        }
    }

    /// Gives connected clients their new rights if a list has taken effect since the last call. An
    /// operator does the same by changing the rules of a running node.
    pub(super) fn review(
        &mut self,
        broker: &mut dyn Broker,
        inbox: &mut VecDeque<Input>,
        scenario: &Scenario,
        now: Instant,
    ) {
        let lists = scenario.acl.iter().filter(|list| list.from <= now).count();
        if std::mem::replace(&mut self.lists, lists) == lists {
            return;
        }
        // The broker does not know yet that these are let in.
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
    }
}

fn allowed(scenario: &Scenario, client: ClientNo, now: Instant) -> Decision {
    Decision::Allowed(Arc::new(scenario.permissions(client, now)))
}
