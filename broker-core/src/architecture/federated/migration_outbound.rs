//! The sending side of session migration, for clients that have connected to another node. The
//! protocol is described in [`migration`](super::migration).

use super::Federated;
use super::frame::{Frame, tell};
use super::migration_state::{Leaving, MigrationRequest, MigrationResponse, Notice, OutboundStage, Piece};
use super::say;
use crate::api::Output;
use crate::base::ids::{ConnId, NodeId, Position};
use crate::codec::ReasonCode;
use crate::codec::packet::{Connect, Disconnect, Packet, Version};
use crate::gateway::Gateway;
use crate::message::{Message, name_of_node, node_of};
use crate::shard::Owner;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};

impl Federated {
    /// Handles a peer's request for the session of a client that has connected there.
    pub(super) fn on_migration_request(
        &mut self,
        peer: NodeId,
        question: MigrationRequest,
        gateway: &mut Gateway,
    ) {
        let is_arriving = self.moving.arrivals.values().any(|one| one.attach.client_id == question.client_id);
        let is_attaching = !is_arriving && gateway.attaches(&question.client_id);
        let is_given = self.moving.leaving.values().any(|one| one.has_unacked_chunk(&question.client_id));
        if is_attaching || is_given || self.is_migrating_in(&question.client_id) {
            // Defer the request until the session's location is no longer in flux.
            return self.moving.questions.push((peer, question));
        }
        let MigrationRequest { number, client_id, claim, clean, late } = question;
        let machine = self.home.machine();
        let answer = if machine.conflicting_owner(&client_id, &claim).is_some() {
            Some(MigrationResponse::Stranger)
        } else if self.has_later(peer, &client_id, late, gateway) {
            Some(MigrationResponse::Stays)
        } else {
            (!is_arriving && machine.session_of(&client_id).is_none()).then_some(MigrationResponse::Nothing)
        };
        if let Some(answer) = answer {
            return tell(peer, &Frame::Answers { number, client_id, answer }, gateway);
        }
        if is_arriving {
            self.end_arrivals(&client_id, gateway);
        }
        if is_arriving || !self.home.may_go_on() {
            let question = MigrationRequest { number, client_id, claim, clean, late };
            return self.moving.questions.push((peer, question));
        }
        let was_last = !late && self.moving.leaving.values().all(|other| other.client_id != client_id);
        self.moving.elsewhere.remove(&(peer, client_id.clone()));
        self.decline(&client_id, |node| node == peer, gateway);
        let session = self.home.machine().session_of(&client_id).filter(|session| !clean && session.durable);
        let expiry_s = session.map_or(0, |session| session.expiry_s);
        self.last_conn = self.last_conn.next();
        let mut connect = Connect::new(Version::V5, client_id.clone());
        connect.clean_start = expiry_s == 0;
        connect.properties.session_expiry_s = Some(expiry_s);
        if let Owner::User(name) = claim.user {
            connect.user_name = Some(name);
        }
        gateway.open_for_node(self.last_conn, connect);
        let (conn, stage) = (self.last_conn, OutboundStage::Closing { ends: expiry_s == 0 });
        let leaving = Leaving {
            client_id,
            conn,
            stage,
            was_last,
            written: None,
            settled: BTreeMap::new(),
            settling: Vec::new(),
        };
        self.moving.leaving.insert((peer, number), leaving);
    }

    /// Whether the client's connection to this node counts as newer than its connection to `peer`.
    /// If the two were concurrent or made during a partition, the higher node identifier wins.
    fn has_later(&self, peer: NodeId, client_id: &ByteString, late: bool, gateway: &Gateway) -> bool {
        let mut arrivals = self.moving.arrivals.values();
        if arrivals.any(|one| one.attach.client_id == *client_id && !gateway.has_hung_up(one.receipt.conn()))
        {
            return late || self.own > peer;
        }
        late && self.own > peer && self.moving.elsewhere.contains_key(&(peer, client_id.clone()))
    }

    /// Retries the deferred migration requests.
    pub(super) fn retry_deferred_requests(&mut self, gateway: &mut Gateway) {
        for (peer, question) in std::mem::take(&mut self.moving.questions) {
            self.on_migration_request(peer, question, gateway);
        }
    }

    /// Handles a peer's acknowledgement of the latest chunk, and deletes that chunk locally.
    pub(super) fn on_chunk_ack(&mut self, peer: NodeId, number: u64, gateway: &mut Gateway) {
        let Some(leaving) = self.moving.leaving.get_mut(&(peer, number)) else { return };
        let (upto, stage) = match leaving.stage {
            OutboundStage::Given { upto, is_whole: false } => (upto, OutboundStage::Giving),
            OutboundStage::Given { upto, is_whole: true } | OutboundStage::Caught { upto } => {
                (upto, OutboundStage::Following)
            }
            _ => return,
        };
        leaving.stage = stage;
        self.home.delete_migrated_chunk(&leaving.client_id, upto, gateway);
        leaving.written = Some(self.home.proposed());
    }

    /// Handles `Settled` from a peer. If this node is not the session's old holder, it passes the
    /// notice on to the holder.
    pub(super) fn on_settled(&mut self, from: NodeId, asker: NodeId, holder: NodeId, number: u64) {
        if holder != self.own {
            return self.note_settled(asker, holder, number);
        }
        let Some(leaving) = self.moving.leaving.get_mut(&(asker, number)) else { return };
        // Messages that the peer forwarded earlier may not be in the session's queue yet.
        let written = self.home.proposed();
        leaving.settling.push((from, written));
        if from == asker {
            // This node is settled too: the asker sent its subscriptions before this frame.
            leaving.settling.push((self.own, written));
        }
    }

    /// Handles a peer's cancellation of a migration request.
    pub(super) fn on_declined(&mut self, peer: NodeId, number: u64, gateway: &mut Gateway) {
        self.moving.questions.retain(|(node, question)| (*node, question.number) != (peer, number));
        let leaving = self.moving.leaving.remove(&(peer, number));
        leaving.into_iter().for_each(|leaving| gateway.lost(leaving.conn));
    }

    pub(super) fn note_settled(&mut self, asker: NodeId, holder: NodeId, number: u64) {
        let written = self.home.proposed();
        self.moving.notices.push(Notice { asker, holder, number, written, behind: None });
    }

    /// Sends each pending `Settled` notice, once all messages queued earlier for the session's old
    /// holder are sent.
    pub(super) fn send_settled_notices(&mut self, out: &mut Vec<Output>, gateway: &Gateway) {
        for mut notice in std::mem::take(&mut self.moving.notices) {
            if notice.behind.is_none() && self.home.has_applied(notice.written) {
                notice.behind = Some(self.home.queue_end(&self.name_of(notice.holder)));
            }
            let conn = self.road(notice.holder).conn();
            if notice.behind.zip(conn).is_some_and(|(end, conn)| gateway.has_sent(conn, end)) {
                let Notice { asker, holder, number, .. } = notice;
                let frame = Frame::Settled { asker, holder, number }.encode(&[]);
                out.push(Output::SendPeer { peer: holder, frame });
            } else {
                self.moving.notices.push(notice);
            }
        }
    }

    /// Advances all outbound migrations.
    pub(super) fn advance_outbound_migrations(&mut self, gateway: &mut Gateway) {
        let (mut over, origin) = (Vec::new(), name_of_node(self.own));
        let coming: BTreeSet<ByteString> =
            self.moving.coming.values().map(|coming| coming.client_id.clone()).collect();
        for (&(peer, number), leaving) in &mut self.moving.leaving {
            let (client_id, conn) = (leaving.client_id.clone(), leaving.conn);
            let end = self.home.queue_end(&client_id);
            for (node, _) in leaving.settling.extract_if(.., |(_, lsn)| self.home.has_applied(*lsn)) {
                leaving.settled.entry(node).or_insert(end);
            }
            let is_written = leaving.written.is_none_or(|lsn| self.home.has_applied(lsn));
            if !is_written || (gateway.has(conn) && !gateway.is_open(conn)) {
                continue;
            }
            let session = self.home.machine().session_of(&client_id);
            let (true, Some(session)) = (gateway.has(conn), session) else {
                // The client has reconnected here, or the session has ended.
                let is_kept = session.is_some() && matches!(leaving.stage, OutboundStage::Closing { .. });
                let answer = if is_kept { MigrationResponse::Stays } else { MigrationResponse::Nothing };
                tell(peer, &Frame::Answers { number, client_id, answer }, gateway);
                over.push((peer, number));
                continue;
            };
            match leaving.stage {
                OutboundStage::Closing { ends: true } => {
                    end_session(conn, gateway);
                    tell(
                        peer,
                        &Frame::Answers { number, client_id, answer: MigrationResponse::Nothing },
                        gateway,
                    );
                    over.push((peer, number));
                }
                OutboundStage::Closing { ends: false } | OutboundStage::Giving => {
                    let (mut moved, is_whole) = self.home.next_migration_chunk(session, true, |_, _| false);
                    moved.set_origin(&origin);
                    if !leaving.was_last {
                        moved.inbound.clear();
                    }
                    let upto = Position(moved.base.0 + moved.slots.len() as u64);
                    let piece = Piece { expiry_s: session.expiry_s, at: gateway.wall(), moved, is_whole };
                    tell(peer, &Frame::Gives { number, client_id, piece }, gateway);
                    leaving.stage = OutboundStage::Given { upto, is_whole };
                }
                OutboundStage::Following => {
                    let settled = &leaving.settled;
                    let has = |position: Position, message: &Message| {
                        let from = node_of(&message.publisher).unwrap_or(self.own);
                        settled.get(&from).is_some_and(|end| *end <= position)
                    };
                    let (mut moved, _) = self.home.next_migration_chunk(session, false, has);
                    moved.set_origin(&origin);
                    if !moved.slots.is_empty() {
                        let upto = Position(moved.base.0 + moved.slots.len() as u64);
                        let piece =
                            Piece { expiry_s: session.expiry_s, at: gateway.wall(), moved, is_whole: false };
                        tell(peer, &Frame::Gives { number, client_id, piece }, gateway);
                        leaving.stage = OutboundStage::Caught { upto };
                    } else if session.subscriptions.is_empty() {
                        if coming.contains(&client_id) {
                            continue;
                        }
                        self.moving.gone.insert(client_id);
                        end_session(conn, gateway);
                        tell(peer, &Frame::Moved { number }, gateway);
                        over.push((peer, number));
                    } else if self.roads.keys().all(|peer| leaving.settled.contains_key(peer)) {
                        for filter in session.subscriptions.keys() {
                            self.listened.iter_mut().for_each(|all| all.end(session.incarnation, filter));
                        }
                        self.home.unsubscribe_for(session.attachment(), gateway);
                        leaving.written = Some(self.home.proposed());
                    }
                }
                OutboundStage::Given { .. } | OutboundStage::Caught { .. } => {}
            }
        }
        over.iter().for_each(|key| drop(self.moving.leaving.remove(key)));
    }
}

/// Ends a session and its placeholder connection, by injecting DISCONNECT with expiry 0.
fn end_session(conn: ConnId, gateway: &mut Gateway) {
    let mut disconnect = Disconnect::new(ReasonCode::NORMAL_DISCONNECTION);
    disconnect.properties.session_expiry_s = Some(0);
    say(conn, &Packet::Disconnect(disconnect), gateway);
}
