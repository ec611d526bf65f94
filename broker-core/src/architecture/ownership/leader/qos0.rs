//! Delivers QoS 0 messages to connected subscribers, without storing them in a queue.

use super::super::clock::moved;
use super::Lead;
use super::push::QueuePush;
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame, Qos0Sequence, VolatileTarget};
use crate::base::ids::{Incarnation, NodeId};
use crate::base::time::{Instant, WallTime};
use crate::message::Message;
use crate::shard::deadlines::TOMBSTONE_TTL;
use crate::shard::{Attachment, Effect, GatewayId, ShardState};
use std::collections::BTreeMap;
use std::rc::Rc;

impl Lead {
    fn next_qos0_sequence(&mut self) -> Qos0Sequence {
        self.handed_out += 1;
        Qos0Sequence { term: self.term.0, number: self.handed_out }
    }

    pub(super) fn push_live(
        &mut self,
        message: &Rc<Message>,
        hearers: &[GatewayId],
        time: WallTime,
        out: &mut Vec<OutgoingFrame>,
    ) {
        let place = self.next_qos0_sequence();
        for gateway in hearers {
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
    pub(super) fn push_volatile(
        &mut self,
        (session, retain, subscription_ids): (Incarnation, bool, Vec<u32>),
        message: Rc<Message>,
        machine: &ShardState,
        now: Instant,
        out: &mut Vec<OutgoingFrame>,
    ) {
        let Some((session, to)) = reached(session, machine, &self.feeds) else { return };
        let place = self.next_qos0_sequence();
        let target = VolatileTarget { session, retain, subscription_ids };
        match to.filter(|_| !self.late.must_buffer(session.incarnation)) {
            Some(to) => {
                let (shard, wall, targets) = (self.shard, machine.time(), vec![target]);
                let frame = Frame::VolatilePush { shard, place, wall, message, live: false, targets };
                out.push(OutgoingFrame { to, frame });
            }
            None => self.late.keep(place, message, target, (machine.time(), now)),
        }
    }

    /// Delivers a QoS 0 publish without RETAIN to all connected subscribers, bypassing the log.
    pub(in crate::architecture::ownership) fn on_volatile(
        &mut self,
        session: Attachment,
        message: Rc<Message>,
        wall: WallTime,
        (time, now): (WallTime, Instant),
        machine: &ShardState,
        out: &mut Vec<OutgoingFrame>,
    ) {
        // Drop a delayed message from an earlier connection of the publisher.
        if !self.authors.admit(&message.publisher, session, time, TOMBSTONE_TTL) {
            return;
        }
        self.rotation = self.rotation.wrapping_add(1);
        let message = moved(message, wall, time);
        let place = self.next_qos0_sequence();
        let mut nodes: BTreeMap<NodeId, (bool, Vec<VolatileTarget>)> = BTreeMap::new();
        let (late, feeds) = (&mut self.late, &self.feeds);
        machine.route_volatile(&message, self.rotation, |effect| {
            let Effect::Volatile { session, retain, subscription_ids, .. } = effect else { return };
            let Some((session, to)) = reached(session, machine, feeds) else { return };
            let target = VolatileTarget { session, retain, subscription_ids };
            match to.filter(|_| !late.must_buffer(session.incarnation)) {
                Some(to) => nodes.entry(to).or_default().1.push(target),
                None => late.keep(place, message.clone(), target, (time, now)),
            }
        });
        for gateway in machine.subscriber_gateways(&message.topic) {
            nodes.entry(gateway.node).or_default().0 = true;
        }
        for (to, (live, targets)) in nodes {
            let (shard, message) = (self.shard, message.clone());
            out.push(OutgoingFrame {
                to,
                frame: Frame::VolatilePush { shard, place, wall: time, message, live, targets },
            });
        }
    }
}

/// The session's latest attachment known to this shard, and its node if that gateway has requested
/// the queue. `None` if the shard does not know the session.
fn reached(
    session: Incarnation,
    machine: &ShardState,
    feeds: &BTreeMap<Incarnation, QueuePush>,
) -> Option<(Attachment, Option<NodeId>)> {
    let held = machine.participant(session)?;
    let epoch = held.bound.map_or(held.epoch, |bound| bound.epoch);
    // Until the gateway requests the queue, it may not have received the answer to its attach.
    let fed = feeds.get(&session).filter(|feed| held.is_bound(feed.session));
    Some((Attachment { incarnation: session, epoch }, fed.map(|feed| feed.to)))
}
