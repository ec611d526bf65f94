//! One member's part in balancing clients over the nodes: finds out which of its clients may be moved, and
//! disconnects some of them so that they reconnect to other nodes.

use super::calls::{FindSessions, FoundSession, GetClientLoad, MovableClients, MoveClientBatch};
use super::tracker::MoveTracker;
use crate::admin_api::state::ApiServer;
use broker_core::ids::ConnId;
use broker_core::internal::admin::browse::{ReconnectRisk, RedirectCandidate};
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::admin_types::v1::balancing::{NodeBalance, PinReason};
use quorate_common::escape::plain;
use quorate_node::util::clock;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

pub(super) struct MemberBalancer {
    pub(super) server: Rc<ApiServer>,
    pub(super) own: u32,
    configured: MovableClients,
    tracker: RefCell<MoveTracker>,
}

impl MemberBalancer {
    pub(super) fn new(server: Rc<ApiServer>) -> Self {
        let options = server.config.balancing.clone();
        let configured = MovableClients { prefixes: options.prefixes, addresses: options.addresses };
        MemberBalancer { own: server.cluster.own_id().0, server, configured, tracker: RefCell::default() }
    }

    pub(super) fn has_pending_moves(&self) -> bool {
        !self.tracker.borrow().pending().is_empty()
    }

    pub(super) async fn survey(&self, GetClientLoad(declaration): GetClientLoad) -> NodeBalance {
        let ApiServer { cluster, config, .. } = &*self.server;
        let mut load = NodeBalance {
            node: self.own,
            clients_max: config.limits.connections_max.into(),
            server_reference: config.balancing.server_reference.as_ref().map(ToString::to_string),
            ..NodeBalance::default()
        };
        if let Some(declaration) = declaration {
            self.observe_moves().await;
            self.for_each_client(|entry| match self.pin_reason(entry, &declaration) {
                Some(reason) => *load.pinned.entry(reason).or_default() += 1,
                None => load.movable += 1,
            });
            let tracker = self.tracker.borrow();
            (load.in_transit, load.missing) = (tracker.in_transit(), tracker.missing());
        }
        self.for_each_client(|_| load.clients += 1);
        load.unready = cluster.node().borrow().health().why_unready();
        load
    }

    /// Finds out where the moved clients have connected.
    pub(super) async fn observe_moves(&self) {
        let pending = self.tracker.borrow().pending();
        let sessions = self.find_sessions(pending).await;
        let (now, mut tracker) = (clock::instant(), self.tracker.borrow_mut());
        for (client, session) in sessions {
            // Ignore a session that still shows as connected to this node: its shard lists the old connection
            // until the disconnect commits, so the client may not have reconnected.
            if let Some(node) = session.connected_to.filter(|node| *node != self.own) {
                tracker.on_seen(now, &client, node);
            }
        }
        self.for_each_client(|entry| {
            tracker.on_seen(now, entry.client, self.own);
            tracker.check_pin(now, entry.client);
        });
        for client in tracker.expire(now) {
            tracing::warn!(
                name: "moved_client_missing", target: "clients",
                client = %plain(&client),
                "a moved client has not reconnected, so this node suspends balancing"
            );
        }
    }

    pub(super) async fn move_batch(&self, batch: MoveClientBatch) -> u64 {
        let batch_max = self.server.config.balancing.moves_per_second_max.into();
        let count = self.tracker.borrow_mut().start_batch(clock::instant(), batch_max);
        let own = batch.plan.iter().filter(|moves| moves.from == self.own);
        let targets: Vec<u32> =
            own.flat_map(|moves| (0..moves.clients).map(|_| moves.to)).take(count).collect();
        let candidates = self.candidates(&batch.declaration, targets.len());
        let sessions = self.find_sessions(candidates.into_values().collect()).await;
        // Select again: during the lookup, a client may have left, or become unmovable by using QoS 0.
        let candidates = self.candidates(&batch.declaration, targets.len());
        let (now, mut tracker, mut moved) = (clock::instant(), self.tracker.borrow_mut(), 0);
        for ((conn, client), target) in candidates.into_iter().zip(targets) {
            match sessions.get(&client) {
                Some(session) if session.has_qos0_subscription => tracker.pin(now, &client, PinReason::Qos0),
                Some(_) => {
                    let reference = batch.server_references.get(&target).map(String::as_str);
                    self.server.cluster.node().borrow_mut().redirect(conn, reference);
                    tracker.on_moved(now, client, target);
                    moved += 1;
                }
                None => {}
            }
        }
        if moved > 0 {
            tracing::info!(name: "clients_moved", target: "clients", moved, "moving clients to other nodes");
        }
        moved
    }

    /// The `count` oldest movable connections. A client that uses QoS 0 must not be moved, and such use is
    /// most likely to have been observed on an old connection.
    fn candidates(&self, declaration: &MovableClients, count: usize) -> BTreeMap<ConnId, String> {
        let mut candidates = BTreeMap::new();
        self.for_each_client(|entry| {
            if candidates.len() < count && self.pin_reason(entry, declaration).is_none() {
                candidates.insert(entry.conn, entry.client.to_owned());
            }
        });
        candidates
    }

    fn pin_reason(&self, entry: RedirectCandidate<'_>, declaration: &MovableClients) -> Option<PinReason> {
        if ![&self.configured, declaration].iter().any(|one| one.includes(entry.client, entry.address)) {
            return Some(PinReason::Undeclared);
        }
        match entry.risk {
            Some(ReconnectRisk::Session) => Some(PinReason::Session),
            Some(ReconnectRisk::Will) => Some(PinReason::Will),
            Some(ReconnectRisk::Qos0) => Some(PinReason::Qos0),
            None => {
                let (now, mut tracker) = (clock::instant(), self.tracker.borrow_mut());
                tracker.on_seen(now, entry.client, self.own);
                tracker.check_pin(now, entry.client)
            }
        }
    }

    fn for_each_client(&self, visit: impl FnMut(RedirectCandidate<'_>)) {
        if let Ok(browser) = self.server.cluster.node().borrow().browse() {
            browser.redirectable().for_each(visit);
        }
    }

    /// The sessions of `clients`, except those whose shard leaders do not respond.
    async fn find_sessions(&self, clients: Vec<String>) -> BTreeMap<String, FoundSession> {
        if clients.is_empty() {
            return BTreeMap::new();
        }
        let found = self.server.cluster.read_shards(&FindSessions(clients)).await;
        found.responses.into_values().flatten().collect_btree()
    }
}
