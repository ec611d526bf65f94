//! Delivers QoS 0 messages to connected subscribers, without storing them in a queue.

use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::clock::{ClockReading, convert_expiry};
use crate::architecture::ownership::peer::frame::{
    Frame, Frames, OutgoingFrame, Qos0Sequence, VolatileTarget,
};
use crate::base::ids::{NodeId, Position};
use crate::base::time::WallTime;
use crate::codec::QoS;
use crate::event::DropReason;
use crate::gateway::outbound::deliver::drop_event;
use crate::message::Message;
use crate::shard::deadlines::TOMBSTONE_TTL;
use crate::shard::queue::Slot;
use crate::shard::{Attachment, Effect, GatewayId, Op, Participant, PeerOp, Publish, ShardState};
use std::collections::BTreeMap;
use std::rc::Rc;

impl ShardLeader {
    fn next_qos0_sequence(&mut self) -> Qos0Sequence {
        self.qos0_sent += 1;
        Qos0Sequence { term: self.term, number: self.qos0_sent }
    }

    pub(super) fn push_live(
        &mut self,
        message: &Rc<Message>,
        subscribers: &[GatewayId],
        time: WallTime,
        out: &mut Frames,
    ) {
        let place = self.next_qos0_sequence();
        for gateway in subscribers {
            let frame = Frame::VolatilePush {
                shard: self.shard,
                place,
                wall: time,
                message: message.clone(),
                live: true,
                targets: Vec::new(),
            };
            out.push(OutgoingFrame { to: gateway.node, frame });
        }
    }

    /// Sends or buffers a QoS 0 message that an applied entry has produced for one session.
    pub(super) fn push_volatile(&mut self, effect: Effect, cx: &mut LeaderContext<'_>) {
        let Effect::Volatile { session, message, retain, subscription_ids } = effect else { return };
        let Some((session, to)) = self.pushes.locate_for_qos0(session, cx.state) else { return };
        let place = self.next_qos0_sequence();
        let target = VolatileTarget { session, retain, subscription_ids };
        match to.filter(|_| !self.reconnect_buffer.must_buffer(session.incarnation)) {
            Some(to) => {
                let (shard, wall, targets) = (self.shard, cx.state.time(), vec![target]);
                let frame = Frame::VolatilePush { shard, place, wall, message, live: false, targets };
                cx.out.push(OutgoingFrame { to, frame });
            }
            None => {
                let clock = ClockReading { time: cx.state.time(), ..cx.clock };
                self.reconnect_buffer.keep(place, message, target, clock);
            }
        }
    }

    /// Sends the retained messages that `op` delivers with QoS 0 for a new subscription, and removes them
    /// from `effects`. The gateway requests the session's queue only after the SUBACK, and the reconnect
    /// buffer would drop most of them until then.
    pub(super) fn push_retained_qos0(
        &mut self,
        op: &Op,
        effects: &mut Vec<Effect>,
        cx: &mut LeaderContext<'_>,
    ) {
        let (&Op::Subscribe { session, .. } | &Op::Peer(PeerOp::Route { attachment: session, .. })) = op
        else {
            return;
        };
        // The gateway knows this connection, because it has routed the connection's SUBSCRIBE.
        let participant = cx.state.participant(session.incarnation).filter(|it| it.is_bound(session));
        let Some(bound) = participant.and_then(|participant| participant.bound) else { return };
        if self.reconnect_buffer.must_buffer(session.incarnation) {
            return;
        }
        let is_own = |effect: &mut Effect| matches!(effect, Effect::Volatile { session: to, .. } if *to == session.incarnation);
        for effect in effects.extract_if(.., is_own) {
            let Effect::Volatile { message, retain, subscription_ids, .. } = effect else { continue };
            let (shard, place, wall) = (self.shard, self.next_qos0_sequence(), cx.state.time());
            let targets = vec![VolatileTarget { session, retain, subscription_ids }];
            let frame = Frame::VolatilePush { shard, place, wall, message, live: false, targets };
            cx.out.push(OutgoingFrame { to: bound.gateway.node, frame });
        }
    }

    /// Drops the buffered messages that the publish `op` would overtake through the sessions' queues. Such
    /// messages exist only just after queueing of QoS 0 has begun.
    pub(super) fn discard_overtaken_qos0(&mut self, op: &Op, effects: &[Effect], state: &ShardState) {
        let Some(publish) = op.publish().filter(|publish| publish.message.queues_qos0()) else { return };
        for effect in effects {
            if let Effect::Ready(session) = effect
                && self.reconnect_buffer.must_buffer(*session)
                && state.participant(*session).is_some_and(ends_with_qos0)
            {
                self.reconnect_buffer.discard(*session, &publish.message.topic);
            }
        }
    }

    /// Delivers a QoS 0 publish without RETAIN to all connected subscribers, bypassing the log.
    pub(crate) fn on_volatile(
        &mut self,
        session: Attachment,
        message: Rc<Message>,
        wall: WallTime,
        cx: &mut LeaderContext<'_>,
    ) {
        // Drop a delayed message from an earlier connection of the publisher.
        if !self.publisher_fencing.admit(&message.publisher, session, cx.clock.time, TOMBSTONE_TTL) {
            return cx.turn.event(drop_event(None, &message, DropReason::InTransit));
        }
        self.rotation = self.rotation.wrapping_add(1);
        let message = convert_expiry(message, wall, cx.clock.time);
        let place = self.next_qos0_sequence();
        let mut nodes: BTreeMap<NodeId, (bool, Vec<VolatileTarget>)> = BTreeMap::new();
        let (buffer, pushes) = (&mut self.reconnect_buffer, &self.pushes);
        cx.state.route_volatile(&message, self.rotation, |effect| {
            let Effect::Volatile { session, retain, subscription_ids, .. } = effect else { return };
            let Some((session, to)) = pushes.locate_for_qos0(session, cx.state) else { return };
            let target = VolatileTarget { session, retain, subscription_ids };
            match to.filter(|_| !buffer.must_buffer(session.incarnation)) {
                Some(to) => nodes.entry(to).or_default().1.push(target),
                None => buffer.keep(place, message.clone(), target, cx.clock),
            }
        });
        for gateway in cx.state.subscriber_gateways(&message.topic) {
            nodes.entry(gateway.node).or_default().0 = true;
        }
        for (to, (live, targets)) in nodes {
            let (shard, message) = (self.shard, message.clone());
            let frame = Frame::VolatilePush { shard, place, wall: cx.clock.time, message, live, targets };
            cx.out.push(OutgoingFrame { to, frame: with_publisher(frame, session) });
        }
    }
}

/// Whether the newest message in a session's queue is delivered with QoS 0.
fn ends_with_qos0(participant: &Participant) -> bool {
    let mut last = participant.queue.scan(Position(participant.queue.tail().0.saturating_sub(1)));
    matches!(last.next(), Some((_, Slot::Waiting(queued))) if queued.qos == QoS::AtMostOnce)
}

/// Adds the publisher's connection to a `VolatilePush`.
fn with_publisher(frame: Frame, publisher: Attachment) -> Frame {
    match frame {
        Frame::VolatilePush { shard, place, wall, message, live, targets } => {
            Frame::VolatilePushFrom { publisher, shard, place, wall, message, live, targets }
        }
        frame => frame,
    }
}

/// Adds the publisher's connection to the QoS 0 frames of `publish` in `out`, from index `first` on. Other
/// frames are skipped, because the same entry may also have published other clients' will messages.
pub(super) fn name_publisher(publish: &Publish, out: &mut Frames, first: usize) {
    let is_own = |frame: &Frame| matches!(frame, Frame::VolatilePush { message, .. } if message.publisher == publish.message.publisher);
    if !out[first..].iter().any(|one| is_own(&one.frame)) {
        return;
    }
    for OutgoingFrame { to, frame } in out.split_off(first) {
        let frame = if is_own(&frame) { with_publisher(frame, publish.session) } else { frame };
        out.push(OutgoingFrame { to, frame });
    }
}
