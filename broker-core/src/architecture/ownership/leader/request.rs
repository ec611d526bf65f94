//! A gateway's request at the leader: proposes it as an entry of the shard's Raft log and, once the entry is
//! applied, answers it and sends its effects to other nodes.

use super::backpressure::ThrottledResponse;
use super::qos0::publisher_of;
use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::clock::{ClockReading, convert_expiry};
use crate::architecture::ownership::peer::admin_frame::AdminFrame;
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::Term;
use crate::base::time::{Instant, WallTime};
use crate::event::Event;
use crate::probe::ProbeEvent;
use crate::raft::RaftGroup;
use crate::replication::local;
use crate::shard::backlog::BacklogOp;
use crate::shard::deadlines::TOMBSTONE_TTL;
use crate::shard::late_wills::WillOp;
use crate::shard::{
    ApplyResult, FencingToken, GatewayId, Op, RequestSender, SequenceStamp, ShardEntry, ShardState,
    SideEffect,
};

/// The content of a [`Frame::Request`].
pub(crate) struct GatewayRequest {
    pub(crate) from: GatewayId,
    pub(crate) sequence: u64,
    pub(crate) answered: u64,
    pub(crate) wall: WallTime,
    pub(crate) op: Op,
}

impl ShardLeader {
    /// Handles a gateway's request.
    pub(crate) fn on_request(
        &mut self,
        group: &mut RaftGroup,
        state: &ShardState,
        request: GatewayRequest,
        clock: ClockReading,
    ) {
        let GatewayRequest { from, sequence, answered, wall, op } = request;
        self.last_seen.insert(from, clock.now);
        // The shard applies a gateway's requests in order, so none can succeed behind a refused one.
        if self.refused.is_before(from, sequence, state.last_sequence(RequestSender::Gateway(from))) {
            return;
        }
        if self.pending.is_redundant(from, sequence) {
            return self.refused.forget(from, sequence);
        }
        let stamp = SequenceStamp { producer: RequestSender::Gateway(from), sequence, answered };
        // The request's times are on the gateway's clock, but every replica must read them as shard time.
        let op = match op {
            Op::Publish(mut publish) => {
                publish.message = convert_expiry(publish.message, wall, clock.time);
                Op::Publish(publish)
            }
            Op::RetryUnlogged { mut publish, unlogged_id } => {
                publish.message = convert_expiry(publish.message, wall, clock.time);
                Op::RetryUnlogged { publish, unlogged_id }
            }
            Op::Report(message) => Op::Report(convert_expiry(message, wall, clock.time)),
            Op::Will(WillOp::Closed { session, at, is_gateway_lost }) => {
                let at = clock.time.saturating_sub(wall.saturating_since(at));
                Op::Will(WillOp::Closed { session, at, is_gateway_lost })
            }
            op => op,
        };
        let entry = ShardEntry { at: clock.time, stamp: Some(stamp), op };
        let is_open = !self.refused.is_all() && group.pending_transfer().is_none();
        if is_open && !group.is_full() && self.propose(group, &entry, clock.now) {
            self.pending.on_proposed(from, sequence);
            self.refused.forget(from, sequence);
            group.defer_last_proposal(|| state.is_unawaited(&entry.op));
            // Other operations may hold slices of a client's read buffer, which the state must not keep alive.
            if let (Op::Publish(_), Some((index, data))) = (&entry.op, group.last_proposal()) {
                self.decoded.insert(index, data.clone(), entry);
            }
        } else {
            self.refused.note(from, sequence);
        }
    }

    pub(super) fn propose(&mut self, group: &mut RaftGroup, entry: &ShardEntry, now: Instant) -> bool {
        self.last_entry_at = now;
        let is_refused =
            (entry.stamp.is_none() && buggify!(RefuseInternalProposal)) || buggify!(RefuseProposal);
        let is_accepted = !is_refused && propose(group, entry);
        probe!(ProbeEvent::Proposed { shard: self.shard, entry: Box::new(entry.clone()), is_accepted });
        is_accepted
    }

    /// Returns whether the proposal was accepted.
    pub(crate) fn propose_backlog_op(
        &mut self,
        group: &mut RaftGroup,
        op: BacklogOp,
        clock: ClockReading,
    ) -> bool {
        self.propose(
            group,
            &ShardEntry { at: clock.time, stamp: None, op: Op::Backlog(Box::new(op)) },
            clock.now,
        )
    }

    /// Handles an applied entry: answers the gateway or shard that requested it, and sends its
    /// effects.
    pub(crate) fn on_applied(
        &mut self,
        term: Term,
        entry: &ShardEntry,
        verdict: ApplyResult,
        effects: &mut Vec<SideEffect>,
        cx: &mut LeaderContext<'_>,
    ) {
        // An entry of this term follows all committed entries of earlier leaders.
        if !self.serves && term == self.term && cx.state.level() >= FeatureLevel::OLDEST_SERVED {
            self.begin(cx);
            cx.turn.event(Event::Leading { shard: self.shard, term: self.term.0 });
        }
        match &entry.op {
            Op::Tick => self.tick_proposed = false,
            Op::Suspension(op) if term == self.term => self.suspicions.on_applied(op),
            Op::GatewayLost(lost) => {
                cx.turn.event(Event::GatewayDropped { shard: self.shard, node: lost.node });
            }
            // The client's delivery progress advances the send window, so more of its queue can be
            // sent.
            op @ (Op::Progress { .. } | Op::ProgressBatch(_)) => {
                self.pushes.schedule(op.progress().map(|(session, _)| session.session_id));
            }
            _ if entry.op.subscribes_clean() => self.unlogged.note_subscription(),
            Op::CleanProgress { .. } => {
                self.pushes.schedule_clean_queues(entry.stamp.and_then(|stamp| stamp.producer.gateway()));
            }
            _ => {}
        }
        if let ApplyResult::Attached { session, .. } = &verdict {
            self.recent_attaches.on_attached(session.session_id, cx.clock.now);
        }
        // Evict the old connection before answering the new one.
        for effect in effects.extract_if(.., |effect| matches!(effect, SideEffect::Evicted { .. })) {
            self.dispatch_effect(effect, &entry.op, cx);
        }
        let is_outdated = self.is_stale_publish(entry) || term != self.term;
        if is_outdated {
            // Drop QoS 0 messages that an earlier leader may have delivered, or that would arrive
            // after newer messages of the same publisher.
            effects
                .retain(|effect| !matches!(effect, SideEffect::Live { .. } | SideEffect::Qos0Publish { .. }));
        }
        // Send QoS 0 messages before the answer. Otherwise a subscriber that this entry adds would
        // receive them both live and as retained messages.
        for effect in effects.extract_if(.., |effect| matches!(effect, SideEffect::Live { .. })) {
            self.dispatch_effect(effect, &entry.op, cx);
        }
        match entry.stamp {
            Some(SequenceStamp { producer: RequestSender::Gateway(from), sequence, .. }) => {
                self.pending.on_applied(from);
                match entry.op.publish().and_then(|_| self.congested_clean_queue(effects, cx.state)) {
                    Some(clean_queue) => self
                        .throttled
                        .entry(clean_queue)
                        .or_default()
                        .push(ThrottledResponse { to: from, sequence, verdict }),
                    None => self.answer(from, sequence, verdict, cx),
                }
            }
            Some(SequenceStamp { producer: RequestSender::Shard(from), .. }) => {
                self.outboxes.confirm(from, cx);
            }
            None => {}
        }
        self.push_retained_qos0(&entry.op, effects, cx);
        self.discard_overtaken_qos0(&entry.op, effects, cx.state);
        for effect in effects.drain(..) {
            self.dispatch_effect(effect, &entry.op, cx);
        }
    }

    /// Whether the entry is a stale publish: a later connection of the same client has already
    /// published to this shard. The leader must check this itself, because that later publish may
    /// have been a QoS 0 message without a log entry.
    fn is_stale_publish(&mut self, entry: &ShardEntry) -> bool {
        let Some(publish) = entry.op.publish() else { return false };
        let is_stale = !self.publisher_fencing.admit(
            &publish.message.publisher,
            publish.session,
            entry.at,
            TOMBSTONE_TTL,
        );
        if !is_stale {
            self.unlogged.admit_publisher(publish.session);
        }
        is_stale
    }

    /// Marks this leader as ready for requests and announces it to the other nodes.
    fn begin(&mut self, cx: &mut LeaderContext<'_>) {
        marker!(LeaderServing);
        self.serves = true;
        // The previous leader's node may have failed. Log that before the gateways resend their publishes.
        self.suspicions.is_stale = true;
        self.since = cx.clock.now;
        self.reconnect_buffer.on_term_started(cx.clock.now);
        self.recent_attaches.on_term_started(cx.clock.now);
        self.outboxes.schedule(cx.state.outbox_shards());
        // The filters come first, so that a gateway has them before it sends QoS 0.
        self.announce_recorded_filters(cx);
        self.announce(cx);
    }

    /// Announces this leader to all connected nodes, itself included.
    pub(super) fn announce(&self, cx: &mut LeaderContext<'_>) {
        for member in cx.linked {
            let frame = Frame::LeaderAnnouncement { shard: self.shard, term: self.term };
            cx.out.push(OutgoingFrame { to: *member, frame });
        }
    }

    fn answer(
        &mut self,
        gateway: GatewayId,
        sequence: u64,
        verdict: ApplyResult,
        cx: &mut LeaderContext<'_>,
    ) {
        // A SUBACK, for example, waits until the shards of its filters have applied the routes. Otherwise a
        // publish after it could miss the subscriber.
        let awaits = cx
            .state
            .cached_response(RequestSender::Gateway(gateway), sequence)
            .map_or(&[][..], |kept| &kept.awaits);
        self.outboxes.note_awaited(awaits);
        let is_met = |condition| self.outboxes.is_confirmed(condition, cx.state);
        if !self.waiting.hold((gateway, sequence), awaits.to_vec(), &is_met) {
            self.push_answer(gateway, sequence, verdict, cx);
        }
    }

    /// Sends the answer to a gateway's request. If the answer confirms an attach, but the
    /// connection lost its session while the answer was delayed, an `Evicted` frame follows. The
    /// gateway ignored any earlier `Evicted`, because it did not know the fencing token yet.
    pub(super) fn push_answer(
        &self,
        gateway: GatewayId,
        sequence: u64,
        verdict: ApplyResult,
        cx: &mut LeaderContext<'_>,
    ) {
        let attached = match &verdict {
            ApplyResult::Attached { session, .. } => Some(*session),
            _ => None,
        };
        let to = gateway.node;
        if let Some(session) = attached
            && let Some(exchanges) = cx.state.restored_exchanges(session.session_id).cloned()
        {
            let frame = Frame::Admin(Box::new(AdminFrame::Exchanges { session, exchanges }));
            cx.out.push(OutgoingFrame { to, frame });
        }
        let frame = Frame::Answer { shard: self.shard, gateway, sequence, verdict };
        cx.out.push(OutgoingFrame { to, frame });
        if let Some(session) = attached.filter(|session| !is_current_token(gateway, *session, cx.state)) {
            cx.out.push(OutgoingFrame { to, frame: Frame::Evicted { session } });
        }
    }

    fn dispatch_effect(&mut self, effect: SideEffect, op: &Op, cx: &mut LeaderContext<'_>) {
        match effect {
            // `subscribers` is empty for QoS 1 and 2, which are delivered through the queues.
            SideEffect::Live { message, subscriber_gateways: subscribers } => {
                self.push_live(&message, publisher_of(op, &message), &subscribers, cx.state.time(), cx.out);
            }
            SideEffect::Ready(session) => self.pushes.schedule([session]),
            SideEffect::Bound(session) => self.pushes.schedule([session.session_id]),
            SideEffect::Unbound { session, gateway: left } => {
                self.reconnect_buffer.on_connection_left(session, left, cx.turn.now());
                self.pushes.on_unbound(session);
            }
            SideEffect::CleanReady(clean_queue) => self.pushes.schedule_clean_queues([clean_queue]),
            SideEffect::Forward { to } => self.outboxes.schedule([to]),
            SideEffect::Qos0Publish { .. } => self.push_qos0(effect, op, cx),
            SideEffect::Evicted { session, gateway } => {
                cx.out.push(OutgoingFrame { to: gateway.node, frame: Frame::Evicted { session } });
            }
            SideEffect::RetainedPending { session, gateway, end } => {
                let frame = Frame::RetainedPending { shard: self.shard, session, end };
                cx.out.push(OutgoingFrame { to: gateway.node, frame });
            }
            SideEffect::Ended { client_id, why, .. } => cx.turn.event(Event::SessionEnded { client_id, why }),
            SideEffect::WillSent { client_id } => cx.turn.event(Event::WillSent { client_id }),
            SideEffect::Refused { queue } => cx.turn.event(Event::PublishRefused { queue }),
            // Nothing to do: every replica, including this one, logs dropped messages when it
            // applies the entry. Only a single-shard node needs the removed retained messages.
            SideEffect::Dropped { .. }
            | SideEffect::BacklogDropped { .. }
            | SideEffect::WillSuperseded(_)
            | SideEffect::RetainedRemoved { .. } => {}
        }
    }
}

/// Whether `session` identifies the current connection of its session, and that connection is on
/// `gateway`.
fn is_current_token(gateway: GatewayId, session: FencingToken, state: &ShardState) -> bool {
    let record = state.session(session.session_id);
    record.is_some_and(|record| record.fencing_token() == session && record.gateway == Some(gateway))
}

/// Proposes an entry. Returns false if the Raft group refuses it.
pub(crate) fn propose(group: &mut RaftGroup, entry: &ShardEntry) -> bool {
    let data = local::encode_entry_in(&mut group.arena, entry);
    group.propose(data).is_ok()
}
