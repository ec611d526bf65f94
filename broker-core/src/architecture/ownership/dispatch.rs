//! Decodes and validates the frames of other members, and passes each to its receiver on this node: the
//! gateway, a Raft group, a shard's leader, or the node itself.

use super::clock::{convert_expiry, convert_item_expiry};
use super::leader::{GatewayRequest, NodeContext, SessionQuery, UnloggedBatch};
use super::peer::frame::{BadFrame, CleanQueueItem, Frame, Frames, LeaderTermCondition, OutgoingFrame};
use super::peer::frame_view::{invalid_frame, rejected_raft_message, undecodable_frame};
use super::unlogged_publish::LeadershipCheckReply;
use super::validate::is_valid_metadata;
use super::{OwnershipNode, disk_space};
use crate::base::ids::{NodeId, ShardId, Term};
use crate::base::time::Duration;
use crate::event::{DropReason, Event};
use crate::gateway::clean_subscriptions::DeliveryPath;
use crate::gateway::outbound::deliver::drop_event;
use crate::gateway::{Gateway, LoopTurn};
use crate::membership::rollback::FenceReason;
use crate::membership::{ClusterMetadata, META};
use crate::probe::ProbeEvent;
use crate::raft::{RaftGroup, StepError};
use bytes::Bytes;

impl OwnershipNode {
    /// Handles a frame from a peer. An undecodable or invalid frame is logged and changes nothing.
    /// Before the handshake is complete, all frames except those of the handshake are ignored.
    pub(crate) fn on_peer_frame(&mut self, peer: NodeId, bytes: &Bytes, gateway: &mut Gateway) {
        self.peers.on_received(peer, gateway.now());
        match Frame::decode(self.max_level, bytes) {
            Ok(ref batch @ Frame::Batch(ref frames)) => {
                count_variant!(batch);
                for bytes in frames {
                    self.on_decoded(peer, Frame::decode(self.max_level, bytes), bytes, gateway);
                    // Finish the work caused by each frame of the batch before handling the next frame.
                    crate::architecture::settle(self, gateway);
                }
            }
            frame => self.on_decoded(peer, frame, bytes, gateway),
        }
    }

    fn on_reassembled(&mut self, peer: NodeId, bytes: &Bytes, gateway: &mut Gateway) {
        match Frame::decode(self.max_level, bytes) {
            // Nested chunks would recurse without a bound.
            Ok(Frame::Link(_)) => gateway.event(Event::PeerFrameRefused { peer }),
            frame => self.on_decoded(peer, frame, bytes, gateway),
        }
    }

    fn on_decoded(
        &mut self,
        peer: NodeId,
        frame: Result<Frame, BadFrame>,
        bytes: &Bytes,
        gateway: &mut Gateway,
    ) {
        if let Ok(frame) = &frame {
            count_variant!(frame);
        }
        match frame {
            Ok(Frame::Hello(hello, levels)) => {
                self.on_hello(peer, hello, levels, gateway.turn());
            }
            Ok(Frame::UnsupportedLevel(level)) => {
                // The frame can be meant for this node's process from before an upgrade.
                if level > self.max_level {
                    gateway.event(Event::ProgramTooOld { level, newest: self.max_level });
                }
            }
            Ok(Frame::HandshakeRejected(why)) => self.on_refused(peer, why, gateway.turn()),
            Ok(Frame::StartQuery(known)) => self.on_start_query(peer, known, gateway.turn()),
            Ok(Frame::StartResponse { is_in_history }) => {
                self.on_start_response(peer, is_in_history, gateway.turn());
            }
            Ok(Frame::ShardKey(theirs)) => self.on_shard_key(peer, theirs, gateway.turn()),
            Ok(Frame::Identity(theirs)) => self.on_identity(peer, theirs, gateway.turn()),
            Ok(_) if !self.peers.is_up(peer) => {}
            Ok(Frame::PushBatch(batch)) => {
                match batch
                    .split()
                    .filter(|frames| frames.iter().all(|frame| frame.is_valid(peer, self.placement)))
                {
                    Some(frames) => frames.into_iter().for_each(|frame| self.on_frame(peer, frame, gateway)),
                    None => gateway.event(Event::PeerFrameRefused { peer }),
                }
            }
            Ok(frame) if frame.is_valid(peer, self.placement) => match frame {
                Frame::Link(frame) => match self.on_link_frame(peer, frame, gateway.turn()) {
                    Ok(Some(whole)) => self.on_reassembled(peer, &whole, gateway),
                    Ok(None) => {}
                    Err(BadFrame) => gateway.event(Event::PeerFrameRefused { peer }),
                },
                frame => self.on_frame(peer, frame, gateway),
            },
            frame => {
                probe!(match &frame {
                    Ok(frame) => invalid_frame(peer, frame),
                    Err(_) => undecodable_frame(peer, bytes, self.max_level, self.peers.level_of(peer)),
                });
                gateway.event(Event::PeerFrameRefused { peer });
            }
        }
    }

    /// Handles a valid frame from a linked peer or from this node.
    pub(super) fn on_frame(&mut self, from: NodeId, frame: Frame, gateway: &mut Gateway) {
        probe!(frame.view(self.placement).map(|frame| ProbeEvent::FrameReceived { from, frame }));
        let mut out = self.peers.take_frame_buffer();
        match frame {
            Frame::Raft { shard, message } => self.on_raft_message(from, shard, &message, gateway.turn()),
            Frame::DeferrableAppend { shard, message } => {
                self.replicas.group_mut(shard).into_iter().for_each(|it| it.set_messages_deferrable(true));
                self.on_raft_message(from, shard, &message, gateway.turn());
                self.replicas.group_mut(shard).into_iter().for_each(|it| it.set_messages_deferrable(false));
            }
            Frame::LeaderAnnouncement { shard, term } => {
                self.on_leader_announced(from, shard, term, gateway, &mut out);
            }
            Frame::Admin(frame) => self.on_admin_frame(from, *frame, gateway, &mut out),
            Frame::Answer { .. }
            | Frame::StreamStart { .. }
            | Frame::StreamFlushed { .. }
            | Frame::RetainedPending { .. }
            | Frame::Push { .. }
            | Frame::CleanPush { .. }
            | Frame::Qos0Push { .. }
            | Frame::Qos0PushFrom { .. }
            | Frame::Recall { .. }
            | Frame::Drain { .. }
            | Frame::Superseded { .. }
            | Frame::RecordedFilters { .. }
            | Frame::UserSessionResponse { .. }
            | Frame::Evicted { .. }
            | Frame::Yield { .. }
            | Frame::Renewed { .. } => self.on_gateway_frame(from, frame, gateway, &mut out),
            Frame::UnloggedPush { .. }
            | Frame::CleanPushRetry { .. }
            | Frame::LeaderCheck { .. }
            | Frame::DelegateAnswer { .. }
            | Frame::UnloggedAnswer { .. } => self.on_unlogged_frame(from, frame, gateway, &mut out),
            // Accept the QoS 0 publish only in the term that it was sent for. Otherwise it could follow later
            // messages that another leader has delivered in between.
            Frame::Qos0PublishInTerm { shard, term, message, .. }
                if self.serving_term(shard) != Some(term) =>
            {
                gateway.event(drop_event(None, &message, DropReason::InTransit));
            }
            _ if frame.shard(self.placement).is_some() => {
                self.on_leader_frame(from, frame, gateway.turn(), &mut out);
            }
            _ => {
                let version = self.metadata.version();
                self.on_node_frame(from, frame, gateway.turn(), &mut out);
                self.report_directory_since(version, gateway);
            }
        }
        self.send(out, gateway.turn());
    }

    /// The term of `shard`, if this node serves as its leader and has not seen a later term.
    fn serving_term(&self, shard: ShardId) -> Option<Term> {
        let replica = self.replicas.get(shard)?;
        replica.serving_since().filter(|term| *term == replica.group().term())
    }

    fn on_raft_message(&mut self, from: NodeId, shard: ShardId, message: &Bytes, turn: &mut LoopTurn) {
        if !self.admit_raft_message(shard, message)
            || self.absorb_heartbeat_response(from, shard, message, turn.now())
        {
            return;
        }
        let taken = match shard {
            META => self.replicas.meta_mut().map_or(Ok(()), |meta| meta.group.step(from, message)),
            _ => self.replicas.get_mut(shard).map_or(Ok(()), |replica| replica.step(from, message)),
        };
        match taken {
            Ok(()) => {
                audit!(self.replicas.group(shard).map_or(Ok(()), |group| group.audit_vote(from, message)));
            }
            // This replica may hold the only copy of acknowledged entries, so it must not be overwritten.
            Err(StepError::Diverged { index }) => {
                self.replicas.group_mut(shard).into_iter().for_each(RaftGroup::quarantine);
                turn.event(Event::ReplicaDiverged { shard, leader: from, index: index.0 });
                // The leader may compact the conflicting entries away. A restarted replica would then notice
                // no conflict, and install a snapshot. So the next start fences this node.
                self.log.set_fence(FenceReason::Diverged { shard, leader: from, index: index.0 });
            }
            Err(error) => {
                probe!(rejected_raft_message(from, shard, message, error));
                turn.event(Event::PeerFrameRefused { peer: from });
            }
        }
    }

    fn on_leader_announced(
        &mut self,
        from: NodeId,
        shard: ShardId,
        term: Term,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        if !self.leaders.on_announced(shard, from, term) {
            return;
        }
        if shard == META {
            return self.send_pending_changes(out);
        }
        if self.serves_clients() {
            self.shard_client.on_leader_announced(from, shard, term, gateway, out);
        }
        for (_, replica) in self.replicas.iter_mut() {
            if let Some((leader, ..)) = replica.leading() {
                leader.on_leader_announced(shard);
            }
        }
    }

    /// Handles the answers and pushes of a shard's leader.
    fn on_gateway_frame(&mut self, from: NodeId, frame: Frame, gateway: &mut Gateway, out: &mut Frames) {
        let (now, wall) = (gateway.now(), gateway.wall());
        match frame {
            Frame::Answer { shard, gateway: addressee, sequence, verdict } => {
                if let Some((session, exchanges)) = self.shard_client.exchanges.take(from, shard) {
                    gateway.expect_exchanges(session, exchanges);
                }
                self.shard_client.on_answer(shard, addressee, sequence, verdict, gateway, out);
            }
            Frame::StreamStart { shard, session, base, sent } => {
                gateway.open_shard_queue(session, shard, base, sent);
            }
            Frame::RetainedPending { shard, session, end } => {
                gateway.on_retained_pending(session, shard, end);
            }
            Frame::StreamFlushed { shard, session } => {
                gateway.client_of(session).iter_mut().for_each(|client| client.on_stream_flushed(shard));
            }
            Frame::Push { shard, session, wall: theirs, first, end, items } => {
                let items = items.into_iter().map(|item| convert_item_expiry(item, theirs, wall)).collect();
                gateway.cache_queue_items(session, shard, first, end, items);
            }
            Frame::CleanPush { shard, gateway: addressee, wall: theirs, first, mut items } => {
                for item in &mut items {
                    item.message = item.message.take().map(|message| convert_expiry(message, theirs, wall));
                }
                self.shard_client.on_clean_push(shard, addressee, first, items, gateway);
            }
            // QoS 0 has no queue position to order it by, so a previous leader's late frames are dropped.
            Frame::Qos0Push { shard, message, .. } | Frame::Qos0PushFrom { shard, message, .. }
                if self.leaders.leader(shard) != Some(from) =>
            {
                gateway.event(drop_event(None, &message, DropReason::InTransit));
            }
            Frame::Qos0Push { shard, sequence, wall: theirs, message, live, targets } => {
                let message = convert_expiry(message, theirs, wall);
                let targets = self.shard_client.on_qos0_publish(shard, &message, live, targets, gateway);
                if !targets.is_empty() {
                    marker!(Qos0Returned);
                    let frame = Frame::Returned { shard, sequence, wall, message, targets };
                    out.push(OutgoingFrame { to: from, frame });
                }
            }
            Frame::Qos0PushFrom { publisher, shard, sequence, wall: theirs, message, live, targets } => {
                // A new leader does not know which connections have published through its predecessors.
                let is_current = self.shard_client.admit_qos0(shard, &message.publisher, publisher, wall);
                if is_current {
                    let frame = Frame::Qos0Push { shard, sequence, wall: theirs, message, live, targets };
                    self.on_frame(from, frame, gateway);
                } else {
                    gateway.event(drop_event(None, &message, DropReason::InTransit));
                }
            }
            Frame::Drain { shard, term, sent } if self.leaders.get(shard) == (Some(from), term) => {
                self.shard_client.hold_qos0(shard, now);
                out.push(OutgoingFrame { to: from, frame: Frame::Drained { shard, term, sent } });
            }
            // Confirm at once: lanes are ordered, so the gateway has already handled the leader's
            // earlier QoS 0 messages and sent the undeliverable ones back.
            Frame::Recall { shard, session } => {
                out.push(OutgoingFrame { to: from, frame: Frame::Recalled { shard, session } });
            }
            Frame::UserSessionResponse { client_id, user, last, .. } => {
                self.shard_client.on_session_response(&client_id, &user, last, gateway);
            }
            Frame::Superseded { client_id, .. } => self.shard_client.on_superseded(client_id, gateway),
            Frame::RecordedFilters { shard, term, filters } => {
                self.shard_client.recorded.on_announced(shard, term, filters);
            }
            Frame::Evicted { session } => self.shard_client.evict(session, gateway),
            Frame::Yield { session } => self.shard_client.on_yield(session, from, gateway),
            Frame::Renewed { shard, gateway: addressee, at, last } => {
                let has_overtaken = self.peers.links().may_have_overtaken(from, shard, at);
                self.shard_client.on_renewed(shard, addressee, at, now, last, has_overtaken);
                if addressee.boot_epoch == self.log.boot_epoch() {
                    self.peers.on_round_trip(from, now.saturating_since(at));
                }
            }
            _ => {}
        }
    }

    /// Handles the frames of [unlogged publishes](super::unlogged_publish) for a gateway.
    fn on_unlogged_frame(&mut self, from: NodeId, frame: Frame, gateway: &mut Gateway, out: &mut Frames) {
        let wall = gateway.wall();
        match frame {
            // Drop frames from a previous leader, which could arrive after those of the current one.
            Frame::UnloggedPush { shard, term, wall: theirs, from: publishers, messages }
                if self.leaders.get(shard) == (Some(from), term) =>
            {
                self.unlogged.on_push(shard, &publishers, messages, |message| {
                    let message = convert_expiry(message, theirs, wall);
                    gateway.deliver_from_shard(shard, DeliveryPath::Unlogged, &message, true);
                });
            }
            Frame::CleanPushRetry {
                shard,
                gateway: addressee,
                wall: theirs,
                position,
                message,
                unlogged_id,
            } => {
                // A duplicate is not delivered, but still consumes its position in the clean-session queue.
                let is_new = !self.unlogged.has_delivered(shard, unlogged_id);
                marker!(UnloggedRetryDeduplicated, if !is_new);
                let item = CleanQueueItem {
                    message: is_new.then(|| convert_expiry(message, theirs, wall)),
                    tag: None,
                };
                self.shard_client.on_clean_push(shard, addressee, position, vec![item], gateway);
            }
            Frame::LeaderCheck { shard, term, upto } => {
                let LeadershipCheckReply { accepts_leader, votes } = self.confirm_leader(shard, from, term);
                if accepts_leader || votes {
                    let frame = Frame::LeaderCheckResponse { shard, term, upto, accepts_leader, votes };
                    out.push(OutgoingFrame { to: from, frame });
                }
            }
            Frame::DelegateAnswer { shard, term, upto, gateway: addressee, numbers } => {
                // This node is the only subscriber gateway, and completes the leader's quorum. So it may
                // answer only if it has delivered the messages and has not seen a later term.
                let LeadershipCheckReply { accepts_leader, votes } = self.confirm_leader(shard, from, term);
                let may_answer = accepts_leader && votes && self.peers.is_up(addressee.node);
                let (to, frame) = if may_answer && !buggify!(DeclineDelegation) {
                    self.unlogged.defer_confirmation(from, shard, term, upto);
                    let answers = numbers.into_iter().map(|number| (number, Some(true))).collect();
                    let frame = Frame::UnloggedAnswer { shard, gateway: addressee, answers, provided: None };
                    (addressee.node, frame)
                } else {
                    (from, Frame::DelegationDeclined { shard, term, gateway: addressee, numbers })
                };
                out.push(OutgoingFrame { to, frame });
            }
            Frame::UnloggedAnswer { shard, gateway: addressee, mut answers, provided } => {
                // The leader has counted this node's confirmation without asking for it.
                if let Some(LeaderTermCondition { term, votes: must_vote }) = provided {
                    let LeadershipCheckReply { accepts_leader, votes } =
                        self.confirm_leader(shard, from, term);
                    // If the leader has changed, the publishes are retried with the new leader.
                    if !accepts_leader {
                        return;
                    }
                    if must_vote && !votes {
                        answers.iter_mut().for_each(|(_, answer)| *answer = None);
                    }
                }
                self.shard_client.on_unlogged_answers(shard, addressee, answers, gateway);
            }
            _ => {}
        }
    }

    fn confirm_leader(&self, shard: ShardId, leader: NodeId, term: Term) -> LeadershipCheckReply {
        let votes = self.replicas.get(shard).is_some_and(|replica| replica.group().term() <= term);
        LeadershipCheckReply { accepts_leader: self.leaders.get(shard) == (Some(leader), term), votes }
    }

    /// Handles the frames that concern the node as a whole, or the meta group.
    fn on_node_frame(&mut self, from: NodeId, frame: Frame, turn: &mut LoopTurn, out: &mut Frames) {
        match frame {
            Frame::CoalescedHeartbeat { shards, meta } => {
                self.replicas.on_coalesced_heartbeat(from, shards, meta);
            }
            Frame::EncodedMetadata(metadata) => match ClusterMetadata::decode(&metadata) {
                Ok(metadata) if self.is_founded_differently(&metadata, turn) => self.exclude(from),
                Ok(metadata) if is_valid_metadata(&metadata) => self.on_metadata(metadata, turn, out),
                _ => turn.event(Event::PeerFrameRefused { peer: from }),
            },
            Frame::Change { request, change } => {
                self.replicas
                    .meta_mut()
                    .into_iter()
                    .for_each(|meta| meta.on_change(from, request, change.clone()));
            }
            Frame::Changed { request, result } => self.on_changed(request, result, turn),
            Frame::Settled { group, epoch } => {
                self.replicas.meta_mut().into_iter().for_each(|meta| meta.on_settled(group, epoch));
            }
            Frame::Segment(frame) => self.on_segment_frame(from, *frame, turn.now(), out),
            Frame::Disk(status) => self.on_disk_status(from, status, turn.now()),
            Frame::DiskLatency(report) => self.disk_stalls.on_report(from, report),
            Frame::Clocks(reports) => self.on_clock_reports(from, reports, turn.now()),
            Frame::Status(status) => self.on_status(from, status),
            _ => {}
        }
    }

    /// Handles frames for the leader of a shard.
    fn on_leader_frame(&mut self, from: NodeId, frame: Frame, turn: &mut LoopTurn, out: &mut Frames) {
        let Some(shard) = frame.shard(self.placement) else { return };
        let has_space = match &frame {
            Frame::Request { op, .. } => self.take_disk_space(disk_space::bytes_of(op)),
            // Drop the session query for lack of disk space. The gateway retries it.
            Frame::SessionQueryInTerm { client_id, .. } | Frame::SessionQueryWithAge { client_id, .. }
                if !self.may_connect(shard, client_id) =>
            {
                return;
            }
            _ => true,
        };
        let Some(replica) = self.replicas.get_mut(shard) else { return };
        let clock = replica.read_clock(turn);
        let mut node = NodeContext { turn, leaders: &self.leaders, linked: self.peers.linked(), out };
        let frame = match frame {
            Frame::Request { gateway, sequence, answered, wall, op, .. } => {
                let Some((leader, state, group)) = replica.leading_to_propose() else { return };
                group.set_full(!has_space);
                // A node's first request under a new gateway ID makes the shard drop its earlier ID. So first
                // log when each gateway was last alive, which dates its clients' will messages.
                if sequence == 1 {
                    leader.log_liveness(state, group, self.peers.contacts(), clock);
                }
                let request = GatewayRequest { from: gateway, sequence, answered, wall, op };
                return leader.on_request(group, state, request, clock);
            }
            Frame::Forward { from: shard, sequence, op, .. } => {
                let Some((leader, state, group)) = replica.leading_to_propose() else { return };
                let cx = &mut node.for_leader(state, clock.time);
                return leader.on_forward(group, from, shard, sequence, op, cx);
            }
            Frame::Expedite { .. } => return replica.group_mut().expedite(),
            frame => frame,
        };
        let Some((leader, state, group)) = replica.leading() else { return };
        let cx = &mut node.for_leader(state, clock.time);
        match frame {
            Frame::StreamQueue { session, next, .. } => leader.pushes.on_stream_queue(from, session, next),
            Frame::FlushStream { session, .. } => leader.pushes.on_flush_stream(session),
            Frame::StreamCleanQueue { gateway, next, .. } => {
                leader.pushes.on_stream_clean_queue(from, gateway, next);
            }
            Frame::Qos0PublishInTerm { session, wall: theirs, message, .. } => {
                leader.on_qos0_publish(session, message, theirs, cx);
            }
            Frame::Drained { term, sent, .. } => leader.on_drained(from, term, sent),
            Frame::UnloggedPublish { gateway, wall, answered, first, publishes, .. } => {
                let batch = UnloggedBatch { from: gateway, wall, answered, first, publishes };
                leader.on_unlogged_publishes(group, state, batch, clock);
            }
            Frame::LeaderCheckResponse { term, upto, accepts_leader, votes, .. } => {
                let Some(tracker) = leader.unlogged_in(term) else { return };
                tracker.on_leader_check_response(from, upto, LeadershipCheckReply { accepts_leader, votes });
            }
            Frame::DelegationDeclined { term, gateway, numbers, .. } => {
                let Some(tracker) = leader.unlogged_in(term) else { return };
                tracker.on_delegation_declined(gateway, &numbers);
            }
            Frame::OpenConnections { sessions, .. } => leader.on_open_connections(from, sessions, cx),
            Frame::Renew { gateway, at, .. } => leader.on_renew(gateway, at, group, cx),
            // A query of an earlier term could close the connection that sent it. The gateway repeats a
            // pending query when it learns of the new term.
            Frame::SessionQueryInTerm { term, client_id, claim } if term == leader.term() => {
                leader.takeovers.on_session_query(from, SessionQuery { client_id, claim }, cx);
            }
            Frame::SessionQueryWithAge { term, client_id, claim, age_ms, .. } if term == leader.term() => {
                let query = SessionQuery { client_id, claim };
                leader.on_query_with_age(from, query, Duration::from_millis(age_ms.into()), cx);
            }
            Frame::Confirmed { to, upto, .. } => leader.on_confirmed(to, upto, cx),
            Frame::Returned { sequence, wall: theirs, message, targets, .. } => {
                let message = convert_expiry(message, theirs, clock.time);
                leader.on_returned(sequence, &message, targets, state, clock);
            }
            Frame::Recalled { session, .. } => leader.on_recalled(from, session),
            Frame::Yielded { session } => leader.takeovers.on_yielded(from, session),
            _ => {}
        }
    }
}
