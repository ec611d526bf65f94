//! The receiving side of session migration. The protocol is described in [`migration`](super::migration).

use super::Federated;
use super::frame::{Frame, tell};
use super::migration_state::{
    Arrival, Elsewhere, InboundMigration, MigrationRequest, MigrationResponse, Moving, Piece,
};
use crate::api::Output;
use crate::base::ids::NodeId;
use crate::base::time::Duration;
use crate::codec::ReasonCode;
use crate::gateway::{Gateway, Intent};
use crate::replication::Receipt;
use crate::shard::{Attach, Claim};
use bytestring::ByteString;
use std::collections::{BTreeSet, VecDeque};

/// How long a CONNECT waits for an unresponsive peer. Session state held by that peer is migrated
/// later.
const PATIENCE: Duration = Duration::from_secs(2);

impl Federated {
    /// Handles CONNECT by requesting the client's session from all peers.
    pub(super) fn on_arrival(
        &mut self,
        receipt: Receipt,
        claim: Claim,
        attach: Box<Attach>,
        gateway: &mut Gateway,
    ) {
        let (client_id, clean) = (attach.client_id.clone(), attach.clean_start);
        self.moving.last += 1;
        let number = self.moving.last;
        if clean {
            self.decline(&client_id, |_| true, gateway);
        }
        let mut waits_for = BTreeSet::new();
        for (peer, road) in &self.roads {
            let mut coming = self.moving.coming.iter();
            if coming.any(|((node, _), coming)| node == peer && coming.client_id == client_id) {
                continue;
            }
            let asked = road.is_linked.then_some(number);
            let known = Elsewhere { claim: claim.clone(), clean, asked };
            self.moving.elsewhere.insert((*peer, client_id.clone()), known);
            if road.is_linked {
                waits_for.insert(*peer);
                let (client_id, claim) = (client_id.clone(), claim.clone());
                let question = MigrationRequest { number, client_id, claim, clean, late: false };
                tell(*peer, &Frame::Asks(question), gateway);
            }
        }
        let until = gateway.now() + PATIENCE;
        if !waits_for.is_empty() {
            self.look_at(until, gateway);
        }
        let arrival = Arrival { receipt, claim, attach, waits_for, until, refused: None };
        self.moving.arrivals.insert(number, arrival);
    }

    /// Repeats the outstanding migration requests to a peer, for clients whose sessions are on this
    /// node.
    pub(super) fn ask_again(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let open =
            self.moving.elsewhere.iter().filter(|((node, _), known)| *node == peer && known.asked.is_none());
        let open: Vec<(ByteString, bool)> =
            open.map(|((_, client_id), known)| (client_id.clone(), known.clean)).collect();
        for (client_id, clean) in open {
            let key = (peer, client_id.clone());
            let Some(session) = self.home.machine().session_of(&client_id) else {
                self.moving.elsewhere.remove(&key);
                continue;
            };
            self.moving.last += 1;
            let number = self.moving.last;
            let clean = clean || !session.durable;
            let claim = self.owner_of(&client_id);
            let known = Elsewhere { claim: claim.clone(), clean, asked: Some(number) };
            self.moving.elsewhere.insert(key, known);
            tell(
                peer,
                &Frame::Asks(MigrationRequest { number, client_id, claim, clean, late: true }),
                gateway,
            );
        }
    }

    /// Handles a peer's response that it will not send a session.
    pub(super) fn on_answer(
        &mut self,
        peer: NodeId,
        number: u64,
        client_id: ByteString,
        answer: MigrationResponse,
    ) {
        let key = (peer, client_id);
        if self.moving.elsewhere.get(&key).is_none_or(|known| known.asked != Some(number)) {
            return;
        }
        self.moving.elsewhere.remove(&key);
        self.on_moved(peer, number);
        if let Some(arrival) = self.moving.arrivals.get_mut(&number) {
            arrival.waits_for.remove(&peer);
            arrival.refused = arrival.refused.or(match answer {
                MigrationResponse::Nothing => None,
                MigrationResponse::Stranger => Some(ReasonCode::NotAuthorized),
                MigrationResponse::Stays => Some(ReasonCode::ServerUnavailable),
            });
        }
    }

    /// Handles a chunk of a migrating session from a peer.
    pub(super) fn on_piece(
        &mut self,
        peer: NodeId,
        number: u64,
        client_id: ByteString,
        piece: Piece,
        gateway: &mut Gateway,
    ) {
        let known = self.moving.elsewhere.get(&(peer, client_id.clone()));
        let known = known.filter(|known| known.asked == Some(number));
        let Some(claim) = known.map(|known| known.claim.clone()) else {
            return tell(peer, &Frame::Declines { number }, gateway);
        };
        let until = gateway.now() + PATIENCE;
        if let Some(arrival) = self.moving.arrivals.get_mut(&number) {
            arrival.until = until;
            self.look_at(until, gateway);
        }
        let coming = self.moving.coming.entry((peer, number)).or_insert_with(|| InboundMigration {
            client_id,
            claim,
            pieces: VecDeque::new(),
            written: None,
            is_whole: false,
            is_all: false,
        });
        coming.pieces.push_back(piece);
    }

    /// Records that a peer has sent all chunks of a session.
    pub(super) fn on_moved(&mut self, peer: NodeId, number: u64) {
        self.moving.coming.entry((peer, number)).and_modify(|coming| coming.is_all = true);
    }

    /// Whether a client's session is migrating to this node and is still incomplete or has an
    /// unpersisted chunk.
    pub(super) fn is_migrating_in(&self, client_id: &ByteString) -> bool {
        let mut coming = self.moving.coming.values().filter(|coming| coming.client_id == *client_id);
        coming.any(|coming| !coming.is_whole || !coming.pieces.is_empty())
    }

    /// Cancels a client's inbound migrations from the peers selected by `from`. Those peers keep
    /// the remaining state.
    pub(super) fn decline(
        &mut self,
        client_id: &ByteString,
        from: impl Fn(NodeId) -> bool,
        gateway: &mut Gateway,
    ) {
        let is_over = |(node, _): &(NodeId, u64), coming: &mut InboundMigration| {
            coming.client_id == *client_id && from(*node)
        };
        for ((node, number), _) in self.moving.coming.extract_if(.., is_over) {
            tell(node, &Frame::Declines { number }, gateway);
        }
    }

    /// Persists the received chunks, and acknowledges each to its sender once it is applied.
    pub(super) fn persist_chunks(&mut self, gateway: &mut Gateway) {
        let (mut done, mut ended) = (Vec::new(), Vec::new());
        for (&(peer, number), coming) in &mut self.moving.coming {
            if coming.written.is_some_and(|lsn| !self.home.has_applied(lsn)) {
                continue;
            }
            if coming.written.take().is_some()
                && let Some(piece) = coming.pieces.pop_front()
            {
                tell(peer, &Frame::Has { number }, gateway);
                let session = self.home.machine().session_of(&coming.client_id);
                if let Some((listened, session)) = self.listened.as_mut().zip(session) {
                    for (filter, _) in &piece.moved.subscriptions {
                        listened.begin(&coming.client_id, session.incarnation, filter);
                    }
                }
                if piece.is_whole {
                    coming.is_whole = true;
                    self.moving.settled.push((peer, number));
                    if let Some(arrival) = self.moving.arrivals.get_mut(&number) {
                        arrival.waits_for.remove(&peer);
                    }
                }
            }
            let has_ended = coming.is_whole && self.home.machine().session_of(&coming.client_id).is_none();
            if has_ended {
                ended.push((peer, number));
            } else if let Some(Piece { expiry_s, at, moved, .. }) = coming.pieces.front() {
                let mut moved = moved.clone();
                moved.set_clock(*at, gateway.wall());
                let (client_id, user) = (coming.client_id.clone(), coming.claim.user.clone());
                self.home.adopt(client_id, user, *expiry_s, moved, gateway);
                coming.written = Some(self.home.proposed());
            } else if coming.is_all {
                done.push((peer, number, coming.client_id.clone()));
            }
        }
        for (peer, number, client_id) in done {
            self.moving.coming.remove(&(peer, number));
            self.moving.elsewhere.remove(&(peer, client_id));
        }
        for key in ended {
            self.end_elsewhere(key, gateway);
        }
    }

    /// Asks the source node to end a session too, after it has ended here during its migration.
    fn end_elsewhere(&mut self, key: (NodeId, u64), gateway: &mut Gateway) {
        let Some(InboundMigration { client_id, claim, .. }) = self.moving.coming.remove(&key) else { return };
        tell(key.0, &Frame::Declines { number: key.1 }, gateway);
        self.moving.last += 1;
        let number = self.moving.last;
        let known = Elsewhere { claim: claim.clone(), clean: true, asked: Some(number) };
        self.moving.elsewhere.insert((key.0, client_id.clone()), known);
        let question = MigrationRequest { number, client_id, claim, clean: true, late: false };
        tell(key.0, &Frame::Asks(question), gateway);
    }

    /// Aborts the pending CONNECTs of a client that has since connected to another node. If such a
    /// connection has already hung up, its buffered packets are still processed.
    pub(super) fn end_arrivals(&mut self, client_id: &ByteString, gateway: &mut Gateway) {
        for arrival in self.moving.arrivals.values_mut().filter(|one| one.attach.client_id == *client_id) {
            arrival.waits_for.clear();
            if !gateway.has_hung_up(arrival.receipt.conn()) {
                gateway.give_up(arrival.receipt.conn(), "its client has connected to another node");
            }
        }
    }

    /// Withdraws a migration request whose client will not be accepted. Transfers that have started
    /// continue.
    fn withdraw(&mut self, number: u64, gateway: &mut Gateway) {
        let Moving { elsewhere, coming, .. } = &mut self.moving;
        let is_open = |(node, _): &(NodeId, ByteString), known: &mut Elsewhere| {
            known.asked == Some(number) && !coming.contains_key(&(*node, number))
        };
        for ((node, _), _) in elsewhere.extract_if(.., is_open) {
            tell(node, &Frame::Declines { number }, gateway);
        }
    }

    /// Accepts or refuses the pending CONNECTs whose peers have all responded or timed out.
    pub(super) fn admit_ready_arrivals(&mut self, gateway: &mut Gateway) {
        let now = gateway.now();
        let is_ready = |_: &u64, arrival: &mut Arrival| arrival.waits_for.is_empty() || arrival.until <= now;
        let ready: Vec<(u64, Arrival)> = self.moving.arrivals.extract_if(.., is_ready).collect();
        for (number, Arrival { receipt, claim, attach, refused, waits_for, .. }) in ready {
            let refused = refused.or_else(|| self.refusal_for_unresponsive(&waits_for));
            let is_there = gateway.is_attaching(receipt.conn());
            if !is_there || refused.is_some() {
                self.withdraw(number, gateway);
            }
            if !is_there {
                gateway.abandon_attach(&attach.client_id);
            } else if let Some(reason) = refused {
                self.home.on_intent(Intent::Answer { receipt, reason, unless_taken: None }, gateway);
            } else {
                self.home.on_intent(Intent::Attach { receipt, claim, attach }, gateway);
            }
        }
    }

    /// Sends `Settled` for each session that has arrived. It follows this node's subscription
    /// updates, so peers already route to this node when they receive it.
    pub(super) fn send_settled(&mut self, out: &mut Vec<Output>) {
        for (holder, number) in std::mem::take(&mut self.moving.settled) {
            let frame = Frame::Settled { asker: self.own, holder, number }.encode(&[]);
            let others = self.roads.iter().filter(|(peer, road)| road.is_linked && **peer != holder);
            out.extend(others.map(|(peer, _)| Output::SendPeer { peer: *peer, frame: frame.clone() }));
            self.note_settled(self.own, holder, number);
        }
    }

    /// Resends `Settled` to a reconnected peer for each session that has arrived but is still
    /// catching up.
    pub(super) fn resend_settled(&self, peer: NodeId, gateway: &mut Gateway) {
        for ((holder, number), _) in self.moving.coming.iter().filter(|(_, coming)| coming.is_whole) {
            if *holder != peer {
                let frame = Frame::Settled { asker: self.own, holder: *holder, number: *number };
                tell(peer, &frame, gateway);
            }
        }
    }
}
