//! Pauses the QoS 2 publishes that match a migrating session, so that each reaches the session through exactly
//! one of its two nodes.
//!
//! ```text
//!   old node (the holder)                each node, including the old and the new one
//!   Pause, with the QoS 2 filters ─────► holds matching publishes
//!                                 ◄───── Paused: both nodes have acknowledged its earlier messages
//!   completes the migration
//!   Resume ────────────────────────────► releases the publishes
//! ```
//!
//! A pause also ends with the link to its holder, or after [`PAUSE_TIMEOUT`]. It does not apply to will
//! messages, which a shard publishes by itself.

use super::frame::{Frame, send_frame};
use super::migration_state::MigrationId;
use super::{FederatedNode, is_internal};
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{ConnId, Lsn, NodeId, QueuePos};
use crate::base::time::{Duration, Instant};
use crate::codec::QoS;
use crate::gateway::inbound::order::ordered_conn;
use crate::gateway::{ClientIntent, Gateway};
use crate::topic::TopicFilter;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The longest time for which a migration waits for other nodes, and for which a publish is held.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The pauses that are in effect on this node, and the requests that wait for them.
#[derive(Debug, Default)]
pub(super) struct PublishPauses {
    active: BTreeMap<MigrationId, Pause>,
    /// For each connection, the end of its wait, and its first held publish with all later requests.
    held: BTreeMap<ConnId, (Instant, VecDeque<ClientIntent>)>,
}

#[derive(Debug)]
struct Pause {
    client_id: ByteString,
    filters: Vec<TopicFilter>,
    until: Instant,
    stage: PauseStage,
    /// On the holder, the nodes that have not sent `Paused`.
    unconfirmed: BTreeSet<NodeId>,
}

#[derive(Debug)]
enum PauseStage {
    /// The earlier publishes are proposed up to this WAL record.
    Applying(Lsn),
    /// The earlier publishes are queued for the session's nodes, below these positions.
    Forwarding(Vec<(NodeId, QueuePos)>),
    Confirmed,
}

impl PublishPauses {
    /// Whether the session of `client_id` is changing its node under a pause.
    pub(super) fn is_for_client(&self, client_id: &ByteString) -> bool {
        self.active.values().any(|pause| pause.client_id == *client_id)
    }

    /// Whether a matching message may still be on its way to one of the session's nodes.
    pub(super) fn is_unconfirmed(&self, id: MigrationId) -> bool {
        self.active.get(&id).is_some_and(|pause| !pause.unconfirmed.is_empty())
    }

    pub(super) fn on_resume(&mut self, id: MigrationId) {
        self.active.remove(&id);
    }

    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.active.retain(|id, _| id.holder != peer);
        self.active.values_mut().for_each(|pause| _ = pause.unconfirmed.remove(&peer));
    }

    fn applies_to(&self, intent: &ClientIntent) -> bool {
        let ClientIntent::Publish { conn, message, .. } = intent else { return false };
        let mut filters = self.active.values().flat_map(|pause| &pause.filters);
        message.qos == QoS::ExactlyOnce
            && !is_internal(*conn)
            && filters.any(|filter| filter.matches(&message.topic))
    }
}

impl FederatedNode {
    /// Starts a pause on all nodes, for a session that leaves this node.
    pub(super) fn begin_pause(
        &mut self,
        id: MigrationId,
        client_id: &ByteString,
        filters: &[TopicFilter],
        gateway: &mut Gateway,
    ) {
        let frame = Frame::Pause { id, client_id: client_id.clone(), filters: filters.to_vec() };
        let nodes = self.pausing_peers().inspect(|peer| send_frame(*peer, &frame, gateway));
        let unconfirmed = nodes.chain([self.own]).collect_btree();
        self.on_pause(id, client_id.clone(), filters.to_vec(), unconfirmed, gateway);
    }

    pub(super) fn on_pause(
        &mut self,
        id: MigrationId,
        client_id: ByteString,
        filters: Vec<TopicFilter>,
        unconfirmed: BTreeSet<NodeId>,
        gateway: &mut Gateway,
    ) {
        let (until, stage) = (gateway.now() + PAUSE_TIMEOUT, PauseStage::Applying(self.local.proposed()));
        self.pauses.active.insert(id, Pause { client_id, filters, until, stage, unconfirmed });
        self.schedule_maintenance(until, gateway);
    }

    pub(super) fn on_paused(&mut self, from: NodeId, id: MigrationId) {
        let Some(pause) = self.pauses.active.get_mut(&id) else { return };
        pause.unconfirmed.remove(&from);
        // A message that this node has acknowledged may not be in the session's queue yet.
        if let Some(outbound) = self.migrations.outbound.update((id.requester, id.number)) {
            outbound.written = Some(self.local.proposed());
        }
    }

    /// Holds `intent` if a pause applies to it or to an earlier request of its connection. Otherwise
    /// returns it.
    pub(super) fn hold_if_paused(
        &mut self,
        intent: ClientIntent,
        gateway: &mut Gateway,
    ) -> Option<ClientIntent> {
        let pauses = &mut self.pauses;
        let is_held = |conn: &ConnId| pauses.held.contains_key(conn) || pauses.applies_to(&intent);
        let Some(conn) = ordered_conn(&intent).filter(is_held) else { return Some(intent) };
        let until = gateway.now() + PAUSE_TIMEOUT;
        pauses.held.entry(conn).or_insert_with(|| (until, VecDeque::new())).1.push_back(intent);
        // The connection must stay until the request is applied.
        gateway.add_uncommitted(conn);
        None
    }

    /// Confirms and ends the pauses that are due, and releases the requests that no longer wait.
    pub(super) fn advance_pauses(&mut self, gateway: &mut Gateway) {
        let now = gateway.now();
        for id in Vec::from_iter(self.pauses.active.keys().copied()) {
            let Pause { until, ref client_id, .. } = self.pauses.active[&id];
            if id.holder == self.own && self.has_ended(id, client_id) {
                self.pausing_peers().for_each(|peer| send_frame(peer, &Frame::Resume(id), gateway));
                self.pauses.on_resume(id);
            } else if until <= now {
                self.pauses.on_resume(id);
            } else {
                self.confirm_pause(id, gateway);
                self.schedule_maintenance(until, gateway);
            }
        }
        for (conn, (until, mut intents)) in std::mem::take(&mut self.pauses.held) {
            while let Some(intent) =
                intents.pop_front_if(|intent| until <= now || !self.pauses.applies_to(intent))
            {
                self.accept_intent(intent, gateway);
                gateway.remove_uncommitted(conn);
            }
            if !intents.is_empty() {
                self.pauses.held.insert(conn, (until, intents));
                self.schedule_maintenance(until, gateway);
            }
        }
    }

    /// Whether an outbound migration is cancelled, or complete with the local copy deleted. A third node would
    /// otherwise adopt that empty copy, whose queue begins behind the session's open exchanges.
    fn has_ended(&self, id: MigrationId, client_id: &ByteString) -> bool {
        let is_deleting = self.migrations.migrated_away.contains(client_id)
            && self.local.shard_state().session_of(client_id).is_some();
        !is_deleting && !self.migrations.outbound.contains((id.requester, id.number))
    }

    /// Sends `Paused` once the session's nodes have acknowledged this node's earlier messages.
    fn confirm_pause(&mut self, id: MigrationId, gateway: &mut Gateway) {
        let Some(mut pause) = self.pauses.active.remove(&id) else { return };
        if matches!(pause.stage, PauseStage::Applying(lsn) if self.local.has_applied(lsn)) {
            let end = |node| (node, self.local.queue_end(&self.name_of(node)));
            pause.stage = PauseStage::Forwarding([id.holder, id.requester].map(end).into());
        }
        let has_arrived = |(node, end): &(NodeId, QueuePos)| {
            let conn = self.links.get(node).and_then(|link| link.conn());
            conn.is_none_or(|conn| gateway.conns.has_acknowledged(conn, *end))
        };
        let is_due = matches!(&pause.stage, PauseStage::Forwarding(ends) if ends.iter().all(has_arrived));
        if is_due {
            pause.stage = PauseStage::Confirmed;
        }
        self.pauses.active.insert(id, pause);
        match is_due {
            true if id.holder == self.own => self.on_paused(self.own, id),
            true => send_frame(id.holder, &Frame::Paused(id), gateway),
            false => {}
        }
    }

    fn pausing_peers(&self) -> impl Iterator<Item = NodeId> {
        let links = self.links.iter().filter(|(_, link)| link.conn().is_some() && link.supports_pauses);
        links.map(|(peer, _)| *peer)
    }
}
