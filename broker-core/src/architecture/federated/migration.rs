//! Session migration. A client has one session, which follows it: the node that the client connects
//! to requests the session from all peers.
//!
//! ```text
//!   client      new node                 old node (the holder)
//!   CONNECT ──► Asks ──────────────────► replaces the old connection with a placeholder
//!               persists ◄────────────── Gives: the queue in chunks, then the subscriptions
//!               Has ───────────────────► deletes the chunk
//!   ◄── CONNACK
//!               Settled ───────────────► once all nodes have sent Settled, they route to
//!                                        the new node; removes the subscriptions
//!               persists ◄────────────── Gives: messages published in the meantime
//!               finishes ◄────────────── Moved: nothing is left; the old copy has ended
//! ```
//!
//! Queue positions, and hence packet identifiers, are preserved, so a QoS exchange started on one
//! node can finish on the other. An interrupted migration is requested again when the two nodes
//! reconnect.
//!
//! Each node sends `Settled` after all messages that it has already forwarded to the holder. Its
//! later messages reach the new node directly, so the holder skips its copies of them. A message in
//! flight during the switch may be delivered twice, even with QoS 2.

use super::Federated;
use crate::api::{Availability, Output, RoutingPolicy};
use crate::base::ids::{ConnId, NodeId};
use crate::codec::ReasonCode;
use crate::event::Event;
use crate::gateway::Gateway;
use crate::shard::{Claim, Owner};

impl Federated {
    /// Whether sessions migrate with their clients.
    pub(super) fn migrates_sessions(&self) -> bool {
        self.federation.policy == RoutingPolicy::Routes
    }

    /// Returns a claim for the user who owns the local session of `client_id`.
    pub(super) fn owner_of(&self, client_id: &str) -> Claim {
        let machine = self.home.machine();
        let owner = machine.session_of(client_id).and_then(|session| machine.owner(session.incarnation));
        Claim { user: owner.cloned().unwrap_or(Owner::Anonymous), takes_anonymous: false }
    }

    /// Advances all migrations as far as possible.
    pub(super) fn advance_migrations(&mut self, gateway: &mut Gateway) {
        self.persist_chunks(gateway);
        self.admit_ready_arrivals(gateway);
        self.advance_outbound_migrations(gateway);
        self.retry_deferred_requests(gateway);
    }

    /// Aborts the migrations to and from a disconnected peer. They are requested again when the
    /// link is back.
    pub(super) fn abort_migrations(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let moving = &mut self.moving;
        for (_, known) in moving.elsewhere.iter_mut().filter(|((node, _), _)| *node == peer) {
            known.asked = None;
        }
        let is_strict = self.federation.apart.register == Availability::Refuse;
        for arrival in moving.arrivals.values_mut() {
            if arrival.waits_for.remove(&peer) && is_strict {
                arrival.refused = Some(ReasonCode::ServerUnavailable);
            }
        }
        moving.coming.retain(|(node, _), _| *node != peer);
        moving.notices.retain(|notice| notice.holder != peer);
        moving.questions.retain(|(node, _)| *node != peer);
        let leaving = moving.leaving.extract_if(.., |(node, _), _| *node == peer).map(|(_, one)| one.conn);
        leaving.collect::<Vec<ConnId>>().into_iter().for_each(|conn| gateway.lost(conn));
    }

    /// Whether `output` reports the end of a session that continues at another node.
    pub(super) fn has_moved(&mut self, output: &Output) -> bool {
        let Output::Event(Event::SessionEnded { client_id, .. }) = output else { return false };
        // The session has ended, so drop the migration requests that were waiting for a link.
        for peer in self.roads.keys() {
            let key = (*peer, client_id.clone());
            if self.moving.elsewhere.get(&key).is_some_and(|known| known.asked.is_none()) {
                self.moving.elsewhere.remove(&key);
            }
        }
        self.moving.gone.remove(client_id)
    }
}
