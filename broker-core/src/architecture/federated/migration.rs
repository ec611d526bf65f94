//! Session migration. A client has one session, which follows it: the node that the client connects
//! to requests the session from all peers.
//!
//! ```text
//!   client      new node                 old node (the holder)
//!   CONNECT ──► SessionRequest ────────► replaces the old connection with a placeholder
//!               persists ◄────────────── Chunk: the queue in chunks, then the subscriptions
//!               ChunkAck ──────────────► deletes the chunk
//!               Settled ───────────────► once all nodes have sent Settled, they route to
//!                                        the new node; removes the subscriptions
//!   ◄── CONNACK ◄─────────────────────── Settled, from each node
//!               persists ◄────────────── Chunk: messages published in the meantime
//!               finishes ◄────────────── Complete: nothing is left; the old copy has ended
//! ```
//!
//! Queue positions, and hence packet identifiers, are preserved, so a QoS exchange started on one
//! node can finish on the other. An interrupted migration is requested again when the two nodes
//! reconnect.
//!
//! A node sends `Settled` to the holder once it routes the session's messages to the new node. The
//! frame follows all messages that the node had already queued for the holder. Later messages from
//! that node reach the new node directly, so the holder does not pass on its own copies of them. A
//! message in flight during the switch may be delivered twice or out of order, so QoS 2 publishes are
//! [paused](super::migration_pause) meanwhile.
//!
//! [`migration_routes`](super::migration_routes) lists the meanings of `Settled`.
//!
//! A new node without space for a chunk declines the migration, and requests the rest later.

use super::FederatedNode;
use crate::api::{Availability, Output, RoutingPolicy};
use crate::base::ids::NodeId;
use crate::codec::ReasonCode;
use crate::event::Event;
use crate::gateway::Gateway;
use crate::shard::{OwnerClaim, SessionOwner};

impl FederatedNode {
    /// Whether sessions migrate with their clients.
    pub(super) fn migrates_sessions(&self) -> bool {
        self.federation.policy == RoutingPolicy::Routes
    }

    /// Returns the identity of the user who owns the local session of `client_id`, for use in a
    /// migration request. The user is anonymous if there is no such session.
    pub(super) fn owner_of(&self, client_id: &str) -> OwnerClaim {
        let state = self.local.shard_state();
        let owner = state.session_of(client_id).and_then(|session| state.owner(session.session_id));
        OwnerClaim { user: owner.cloned().unwrap_or(SessionOwner::Anonymous), takes_anonymous: false }
    }

    /// Advances the migrations as far as possible. This runs after every input, so it polls only the
    /// migrations that the input has changed. It polls all of them after WAL records were applied, and
    /// at the end of an event-loop turn, which covers timeouts and closed connections.
    pub(super) fn advance_migrations(&mut self, is_end_of_turn: bool, gateway: &mut Gateway) {
        let applied = self.local.applied();
        let all = self.migrations.polled_at.replace(applied) != Some(applied) || is_end_of_turn;
        self.persist_chunks(all, gateway);
        self.finish_ready_connects(all, gateway);
        self.confirm_routes(gateway);
        if is_end_of_turn {
            self.expire_early_settled(gateway);
        }
        // A confirmed pause lets a migration continue, and a migration begins and ends pauses.
        if all {
            self.advance_pauses(gateway);
        }
        self.advance_outbound_migrations(all, gateway);
        if all {
            self.advance_pauses(gateway);
        }
        self.retry_deferred_requests(gateway);
    }

    /// Aborts the session migrations to and from a disconnected peer. The sessions are requested
    /// again when the peer reconnects.
    pub(super) fn abort_migrations(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let migrations = &mut self.migrations;
        for (_, known) in migrations.remote_sessions.iter_mut().filter(|((node, _), _)| *node == peer) {
            known.asked = None;
        }
        let is_strict = self.federation.partition_policy.register == Availability::Refuse;
        for number in migrations.pending_connects.keys() {
            if let Some(connect) = migrations.pending_connects.update(number)
                && connect.waits_for.remove(&peer)
                && is_strict
            {
                connect.refused = Some(ReasonCode::ServerUnavailable);
            }
        }
        for key in migrations.inbound.keys().into_iter().filter(|(node, _)| *node == peer) {
            migrations.inbound.remove(key);
        }
        self.pauses.on_peer_down(peer);
        migrations.awaiting_routes.remove(&peer);
        migrations.uncommitted_routes.retain(|routes| routes.requester != peer);
        migrations.notices.retain(|_, notice| notice.holder != peer);
        migrations.deferred_requests.retain(|(node, _)| *node != peer);
        let keys = migrations.outbound.keys().into_iter().filter(|(node, _)| *node == peer);
        for outbound in keys.filter_map(|key| migrations.outbound.remove(key)) {
            gateway.on_connection_lost(outbound.conn);
        }
    }

    /// Whether `output` reports the end of a session that continues at another node.
    pub(super) fn is_migrated_session_end(&mut self, output: &Output) -> bool {
        let Output::Event(Event::SessionEnded { client_id, .. }) = output else { return false };
        // The session has ended, so drop its unsent migration requests to unreachable peers.
        for peer in self.links.keys() {
            let key = (*peer, client_id.clone());
            if self.migrations.remote_sessions.get(&key).is_some_and(|known| known.asked.is_none()) {
                self.migrations.remote_sessions.remove(&key);
            }
        }
        self.migrations.migrated_away.remove(client_id)
    }
}
