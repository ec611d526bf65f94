//! The sending side of session migration, for clients that have connected to another node. The
//! protocol is described in [`migration`](super::migration).

use super::FederatedNode;
use super::frame::{Frame, send_frame};
use super::inject_packet;
use super::migration_state::{
    MigrationId, MigrationRequest, MigrationResponse, OutboundMigration, OutboundStage, SessionChunk,
};

use crate::base::ids::{ConnId, NodeId, QueuePos};
use crate::codec::ReasonCode;
use crate::codec::packet::{Connect, Disconnect, Packet, QoS, Version};
use crate::gateway::Gateway;
use crate::message::{Message, name_of_node, node_of};
use crate::shard::SessionOwner;
use bytestring::ByteString;
use std::collections::BTreeMap;

const CHUNK_BYTES: u64 = 1 << 20;
/// The size of the first chunk for a delayed migration request, whose sender may be short of disk space. The
/// size doubles with each further chunk.
const LATE_CHUNK_BYTES: u64 = 16 << 10;

impl FederatedNode {
    /// Handles a peer's request for the session of a client that has connected there.
    pub(super) fn on_migration_request(
        &mut self,
        peer: NodeId,
        request: MigrationRequest,
        gateway: &mut Gateway,
    ) {
        if self.is_busy_with(&request.client_id, gateway) && self.links[&peer].supports_pauses {
            let (number, client_id, answer) =
                (request.number, request.client_id.clone(), MigrationResponse::Busy);
            send_frame(peer, &Frame::SessionResponse { number, client_id, answer }, gateway);
        }
        self.try_migration(peer, request, gateway);
    }

    /// Whether the session of `client_id` is being connected or transferred right now.
    fn is_busy_with(&self, client_id: &ByteString, gateway: &Gateway) -> bool {
        let is_connecting = self.migrations.pending_connects.of_client(client_id).next().is_some();
        (!is_connecting && gateway.conns.has_attaching(client_id))
            || self.migrations.outbound.of_client(client_id).any(|(_, one)| one.is_sending())
            || self.pauses.is_for_client(client_id)
            || self.is_migrating_in(client_id)
    }

    /// Answers `request`, starts its migration, or defers it.
    fn try_migration(&mut self, peer: NodeId, request: MigrationRequest, gateway: &mut Gateway) {
        // Refuse another user at once. The session may move meanwhile, to a node that has already answered.
        if self.local.shard_state().conflicting_owner(&request.client_id, &request.claim).is_some() {
            let (number, client_id, answer) =
                (request.number, request.client_id, MigrationResponse::Stranger);
            return send_frame(peer, &Frame::SessionResponse { number, client_id, answer }, gateway);
        }
        if self.is_busy_with(&request.client_id, gateway) {
            return self.migrations.deferred_requests.push((peer, request));
        }
        let MigrationRequest { number, client_id, claim, clean, late } = request;
        let is_connecting = self.migrations.pending_connects.of_client(&client_id).next().is_some();
        let state = self.local.shard_state();
        let answer = if self.has_later(peer, &client_id, late, gateway) {
            Some(MigrationResponse::Stays)
        } else {
            (!is_connecting && state.session_of(&client_id).is_none()).then_some(MigrationResponse::Nothing)
        };
        if let Some(answer) = answer {
            return send_frame(peer, &Frame::SessionResponse { number, client_id, answer }, gateway);
        }
        if is_connecting {
            self.abort_pending_connects(&client_id, gateway);
        }
        if is_connecting || !self.local.has_space_to_continue() {
            let request = MigrationRequest { number, client_id, claim, clean, late };
            return self.migrations.deferred_requests.push((peer, request));
        }
        // This migration replaces one that has sent nothing yet, so the session is still whole.
        let is_replaced =
            |one: &OutboundMigration| one.was_last && matches!(one.stage, OutboundStage::Closing { .. });
        let was_last =
            !late && self.migrations.outbound.of_client(&client_id).all(|(_, one)| is_replaced(one));
        self.migrations.remote_sessions.remove(&(peer, client_id.clone()));
        self.decline(&client_id, |node| node == peer, gateway);
        let session =
            self.local.shard_state().session_of(&client_id).filter(|session| !clean && session.durable);
        let expiry_s = session.map_or(0, |session| session.expiry_s);
        self.last_conn = self.last_conn.next();
        let mut connect = Connect::new(Version::V5, client_id.clone());
        connect.clean_start = expiry_s == 0;
        connect.properties.session_expiry_s = Some(expiry_s);
        if let SessionOwner::User(name) = claim.user {
            connect.user_name = Some(name);
        }
        marker!(MigrationStarted);
        gateway.open_for_peer(self.last_conn, connect);
        let (conn, stage) = (self.last_conn, OutboundStage::Closing { ends: expiry_s == 0 });
        let outbound = OutboundMigration {
            client_id: client_id.clone(),
            conn,
            stage,
            was_last,
            written: None,
            unsent: None,
            exclusive_end: QueuePos(0),
            chunk_bytes: if late { LATE_CHUNK_BYTES } else { CHUNK_BYTES },
            settled: BTreeMap::new(),
            settling: Vec::new(),
            settled_early: BTreeMap::new(),
            has_arrived: false,
            adopted_end: QueuePos(0),
            has_paused: false,
        };
        self.migrations.outbound.insert((peer, number), client_id, outbound);
    }

    /// Whether the client's connection to this node counts as newer than its connection to `peer`.
    /// If the two were concurrent or made during a partition, the higher node identifier wins.
    fn has_later(&self, peer: NodeId, client_id: &ByteString, late: bool, gateway: &Gateway) -> bool {
        let is_moving_elsewhere =
            self.migrations.outbound.of_client(client_id).any(|((node, _), outbound)| {
                node != peer && outbound.was_last && outbound.stage != OutboundStage::CatchingUp
            });
        if late && is_moving_elsewhere {
            return true;
        }
        let mut pending_connects = self.migrations.pending_connects.of_client(client_id);
        if pending_connects.any(|(_, one)| !gateway.has_hung_up(one.receipt.conn())) {
            return late || self.own > peer;
        }
        late && self.own > peer && self.migrations.remote_sessions.contains_key(&(peer, client_id.clone()))
    }

    /// Retries the deferred migration requests.
    pub(super) fn retry_deferred_requests(&mut self, gateway: &mut Gateway) {
        for (peer, request) in std::mem::take(&mut self.migrations.deferred_requests) {
            self.try_migration(peer, request, gateway);
        }
    }

    /// Handles a peer's acknowledgement of the latest chunk, and deletes that chunk locally.
    pub(super) fn on_chunk_ack(&mut self, peer: NodeId, number: u64, gateway: &mut Gateway) {
        let Some(outbound) = self.migrations.outbound.update((peer, number)) else { return };
        let (upto, stage) = match outbound.stage {
            OutboundStage::AwaitingAck { upto, is_transferred: false } => (upto, OutboundStage::Sending),
            OutboundStage::AwaitingAck { upto, is_transferred: true }
            | OutboundStage::AwaitingCatchUpAck { upto } => (upto, OutboundStage::CatchingUp),
            _ => return,
        };
        marker!(MigrationChunkDeleting);
        outbound.stage = stage;
        outbound.chunk_bytes = (2 * outbound.chunk_bytes).min(CHUNK_BYTES);
        self.local.delete_migrated_chunk(&outbound.client_id, upto, gateway);
        outbound.written = Some(self.local.proposed());
    }

    /// Handles a peer's cancellation of a migration request.
    pub(super) fn on_declined(&mut self, peer: NodeId, number: u64, gateway: &mut Gateway) {
        self.migrations.deferred_requests.retain(|(node, request)| (*node, request.number) != (peer, number));
        let outbound = self.migrations.outbound.remove((peer, number));
        outbound.into_iter().for_each(|outbound| gateway.on_connection_lost(outbound.conn));
    }

    /// Advances the outbound migrations that are due, or all of them.
    pub(super) fn advance_outbound_migrations(&mut self, all: bool, gateway: &mut Gateway) {
        let (mut over, mut pauses, origin) = (Vec::new(), Vec::new(), name_of_node(self.own));
        for (peer, number) in self.migrations.outbound.take_due(all) {
            let Some(outbound) = self.migrations.outbound.poll((peer, number)) else { continue };
            let (client_id, conn) = (outbound.client_id.clone(), outbound.conn);
            let (id, end) =
                (MigrationId { holder: self.own, requester: peer, number }, self.local.queue_end(&client_id));
            for (node, _) in outbound.settling.extract_if(.., |(_, lsn)| self.local.has_applied(*lsn)) {
                outbound.settled.entry(node).or_insert(end);
            }
            let is_written = outbound.written.is_none_or(|lsn| self.local.has_applied(lsn));
            // Until the deletion of the last chunk is applied, the next chunk would repeat its messages.
            if !is_written || (gateway.has(conn) && !gateway.is_open(conn)) {
                continue;
            }
            let session = self.local.shard_state().session_of(&client_id);
            let (true, Some(session)) = (gateway.has(conn), session) else {
                // The client has reconnected here, or the session has ended.
                let is_kept = session.is_some() && matches!(outbound.stage, OutboundStage::Closing { .. });
                let answer = if is_kept { MigrationResponse::Stays } else { MigrationResponse::Nothing };
                send_frame(peer, &Frame::SessionResponse { number, client_id, answer }, gateway);
                over.push((peer, number));
                continue;
            };
            let (expiry_s, at) = (session.expiry_s, gateway.wall());
            let (fencing_token, mut qos0) = (session.fencing_token(), Vec::new());
            match outbound.stage {
                OutboundStage::Closing { ends: true } => {
                    end_session(conn, gateway);
                    let answer = MigrationResponse::Nothing;
                    send_frame(peer, &Frame::SessionResponse { number, client_id, answer }, gateway);
                    over.push((peer, number));
                }
                OutboundStage::Closing { .. } | OutboundStage::Sending if self.pauses.is_unconfirmed(id) => {}
                OutboundStage::Closing { ends: false } | OutboundStage::Sending => {
                    let Some((mut moved, is_transferred)) =
                        self.local.next_migration_chunk(session, true, outbound.chunk_bytes, |_, _| false)
                    else {
                        continue;
                    };
                    let exactly_once = moved.subscriptions.iter().filter(|(filter, subscription)| {
                        subscription.options.qos == QoS::ExactlyOnce && filter.share().is_none()
                    });
                    let filters = Vec::from_iter(exactly_once.map(|(filter, _)| filter.clone()));
                    if !filters.is_empty() && !std::mem::replace(&mut outbound.has_paused, true) {
                        pauses.push((id, client_id, filters));
                        continue;
                    }
                    moved.set_origin(&origin);
                    if !outbound.was_last {
                        moved.inbound.clear();
                    }
                    let upto = QueuePos(moved.base.0 + moved.slots.len() as u64);
                    qos0 = moved.retain_qos0(|_, _| true);
                    outbound.unsent = Some(SessionChunk { expiry_s, at, moved, is_transferred });
                    marker!(MigrationChunkSent);
                    outbound.stage = OutboundStage::AwaitingAck { upto, is_transferred };
                }
                OutboundStage::CatchingUp => {
                    let settled = &outbound.settled;
                    let has = |position: QueuePos, message: &Message| {
                        let from = node_of(&message.publisher).unwrap_or(self.own);
                        settled.get(&from).is_some_and(|end| *end <= position)
                            && outbound.adopted_end <= position
                    };
                    let Some((mut moved, _)) =
                        self.local.next_migration_chunk(session, false, outbound.chunk_bytes, has)
                    else {
                        continue;
                    };
                    moved.set_origin(&origin);
                    if !moved.slots.is_empty() {
                        let upto = QueuePos(moved.base.0 + moved.slots.len() as u64);
                        // The session's new node may have received the other QoS 0 messages directly.
                        qos0 = moved.retain_qos0(|position, queued| {
                            queued.group.is_some() || position < outbound.exclusive_end
                        });
                        outbound.unsent = Some(SessionChunk { expiry_s, at, moved, is_transferred: false });
                        marker!(MigrationCatchingUp);
                        outbound.stage = OutboundStage::AwaitingCatchUpAck { upto };
                    } else if session.subscriptions.is_empty() {
                        // Keep the local session while a node that held it earlier still sends its messages
                        // here. They would be lost otherwise.
                        if self.migrations.inbound.of_client(&client_id).next().is_some() {
                            continue;
                        }
                        marker!(MigrationFinished);
                        self.migrations.migrated_away.insert(client_id);
                        end_session(conn, gateway);
                        send_frame(peer, &Frame::Complete { number }, gateway);
                        over.push((peer, number));
                    } else if self
                        .links
                        .keys()
                        .chain([&self.own])
                        .all(|node| outbound.settled.contains_key(node))
                    {
                        // Every node now routes to the session's new node, so the old subscriptions are no
                        // longer needed to receive its messages.
                        for filter in session.subscriptions.keys() {
                            self.local_filters
                                .iter_mut()
                                .for_each(|filters| filters.end(session.session_id, filter));
                        }
                        self.local.unsubscribe_for(session.fencing_token(), gateway);
                        outbound.written = Some(self.local.proposed());
                    }
                }
                OutboundStage::AwaitingAck { .. } | OutboundStage::AwaitingCatchUpAck { .. } => {}
            }
            if !qos0.is_empty() {
                // An unacknowledged chunk is built and sent again, which must not repeat QoS 0. [MQTT-4.3.1]
                outbound.written = Some(self.local.delete_positions(fencing_token, qos0, gateway));
            } else if let Some(session_chunk) = outbound.unsent.take() {
                if session_chunk.is_transferred {
                    outbound.exclusive_end = end;
                }
                let client_id = outbound.client_id.clone();
                send_frame(peer, &Frame::Chunk { number, client_id, session_chunk }, gateway);
            }
        }
        for (id, client_id, filters) in pauses {
            self.begin_pause(id, &client_id, &filters, gateway);
        }
        over.into_iter().for_each(|key| drop(self.migrations.outbound.remove(key)));
    }
}

/// Ends a session by injecting DISCONNECT with session expiry 0 into `conn`, the internal
/// connection that occupies the session during its migration.
fn end_session(conn: ConnId, gateway: &mut Gateway) {
    let mut disconnect = Disconnect::new(ReasonCode::NORMAL_DISCONNECTION);
    disconnect.properties.session_expiry_s = Some(0);
    inject_packet(conn, &Packet::Disconnect(disconnect), gateway);
}
