//! Sends frames to peers, and dispatches incoming frames to their handlers.

use super::frame::push_batch::PushBatch;
use super::frame::{AnswerCondition, Frame, HubItem, OutgoingFrame, UnloggedMessage};
use super::frame_view::{frame_above_level, rejected_raft_message};
use super::link_frame::Lane;
use crate::architecture::ownership::clock::{convert_expiry, convert_item_expiry};
use crate::architecture::ownership::leader::SessionQuery;
use crate::architecture::ownership::replica::ShardReplica;
use crate::architecture::ownership::validate::is_valid_directory;
use crate::architecture::ownership::{Ownership, disk_space};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, ShardId, Term};
use crate::base::time::{Instant, WallTime};
use crate::event::Event;
use crate::gateway::Gateway;
use crate::gateway::hub::DeliveryPath;
use crate::membership::{Directory, META};
use crate::probe::Probe;
use crate::raft::{RaftGroup, StepError};
use crate::shard::UnloggedPublishId;
use std::collections::BTreeMap;

/// The frame buffer is reused only while its capacity is at most this many frames.
const FRAME_BUFFER_CAPACITY_MAX: usize = 64;

impl Ownership {
    /// Takes the reusable buffer for outgoing frames.
    pub(in crate::architecture::ownership) fn take_frame_buffer(&mut self) -> Vec<OutgoingFrame> {
        std::mem::take(&mut self.frame_buffer)
    }

    /// Sends `frames`, and keeps the emptied buffer for reuse.
    #[inline]
    pub(in crate::architecture::ownership) fn send(
        &mut self,
        mut frames: Vec<OutgoingFrame>,
        gateway: &mut Gateway,
    ) {
        // Most calls have nothing to send.
        if !frames.is_empty() {
            self.send_each(&mut frames, gateway);
        }
        if (self.frame_buffer.capacity()..=FRAME_BUFFER_CAPACITY_MAX).contains(&frames.capacity()) {
            self.frame_buffer = frames;
        }
    }

    /// Sends the frames for peers, and queues the loopback frames. Frames are large, so those for
    /// peers are encoded by reference instead of being moved out of the buffer.
    fn send_each(&mut self, frames: &mut Vec<OutgoingFrame>, gateway: &mut Gateway) {
        let mut has_loopback = false;
        let supports_batches = self.directory.level() >= FeatureLevel::FRAME_BATCHES;
        let merges_pushes = supports_batches
            && frames.iter().filter(|one| matches!(one.frame, Frame::Push { .. })).nth(1).is_some();
        let mut by_peer: BTreeMap<NodeId, Vec<&Frame>> = BTreeMap::new();
        for OutgoingFrame { to, frame } in &*frames {
            probe!(frame.view(self.placement).map(|frame| Probe::FrameSent {
                to: *to,
                is_link_up: *to == self.node || self.up.contains(to),
                frame
            }));
            probe!(frame_above_level(*to, frame, self.peer_levels.get(to).copied(), self.directory.level()));
            if supports_batches {
                self.piggyback.pacer.observe(frame, gateway.now());
            }
            if *to == self.node {
                has_loopback = true;
            } else if self.up.contains(to) && merges_pushes {
                by_peer.entry(*to).or_default().push(frame);
            } else if self.up.contains(to) {
                self.transmit(*to, frame, gateway);
            }
        }
        for (to, frames) in by_peer {
            let mut rest = &frames[..];
            while let Some(first) = rest.first() {
                let (count, batch) = PushBatch::merge(rest).unzip();
                self.transmit(to, batch.as_ref().unwrap_or(first), gateway);
                rest = &rest[count.unwrap_or(1)..];
            }
        }
        if has_loopback {
            self.loopback.extend(frames.drain(..).filter(|one| one.to == self.node).map(|one| one.frame));
        }
        frames.clear();
    }

    pub(in crate::architecture::ownership) fn on_frame(
        &mut self,
        from: NodeId,
        frame: Frame,
        gateway: &mut Gateway,
    ) {
        probe!(frame.view(self.placement).map(|frame| Probe::FrameReceived { from, frame }));
        let mut out = self.take_frame_buffer();
        let (now, wall) = (gateway.now(), gateway.wall());
        match frame {
            Frame::Raft { shard, message } if !self.admit_raft_message(shard, &message) => {}
            Frame::Raft { shard, message } if self.absorb_heartbeat_response(from, shard, &message, now) => {}
            Frame::Disk(status) => self.on_disk_status(from, status, now),
            Frame::Raft { shard, message } => {
                let taken = match shard {
                    META => self.meta_mut().map_or(Ok(()), |meta| meta.group.step(from, &message)),
                    _ => self.replicas.get_mut(shard).map_or(Ok(()), |replica| replica.step(from, &message)),
                };
                match taken {
                    Ok(()) => {
                        audit!(self.group(shard).map_or(Ok(()), |group| group.audit_vote(from, &message)));
                    }
                    Err(StepError::Diverged { index }) => {
                        self.group_mut(shard).into_iter().for_each(RaftGroup::quarantine);
                        gateway.event(Event::ReplicaDiverged { shard, leader: from, index: index.0 });
                    }
                    Err(error) => {
                        probe!(rejected_raft_message(from, shard, &message, error));
                        gateway.event(Event::PeerFrameRefused { peer: from });
                    }
                }
            }
            Frame::LeaderAnnouncement { shard, term } => {
                let known =
                    |node: &Self| if shard == META { node.meta_leader } else { node.leader_of(shard) };
                let before = known(self);
                self.on_leader_announced(from, shard, term, gateway, &mut out);
                probe!(Probe::LeaderAnnounced { group: shard, from, term, before, after: known(self) });
            }
            Frame::Answer { shard, gateway: addressee, sequence, verdict } => {
                self.shard_client.on_answer(shard, addressee, sequence, verdict, gateway, &mut out);
            }
            Frame::FeedStart { shard, session, base, sent } => {
                gateway.open_shard_queue(session, shard, base, sent);
            }
            Frame::Push { shard, session, wall: theirs, first, end, items } => {
                let items = items.into_iter().map(|item| convert_item_expiry(item, theirs, wall)).collect();
                gateway.cache_queue_items(session, shard, first, end, items);
            }
            Frame::HubPush { shard, gateway: addressee, wall: theirs, first, mut items } => {
                for item in &mut items {
                    item.message = item.message.take().map(|message| convert_expiry(message, theirs, wall));
                }
                self.shard_client.on_hub_push(shard, addressee, first, items, gateway);
            }
            Frame::VolatilePush { shard, place, wall: theirs, message, live, targets } => {
                // Drop frames from a previous leader, which could arrive after those of the current
                // one.
                if self.leader_of(shard).0 == Some(from) {
                    let message = convert_expiry(message, theirs, wall);
                    let targets = self.shard_client.on_volatile(shard, &message, live, targets, gateway);
                    if !targets.is_empty() {
                        marker!(Qos0Returned);
                        let frame = Frame::Returned { shard, place, wall, message, targets };
                        out.push(OutgoingFrame { to: from, frame });
                    }
                }
            }
            Frame::VolatilePushFrom { publisher, shard, place, wall: theirs, message, live, targets } => {
                if self.leader_of(shard).0 == Some(from)
                    && self.shard_client.admit_qos0(shard, &message.publisher, publisher, wall)
                {
                    let frame = Frame::VolatilePush { shard, place, wall: theirs, message, live, targets };
                    self.on_frame(from, frame, gateway);
                }
            }
            Frame::UnloggedAnswer { shard, gateway: addressee, mut answers, provided } => {
                let (accepts_leader, votes) = match provided {
                    None => (true, true),
                    Some(AnswerCondition { term, votes: must_vote }) => {
                        let (accepts_leader, votes) = self.follows(shard, from, term);
                        (accepts_leader, votes || !must_vote)
                    }
                };
                if !votes {
                    answers.iter_mut().for_each(|(_, answer)| *answer = None);
                }
                // If the leader has changed, the publishes are retried with the new leader.
                if accepts_leader {
                    self.shard_client.on_unlogged_answers(shard, addressee, answers, gateway);
                }
            }
            Frame::HubPushRetry {
                shard,
                gateway: addressee,
                wall: theirs,
                position,
                message,
                unlogged_id,
            } => {
                let message = (!self.shard_client.unlogged_dedup.has(shard, unlogged_id))
                    .then(|| convert_expiry(message, theirs, wall));
                marker!(UnloggedRetryDeduplicated, if message.is_none());
                self.shard_client.on_hub_push(
                    shard,
                    addressee,
                    position,
                    vec![HubItem { message, tag: None }],
                    gateway,
                );
            }
            // Drop frames from a previous leader, which could arrive after those of the current
            // one.
            Frame::UnloggedPush { shard, term, wall: theirs, from: gateways, messages } => {
                if self.leader_of(shard) == (Some(from), term) {
                    for (publisher, answered) in &gateways {
                        self.shard_client.unlogged_dedup.forget(shard, *publisher, *answered);
                    }
                    for UnloggedMessage { from, number, message } in messages {
                        let unlogged_id =
                            UnloggedPublishId { gateway: gateways[usize::from(from)].0, number };
                        if self.shard_client.unlogged_dedup.note(shard, unlogged_id) {
                            gateway.deliver_from_shard(
                                shard,
                                DeliveryPath::Passing,
                                &convert_expiry(message, theirs, wall),
                                true,
                            );
                        }
                    }
                }
            }
            Frame::LeaderCheck { shard, term, upto } => {
                let (accepts_leader, votes) = self.follows(shard, from, term);
                if accepts_leader || votes {
                    let frame = Frame::LeaderCheckResponse { shard, term, upto, accepts_leader, votes };
                    out.push(OutgoingFrame { to: from, frame });
                }
            }
            Frame::DelegateAnswer { shard, term, upto, gateway: addressee, numbers } => {
                let (to, frame) = if self.follows(shard, from, term) == (true, true)
                    && self.up.contains(&addressee.node)
                    && !buggify!(DeclineDelegation)
                {
                    self.vouched.insert((from, shard), (term, upto));
                    let answers = numbers.into_iter().map(|number| (number, Some(true))).collect();
                    (
                        addressee.node,
                        Frame::UnloggedAnswer { shard, gateway: addressee, answers, provided: None },
                    )
                } else {
                    (from, Frame::DelegationDeclined { shard, term, gateway: addressee, numbers })
                };
                out.push(OutgoingFrame { to, frame });
            }
            // Confirm at once: lanes are ordered, so the gateway has already handled the leader's
            // earlier QoS 0 messages and sent the undeliverable ones back.
            Frame::Recall { shard, session } => {
                out.push(OutgoingFrame { to: from, frame: Frame::Recalled { shard, session } });
            }
            Frame::SessionResponse { client_id, last, .. } => {
                self.shard_client.on_session_response(&client_id, None, last, gateway);
            }
            Frame::UserSessionResponse { client_id, user, last, .. } => {
                self.shard_client.on_session_response(&client_id, Some(&user), last, gateway);
            }
            Frame::Evicted { session } => self.shard_client.evict(session, gateway),
            Frame::Yield { session } => self.shard_client.on_yield(session, from, gateway),
            Frame::Renewed { shard, gateway: addressee, at, last } => {
                let has_overtaken = self.links.was_in_transit(from, Lane::ToLeader(shard), at);
                self.shard_client.on_renewed(shard, addressee, (at, now), last, has_overtaken);
                if addressee.life == self.log.boot_epoch() {
                    self.piggyback.pacer.on_round_trip(from, now.saturating_since(at));
                }
            }
            Frame::Directory(directory) => self.on_directory(*directory, gateway, &mut out),
            Frame::EncodedDirectory(directory) => match Directory::decode(&directory) {
                Ok(directory) if self.is_founded_differently(&directory, gateway) => self.exclude(from),
                Ok(directory) if is_valid_directory(&directory) => {
                    self.on_directory(directory, gateway, &mut out);
                }
                _ => gateway.event(Event::PeerFrameRefused { peer: from }),
            },
            Frame::Change { request, change } => {
                self.meta_mut().into_iter().for_each(|meta| meta.on_change(from, request, change.clone()));
            }
            Frame::Changed { request, result } => self.on_changed(request, result, gateway),
            Frame::Settled { group, epoch } => {
                self.meta_mut().into_iter().for_each(|meta| meta.on_settled(group, epoch));
            }
            Frame::Admin(frame) => self.on_admin_frame(from, *frame, gateway, &mut out),
            Frame::Segment(frame) => self.on_segment_frame(from, *frame, now, &mut out),
            Frame::DiskLatency(report) => self.disk_stalls.on_report(from, report),
            Frame::FeedFlushed { shard, session } => gateway.on_feed_flushed(session, shard),
            Frame::Status(status) => self.on_status(from, status),
            Frame::CoalescedHeartbeat { shards, meta } => {
                self.on_coalesced_heartbeat_frame(from, shards, meta)
            }
            Frame::SessionQueryInTerm { term, client_id, claim } => {
                let shard = self.placement.session_shard(&client_id);
                let serving = self.replicas.get(shard).and_then(ShardReplica::serving_since);
                // The gateway repeats a pending query when it learns of the new term.
                let is_stale = serving.is_some_and(|serving| serving != Term(term));
                if !is_stale {
                    let query = Frame::UserSessionQuery { shard, client_id, claim };
                    self.on_leader_frame(from, query, (now, wall), &mut out);
                }
            }
            frame => self.on_leader_frame(from, frame, (now, wall), &mut out),
        }
        self.send(out, gateway);
    }

    /// The last known leader of the shard, and the highest term that a leader has announced.
    fn leader_of(&self, shard: ShardId) -> (Option<NodeId>, u64) {
        self.leaders.get(usize::from(shard.0)).copied().unwrap_or_default()
    }

    /// Returns whether this node's gateway accepts `leader` as the shard's leader in `term`, and
    /// whether this node has a replica that has not seen a later term.
    fn follows(&self, shard: ShardId, leader: NodeId, term: u64) -> (bool, bool) {
        let replica = self.replicas.get(shard);
        let votes = replica.is_some_and(|replica| replica.group().term() <= Term(term));
        (self.leader_of(shard) == (Some(leader), term), votes)
    }

    /// Sends each shard leader the deferred confirmation that this node still follows it. The
    /// leader requested the confirmation with a `DelegateAnswer` frame.
    pub(in crate::architecture::ownership) fn flush_vouch_confirmations(
        &mut self,
        out: &mut Vec<OutgoingFrame>,
    ) {
        for ((to, shard), (term, upto)) in std::mem::take(&mut self.vouched) {
            out.push(OutgoingFrame {
                to,
                frame: Frame::LeaderCheckResponse { shard, term, upto, accepts_leader: true, votes: true },
            });
        }
    }

    fn on_leader_announced(
        &mut self,
        from: NodeId,
        shard: ShardId,
        term: u64,
        gateway: &mut Gateway,
        out: &mut Vec<OutgoingFrame>,
    ) {
        if shard == META {
            if self.meta_leader.1 <= term {
                self.meta_leader = (Some(from), term);
                self.send_pending_changes(out);
            }
            return;
        }
        let Some(known) = self.leaders.get_mut(usize::from(shard.0)).filter(|(_, latest)| *latest <= term)
        else {
            return;
        };
        *known = (Some(from), term);
        self.shard_client.on_leader_announced(from, shard, term, gateway, out);
        for (_, replica) in self.replicas.iter_mut() {
            if let Some((leader, ..)) = replica.leading() {
                leader.on_leader_announced(shard);
            }
        }
    }

    /// Handles frames for the leader of a shard.
    fn on_leader_frame(
        &mut self,
        from: NodeId,
        frame: Frame,
        (now, wall): (Instant, WallTime),
        out: &mut Vec<OutgoingFrame>,
    ) {
        let has_space = match &frame {
            Frame::Request { op, .. } => self.take_disk_space(disk_space::bytes_of(op)),
            // Drop the session query for lack of disk space. The gateway retries it.
            Frame::SessionQuery { shard, client_id } | Frame::UserSessionQuery { shard, client_id, .. }
                if !self.may_connect(*shard, client_id) =>
            {
                return;
            }
            _ => true,
        };
        let Some(replica) = frame.shard().and_then(|shard| self.replicas.get_mut(shard)) else { return };
        let time = replica.time(now, wall);
        let frame = match frame {
            Frame::Request { gateway, sequence, answered, wall: theirs, op, .. } => {
                let Some((leader, state, group)) = replica.leading_to_propose() else { return };
                group.set_full(!has_space);
                // The first request under a new gateway ID drops the node's earlier ID.
                if sequence == 1 {
                    leader.log_liveness(state, group, &self.contacts, (time, now));
                }
                return leader.on_request(group, state, gateway, (sequence, answered), theirs, op, time, now);
            }
            Frame::Forward { from: shard, sequence, op, .. } => {
                let Some((leader, state, group)) = replica.leading_to_propose() else { return };
                return leader.on_forward(group, state, from, shard, sequence, op, (time, now), out);
            }
            frame => frame,
        };
        let Some((leader, state, group)) = replica.leading() else { return };
        match frame {
            Frame::Feed { session, next, .. } => leader.on_feed(from, session, next),
            Frame::FlushFeed { session, .. } => leader.on_flush_feed(session),
            Frame::HubFeed { gateway, next, .. } => leader.on_hub_feed(from, gateway, next),
            Frame::Volatile { session, wall: theirs, message, .. } => {
                leader.on_volatile(session, message, theirs, (time, now), state, out);
            }
            Frame::VolatileInTerm { term, session, wall: theirs, message, .. }
                if Term(term) == group.term() =>
            {
                leader.on_volatile(session, message, theirs, (time, now), state, out);
            }
            Frame::UnloggedPublish { gateway, wall: theirs, answered, first, publishes, .. } => {
                leader.on_unlogged_publishes(
                    group,
                    state,
                    gateway,
                    (answered, first, publishes),
                    theirs,
                    (time, now),
                );
            }
            Frame::LeaderCheckResponse { term, upto, accepts_leader, votes, .. } => {
                leader.on_leader_check_response(from, (term, upto), (accepts_leader, votes));
            }
            Frame::DelegationDeclined { term, gateway, numbers, .. } => {
                leader.on_delegation_declined(term, gateway, &numbers);
            }
            Frame::OpenConnections { sessions, .. } => leader.on_open_connections(from, sessions, state, out),
            Frame::Renew { gateway, at, .. } => leader.on_renew(gateway, at, state, group, now, out),
            Frame::SessionQuery { client_id, .. } => {
                let query = SessionQuery { client_id, claim: None };
                leader.on_session_query(from, query, state, &self.linked, now, out);
            }
            Frame::UserSessionQuery { client_id, claim, .. } => {
                let query = SessionQuery { client_id, claim: Some(claim) };
                leader.on_session_query(from, query, state, &self.linked, now, out);
            }
            Frame::Confirmed { to, upto, .. } => leader.on_confirmed(to, upto, state, now, out),
            Frame::Returned { place, wall: theirs, message, targets, .. } => {
                let message = convert_expiry(message, theirs, time);
                leader.on_returned(place, &message, targets, state, (time, now));
            }
            Frame::Recalled { session, .. } => leader.on_recalled(from, session),
            Frame::Yielded { session } => leader.on_yielded(from, session),
            _ => {}
        }
    }
}
