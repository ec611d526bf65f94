//! Delivers QoS 0 messages to connected subscribers, without storing them in a queue.

use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::clock::{ClockReading, convert_expiry};
use crate::architecture::ownership::peer::frame::{
    Frame, Frames, OutgoingFrame, Qos0Recipient, Qos0Sequence,
};
use crate::base::ids::{NodeId, QueuePos};
use crate::base::time::WallTime;
use crate::codec::QoS;
use crate::event::DropReason;
use crate::gateway::outbound::deliver::drop_event;
use crate::message::Message;
use crate::shard::deadlines::TOMBSTONE_TTL;
use crate::shard::queue::QueueSlot;
use crate::shard::{CrossShardOp, FencingToken, GatewayId, Op, SessionShardState, ShardState, SideEffect};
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
        publisher: Option<FencingToken>,
        subscribers: &[GatewayId],
        time: WallTime,
        out: &mut Frames,
    ) {
        let sequence = self.next_qos0_sequence();
        for gateway in subscribers {
            let frame = Frame::Qos0Push {
                shard: self.shard,
                sequence,
                wall: time,
                message: message.clone(),
                live: true,
                targets: Vec::new(),
            };
            out.push(OutgoingFrame { to: gateway.node, frame: with_publisher(frame, publisher) });
        }
    }

    /// Sends or buffers a QoS 0 message that an applied entry has produced for one session.
    pub(super) fn push_qos0(&mut self, effect: SideEffect, op: &Op, cx: &mut LeaderContext<'_>) {
        let SideEffect::Qos0Publish { session, message, retain, subscription_ids } = effect else { return };
        let Some((session, to)) = self.pushes.locate_for_qos0(session, cx.state) else { return };
        let (sequence, publisher) = (self.next_qos0_sequence(), publisher_of(op, &message));
        let target = Qos0Recipient { session, retain, subscription_ids };
        match to.filter(|_| !self.reconnect_buffer.must_buffer(session.session_id)) {
            Some(to) => {
                let (shard, wall, targets) = (self.shard, cx.state.time(), vec![target]);
                let frame = Frame::Qos0Push { shard, sequence, wall, message, live: false, targets };
                cx.out.push(OutgoingFrame { to, frame: with_publisher(frame, publisher) });
            }
            None => {
                let clock = ClockReading { time: cx.state.time(), ..cx.clock };
                self.reconnect_buffer.keep(sequence, message, publisher, target, clock);
            }
        }
    }

    /// Sends the retained messages that `op` delivers with QoS 0 for a new subscription, and removes them
    /// from `effects`. The gateway requests the session's queue only after the SUBACK, and the reconnect
    /// buffer would drop most of them until then.
    pub(super) fn push_retained_qos0(
        &mut self,
        op: &Op,
        effects: &mut Vec<SideEffect>,
        cx: &mut LeaderContext<'_>,
    ) {
        let (&Op::Subscribe { session, .. } | &Op::Peer(CrossShardOp::Route { fencing_token: session, .. })) =
            op
        else {
            return;
        };
        // The gateway knows this connection, because it has routed the connection's SUBSCRIBE.
        let session_state = cx.state.session_state(session.session_id).filter(|it| it.is_bound(session));
        let Some(bound) = session_state.and_then(|session_state| session_state.bound) else { return };
        if self.reconnect_buffer.must_buffer(session.session_id) {
            return;
        }
        let is_own = |effect: &mut SideEffect| matches!(effect, SideEffect::Qos0Publish { session: to, .. } if *to == session.session_id);
        for effect in effects.extract_if(.., is_own) {
            let SideEffect::Qos0Publish { message, retain, subscription_ids, .. } = effect else { continue };
            let (shard, sequence, wall) = (self.shard, self.next_qos0_sequence(), cx.state.time());
            let targets = vec![Qos0Recipient { session, retain, subscription_ids }];
            let frame = Frame::Qos0Push { shard, sequence, wall, message, live: false, targets };
            cx.out.push(OutgoingFrame { to: bound.gateway.node, frame });
        }
    }

    /// Drops the buffered messages that the publish `op` would overtake through the sessions' queues. Such
    /// messages exist only just after queueing of QoS 0 has begun.
    pub(super) fn discard_overtaken_qos0(&mut self, op: &Op, effects: &[SideEffect], state: &ShardState) {
        let Some(publish) = op.publish().filter(|publish| publish.message.queues_qos0()) else { return };
        for effect in effects {
            if let SideEffect::Ready(session) = effect
                && self.reconnect_buffer.must_buffer(*session)
                && state.session_state(*session).is_some_and(ends_with_qos0)
            {
                self.reconnect_buffer.discard(*session, &publish.message.topic);
            }
        }
    }

    /// Delivers a QoS 0 publish without RETAIN to all connected subscribers, bypassing the log.
    pub(crate) fn on_qos0_publish(
        &mut self,
        session: FencingToken,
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
        let sequence = self.next_qos0_sequence();
        let mut nodes: BTreeMap<NodeId, (bool, Vec<Qos0Recipient>)> = BTreeMap::new();
        let (buffer, pushes) = (&mut self.reconnect_buffer, &self.pushes);
        let publisher = Some(session);
        cx.state.route_qos0(&message, self.rotation, |effect| {
            let SideEffect::Qos0Publish { session, retain, subscription_ids, .. } = effect else { return };
            let Some((session, to)) = pushes.locate_for_qos0(session, cx.state) else { return };
            let target = Qos0Recipient { session, retain, subscription_ids };
            match to.filter(|_| !buffer.must_buffer(session.session_id)) {
                Some(to) => nodes.entry(to).or_default().1.push(target),
                None => buffer.keep(sequence, message.clone(), publisher, target, cx.clock),
            }
        });
        for gateway in cx.state.subscriber_gateways(&message.topic) {
            nodes.entry(gateway.node).or_default().0 = true;
        }
        for (to, (live, targets)) in nodes {
            let (shard, message) = (self.shard, message.clone());
            let frame = Frame::Qos0Push { shard, sequence, wall: cx.clock.time, message, live, targets };
            cx.out.push(OutgoingFrame { to, frame: with_publisher(frame, publisher) });
        }
    }
}

/// Whether the newest message in a session's queue is delivered with QoS 0.
fn ends_with_qos0(session_state: &SessionShardState) -> bool {
    let mut last = session_state.queue.scan(QueuePos(session_state.queue.tail().0.saturating_sub(1)));
    matches!(last.next(), Some((_, QueueSlot::Waiting(queued))) if queued.qos == QoS::AtMostOnce)
}

/// Adds the publisher's connection to a `Qos0Push`, so that the gateway can drop an overtaken message.
pub(super) fn with_publisher(frame: Frame, publisher: Option<FencingToken>) -> Frame {
    match (frame, publisher) {
        (Frame::Qos0Push { shard, sequence, wall, message, live, targets }, Some(publisher)) => {
            Frame::Qos0PushFrom { publisher, shard, sequence, wall, message, live, targets }
        }
        (frame, _) => frame,
    }
}

/// The connection on which `message` was published, if `op` is that publish. The same entry may also publish
/// other clients' will messages.
pub(super) fn publisher_of(op: &Op, message: &Message) -> Option<FencingToken> {
    op.publish()
        .filter(|publish| publish.message.publisher == message.publisher)
        .map(|publish| publish.session)
}
