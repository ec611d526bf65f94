//! The receiving side of session migration. The protocol is described in
//! [`migration`](super::migration).

use super::FederatedNode;
use super::frame::{Frame, send_frame};
use super::migration_state::{
    InboundMigration, MigrationRequest, MigrationResponse, PendingConnect, RemoteSession, SessionChunk,
    SessionMigrations,
};
use crate::api::Output;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::codec::ReasonCode;
use crate::gateway::{ClientIntent, Gateway};
use crate::replication::Receipt;
use crate::shard::{AttachOp, OwnerClaim, TakeoverDeliveryState};
use bytestring::ByteString;
use std::collections::{BTreeSet, VecDeque};

/// How long a CONNECT waits for an unresponsive peer. Session state held by that peer is migrated
/// later.
const PEER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a CONNECT waits for a peer that first has to finish another move of the session.
const BUSY_PEER_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a CONNECT waits for the peers to confirm their routes. Older versions never confirm.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(500);
/// The delay before a migration that was declined for lack of disk space is requested again.
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_secs(1);

impl FederatedNode {
    /// Handles CONNECT by requesting the client's session from all peers.
    pub(super) fn on_connect(
        &mut self,
        receipt: Receipt,
        claim: OwnerClaim,
        mut attach: Box<AttachOp>,
        gateway: &mut Gateway,
    ) {
        let (client_id, clean) = (attach.client_id.clone(), attach.clean_start);
        self.migrations.last += 1;
        let number = self.migrations.last;
        // The CONNECT that this one replaces is never proposed, and only it knows the old connection's progress.
        if attach.old == TakeoverDeliveryState::Silent
            && let Some((_, replaced)) = self.migrations.pending_connects.of_client(&client_id).last()
        {
            attach.old = replaced.attach.old.clone();
        }
        if clean {
            self.decline(&client_id, |_| true, gateway);
        }
        let mut waits_for = BTreeSet::new();
        for (peer, link) in &self.links {
            if self.migrations.inbound.of_client(&client_id).any(|((node, _), _)| node == *peer) {
                continue;
            }
            let asked = link.is_linked.then_some(number);
            let known = RemoteSession { claim: claim.clone(), clean, asked };
            self.migrations.remote_sessions.insert((*peer, client_id.clone()), known);
            if link.is_linked {
                marker!(MigrationRequested);
                waits_for.insert(*peer);
                let (client_id, claim) = (client_id.clone(), claim.clone());
                let request = MigrationRequest { number, client_id, claim, clean, late: false };
                send_frame(*peer, &Frame::SessionRequest(request), gateway);
            }
        }
        let until = gateway.now() + PEER_RESPONSE_TIMEOUT;
        let connect = PendingConnect {
            receipt,
            claim,
            attach,
            waits_for,
            until,
            unconfirmed_peers: BTreeSet::new(),
            confirmation_deadline: until,
            refused: None,
        };
        self.migrations.pending_connects.insert(number, client_id, connect);
    }

    /// Sends `peer` the session migration requests that were postponed or interrupted while it was
    /// unreachable. Skips clients that no longer have a session on this node.
    pub(super) fn resend_migration_requests(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let open = self
            .migrations
            .remote_sessions
            .iter()
            .filter(|((node, _), known)| *node == peer && known.asked.is_none());
        let open: Vec<(ByteString, bool)> =
            open.map(|((_, client_id), known)| (client_id.clone(), known.clean)).collect();
        for (client_id, clean) in open {
            // The client has since connected to a third node, which requests the session from all peers.
            if self
                .migrations
                .outbound
                .of_client(&client_id)
                .any(|((node, _), one)| node != peer && one.was_last)
            {
                continue;
            }
            let key = (peer, client_id.clone());
            let Some(session) = self.local.shard_state().session_of(&client_id) else {
                self.migrations.remote_sessions.remove(&key);
                continue;
            };
            self.migrations.last += 1;
            let number = self.migrations.last;
            let clean = clean || !session.durable;
            let claim = self.owner_of(&client_id);
            marker!(MigrationRequestedLate);
            let known = RemoteSession { claim: claim.clone(), clean, asked: Some(number) };
            self.migrations.remote_sessions.insert(key, known);
            send_frame(
                peer,
                &Frame::SessionRequest(MigrationRequest { number, client_id, claim, clean, late: true }),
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
        now: Instant,
    ) {
        let key = (peer, client_id);
        if self.migrations.remote_sessions.get(&key).is_none_or(|known| known.asked != Some(number)) {
            return;
        }
        let refusal = match answer {
            MigrationResponse::Busy => return self.extend_wait(number, now + BUSY_PEER_TIMEOUT),
            MigrationResponse::Nothing => None,
            MigrationResponse::Stranger => Some(ReasonCode::NotAuthorized),
            MigrationResponse::Stays => Some(ReasonCode::ServerUnavailable),
        };
        self.migrations.remote_sessions.remove(&key);
        self.on_moved(peer, number);
        if let Some(connect) = self.migrations.pending_connects.update(number) {
            connect.waits_for.remove(&peer);
            connect.refused = connect.refused.or(refusal);
        }
    }

    /// Lets the CONNECT of request `number` wait for its peers at least `until` then.
    fn extend_wait(&mut self, number: u64, until: Instant) {
        if let Some(connect) = self.migrations.pending_connects.update(number) {
            connect.until = connect.until.max(until);
        }
    }

    /// Handles a chunk of a migrating session from a peer.
    pub(super) fn on_chunk(
        &mut self,
        peer: NodeId,
        number: u64,
        client_id: ByteString,
        session_chunk: SessionChunk,
        gateway: &mut Gateway,
    ) {
        let known = self.migrations.remote_sessions.get(&(peer, client_id.clone()));
        let known = known.filter(|known| known.asked == Some(number));
        let Some(claim) = known.map(|known| known.claim.clone()) else {
            return send_frame(peer, &Frame::Cancel { number }, gateway);
        };
        self.extend_wait(number, gateway.now() + PEER_RESPONSE_TIMEOUT);
        if let Some(inbound) = self.migrations.inbound.update((peer, number)) {
            return inbound.chunks.push_back(session_chunk);
        }
        let inbound = InboundMigration {
            client_id: client_id.clone(),
            claim,
            chunks: VecDeque::from([session_chunk]),
            written: None,
            is_transferred: false,
            is_complete: false,
        };
        self.migrations.inbound.insert((peer, number), client_id, inbound);
    }

    /// Records that a peer has sent all chunks of a session.
    pub(super) fn on_moved(&mut self, peer: NodeId, number: u64) {
        if let Some(inbound) = self.migrations.inbound.update((peer, number)) {
            inbound.is_complete = true;
        }
    }

    /// Whether a client's session is migrating to this node and is still incomplete or has an
    /// unpersisted chunk.
    pub(super) fn is_migrating_in(&self, client_id: &ByteString) -> bool {
        let mut inbound = self.migrations.inbound.of_client(client_id);
        inbound.any(|(_, inbound)| !inbound.is_transferred || !inbound.chunks.is_empty())
    }

    /// Cancels a client's inbound migrations from the peers selected by `from`. Those peers keep
    /// the remaining state.
    pub(super) fn decline(
        &mut self,
        client_id: &ByteString,
        from: impl Fn(NodeId) -> bool,
        gateway: &mut Gateway,
    ) {
        let keys = self.migrations.inbound.of_client(client_id).map(|(key, _)| key);
        let declined: Vec<(NodeId, u64)> = keys.filter(|(node, _)| from(*node)).collect();
        for (node, number) in declined {
            self.migrations.inbound.remove((node, number));
            send_frame(node, &Frame::Cancel { number }, gateway);
        }
    }

    /// Persists the received chunks, and acknowledges each to its sender once it is applied.
    pub(super) fn persist_chunks(&mut self, all: bool, gateway: &mut Gateway) {
        let (mut done, mut ended, mut too_large) = (Vec::new(), Vec::new(), Vec::new());
        for (peer, number) in self.migrations.inbound.take_due(all) {
            let Some(inbound) = self.migrations.inbound.poll((peer, number)) else { continue };
            if inbound.written.is_some_and(|lsn| !self.local.has_applied(lsn)) {
                continue;
            }
            if inbound.written.take().is_some()
                && let Some(session_chunk) = inbound.chunks.pop_front()
            {
                // The chunk is committed here. An earlier acknowledgement could lose it, because the holder
                // deletes it.
                send_frame(peer, &Frame::ChunkAck { number }, gateway);
                let session = self.local.shard_state().session_of(&inbound.client_id).filter(|it| it.durable);
                if let Some((local_filters, session)) = self.local_filters.as_mut().zip(session) {
                    for (filter, _) in &session_chunk.moved.subscriptions {
                        local_filters.begin(&inbound.client_id, session.session_id, filter);
                    }
                }
                if !session_chunk.moved.messages.is_empty() {
                    let end = self.local.queue_end(&inbound.client_id);
                    let onward = &mut self.migrations.outbound;
                    for key in onward.of_client(&inbound.client_id).map(|(key, _)| key).collect::<Vec<_>>() {
                        onward.update(key).into_iter().for_each(|outbound| outbound.adopted_end = end);
                    }
                }
                if session_chunk.is_transferred {
                    inbound.is_transferred = true;
                    self.migrations.settled.push((peer, number));
                    if let Some(connect) = self.migrations.pending_connects.update(number) {
                        connect.waits_for.remove(&peer);
                        if !session_chunk.moved.subscriptions.is_empty() {
                            let established = self.links.iter().filter(|(_, link)| link.conn().is_some());
                            connect.unconfirmed_peers = established.map(|(peer, _)| *peer).collect_btree();
                            connect.confirmation_deadline = gateway.now() + ROUTE_TIMEOUT;
                        }
                    }
                }
            }
            let has_ended =
                inbound.is_transferred && self.local.shard_state().session_of(&inbound.client_id).is_none();
            if has_ended {
                ended.push((peer, number));
            } else if let Some(SessionChunk { expiry_s, at, moved, .. }) = inbound.chunks.front() {
                if !self.local.has_space_for_chunk(moved) {
                    too_large.push((peer, number));
                    continue;
                }
                let mut moved = moved.clone();
                moved.set_clock(*at, gateway.wall());
                let (client_id, user) = (inbound.client_id.clone(), inbound.claim.user.clone());
                self.local.adopt(client_id, user, *expiry_s, moved, gateway);
                marker!(MigrationChunkWriting);
                inbound.written = Some(self.local.proposed());
            } else if inbound.is_complete {
                done.push((peer, number, inbound.client_id.clone()));
            }
        }
        for (peer, number, client_id) in done {
            self.migrations.inbound.remove((peer, number));
            self.migrations.remote_sessions.remove(&(peer, client_id));
        }
        for key in ended {
            self.end_remote_session(key, gateway);
        }
        for key in too_large {
            self.postpone_for_disk_space(key, gateway);
        }
    }

    /// Declines a migration whose next chunk does not fit on the disk. If part of the session has arrived,
    /// the client is admitted, because only its acknowledgements make space for the rest.
    fn postpone_for_disk_space(&mut self, (peer, number): (NodeId, u64), gateway: &mut Gateway) {
        let Some(InboundMigration { client_id, .. }) = self.migrations.inbound.remove((peer, number)) else {
            return;
        };
        send_frame(peer, &Frame::Cancel { number }, gateway);
        if let Some(connect) = self.migrations.pending_connects.update(number) {
            connect.waits_for.remove(&peer);
            if self.local.shard_state().session_of(&client_id).is_none() {
                connect.refused = Some(ReasonCode::QuotaExceeded);
            }
        }
        if let Some(known) = self.migrations.remote_sessions.get_mut(&(peer, client_id)) {
            known.asked = None;
        }
        self.schedule_maintenance(gateway.now() + DISK_FULL_RETRY_DELAY, gateway);
    }

    /// Asks the source node to end a session too, after it has ended here during its migration.
    fn end_remote_session(&mut self, key: (NodeId, u64), gateway: &mut Gateway) {
        let Some(InboundMigration { client_id, claim, .. }) = self.migrations.inbound.remove(key) else {
            return;
        };
        send_frame(key.0, &Frame::Cancel { number: key.1 }, gateway);
        self.migrations.last += 1;
        let number = self.migrations.last;
        let known = RemoteSession { claim: claim.clone(), clean: true, asked: Some(number) };
        self.migrations.remote_sessions.insert((key.0, client_id.clone()), known);
        let request = MigrationRequest { number, client_id, claim, clean: true, late: false };
        send_frame(key.0, &Frame::SessionRequest(request), gateway);
    }

    /// Aborts the pending CONNECTs of a client that has since connected to another node. If the
    /// client has already closed such a connection, the packets that it sent are still processed.
    pub(super) fn abort_pending_connects(&mut self, client_id: &ByteString, gateway: &mut Gateway) {
        let pending = &mut self.migrations.pending_connects;
        let numbers: Vec<u64> = pending.of_client(client_id).map(|(number, _)| number).collect();
        for number in numbers {
            let Some(connect) = pending.update(number) else { continue };
            connect.waits_for.clear();
            connect.unconfirmed_peers.clear();
            if !gateway.has_hung_up(connect.receipt.conn()) {
                gateway.close_unavailable(connect.receipt.conn(), "the client has connected to another node");
            }
        }
    }

    /// Cancels migration request `number`, because its client was refused or has disconnected. A
    /// peer that has already started to send the session continues.
    fn withdraw(&mut self, number: u64, client_id: &ByteString, gateway: &mut Gateway) {
        let SessionMigrations { remote_sessions, inbound, .. } = &mut self.migrations;
        for &peer in self.links.keys() {
            let key = (peer, client_id.clone());
            let is_asked = remote_sessions.get(&key).is_some_and(|known| known.asked == Some(number));
            if is_asked && !inbound.contains((peer, number)) {
                remote_sessions.remove(&key);
                send_frame(peer, &Frame::Cancel { number }, gateway);
            }
        }
    }

    /// Accepts or refuses the pending CONNECTs whose peers have all responded or timed out.
    pub(super) fn finish_ready_connects(&mut self, all: bool, gateway: &mut Gateway) {
        let now = gateway.now();
        for number in self.migrations.pending_connects.take_due(all) {
            let pending = &mut self.migrations.pending_connects;
            let Some(connect) = pending.poll(number) else { continue };
            let waits = [
                (&connect.waits_for, connect.until),
                (&connect.unconfirmed_peers, connect.confirmation_deadline),
            ];
            if let Some(&(_, until)) = waits.iter().find(|(peers, until)| !peers.is_empty() && *until > now) {
                // The timer holds only the earliest deadline, so each poll sets it again.
                self.schedule_maintenance(until, gateway);
                continue;
            }
            let PendingConnect { receipt, claim, attach, refused, waits_for, .. } =
                pending.remove(number).expect("the CONNECT was just polled");
            let refused = refused.or_else(|| self.refusal_for_unresponsive(&waits_for));
            let is_connected = gateway.is_attaching(receipt.conn());
            if !is_connected || refused.is_some() {
                self.withdraw(number, &attach.client_id, gateway);
            }
            if !is_connected {
                gateway.abandon_attach(&attach.client_id);
            } else if let Some(reason) = refused {
                self.local.on_intent(ClientIntent::Answer { receipt, reason, unless_taken: None }, gateway);
            } else {
                self.local.on_intent(ClientIntent::Attach { receipt, claim, attach }, gateway);
            }
        }
    }

    /// Tells the peers, with a `Settled` frame, about each session that has just migrated to this
    /// node. The frame is sent after this node's subscription updates, so a peer that receives the
    /// frame already routes the session's messages here.
    pub(super) fn send_settled(&mut self, out: &mut Vec<Output>) {
        for (holder, number) in std::mem::take(&mut self.migrations.settled) {
            let frame = Frame::Settled { requester: self.own, holder, number }.encode(&[]);
            let others = self.links.iter().filter(|(peer, link)| link.conn().is_some() && **peer != holder);
            out.extend(others.map(|(peer, _)| Output::SendPeer { peer: *peer, frame: frame.clone() }));
            self.note_settled(self.own, holder, number);
        }
    }

    /// Repeats to a reconnected peer the `Settled` frames, which announce that a session has moved
    /// to this node. Covers each migration that is still receiving late messages from its source
    /// node.
    pub(super) fn resend_settled(&self, peer: NodeId, gateway: &mut Gateway) {
        for ((holder, number), _) in
            self.migrations.inbound.iter().filter(|(_, inbound)| inbound.is_transferred)
        {
            if holder != peer {
                let frame = Frame::Settled { requester: self.own, holder, number };
                send_frame(peer, &frame, gateway);
            }
        }
    }
}
