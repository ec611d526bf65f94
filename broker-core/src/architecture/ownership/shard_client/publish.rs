//! Turns PUBLISH and PUBREL into shard requests.

use super::ShardClient;
use super::client::{HeldPublish, RefusedPublish};
use super::gather::{Gather, GatherPart};
use super::stream::OnAnswer;
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{ConnId, PacketId, ShardId};
use crate::base::time::Instant;
use crate::codec::ReasonCode;
use crate::codec::packet::QoS;
use crate::event::DropReason;
use crate::gateway::Gateway;
use crate::gateway::inbound::acknowledge::Answer;
use crate::gateway::outbound::deliver::drop_event;
use crate::message::Message;
use crate::probe::Probe;
use crate::replication::Receipt;
use crate::shard::{Attachment, Op, Publish};
use std::rc::Rc;

impl ShardClient {
    /// Handles PUBLISH.
    #[expect(clippy::too_many_arguments, reason = "the fields of one intent")]
    pub(super) fn on_publish(
        &mut self,
        conn: ConnId,
        session: Attachment,
        receipt: Option<Receipt>,
        inbound: Option<PacketId>,
        message: Rc<Message>,
        gateway: &mut Gateway,
        out: &mut Vec<OutgoingFrame>,
    ) {
        let shard = self.placement.topic_shard(&message.topic);
        if self.clients.get(&conn).is_none_or(|client| client.is_cut_off) {
            probe!(Probe::stopped(&message.payload, "dropped", "its connection was being closed"));
            return;
        }
        if self.is_refused(shard, &message, gateway.now()) {
            return self.refuse_publish(conn, receipt, inbound, &message, gateway);
        }
        if gateway.awaits_refusal(conn, &message) {
            return gateway.hold_publish(conn, session, receipt, inbound, message);
        }
        if !gateway.keeps_order(conn, &message) {
            return;
        }
        receipt.iter().for_each(|receipt| self.admission.on_accepted(receipt, &message));
        let message = Rc::new(Rc::unwrap_or_clone(message).owned());
        let Some(client) = self.clients.get_mut(&conn) else { return };
        if message.qos == QoS::AtMostOnce {
            // Only a QoS 0 publish without RETAIN may bypass the Raft log. To preserve order, it
            // must use the log too while an earlier logged QoS 0 publish is unanswered.
            // [MQTT-4.6.0-6]
            if !message.retain && !client.unanswered_qos0.contains_key(&shard) {
                let wall = gateway.wall();
                if let (Some(to), term) = self.stream(shard).requests.leadership() {
                    let frame = match self.level >= FeatureLevel::QOS0_FENCING {
                        true => Frame::VolatileInTerm { shard, term, session, wall, message },
                        false => Frame::Volatile { shard, session, wall, message },
                    };
                    out.push(OutgoingFrame { to, frame });
                }
                return;
            }
            *client.unanswered_qos0.entry(shard).or_default() += 1;
        }
        let ack_slot = receipt.map(|receipt| client.acks.take(receipt));
        gateway.add_uncommitted(conn);
        let publish = Publish { session, inbound, message };
        client.held.push_back(HeldPublish { shard, publish, ack_slot, unlogged_id: None });
        self.send_held_publishes(conn, gateway.now());
    }

    /// Sends a connection's queued publishes in order, until one has to wait. A durable session's
    /// QoS 2 publish waits until the target shard is recorded in the session (`Op::Touch`), so that
    /// a PUBREL on a later connection can find the shard that holds the packet identifier.
    pub(super) fn send_held_publishes(&mut self, conn: ConnId, now: Instant) {
        loop {
            let Some(client) = self.clients.get_mut(&conn) else { return };
            let Some(held) = client.held.front() else { return };
            let (shard, session) = (held.shard, held.publish.session);
            if held.publish.inbound.is_some_and(|id| client.releasing.contains_key(&id)) {
                return;
            }
            if held.publish.inbound.is_some() && !client.touched.contains(shard) {
                if client.touching.insert(shard) {
                    marker!(Qos2ShardRegistering);
                    let op = Op::Touch { session, shard };
                    self.request(
                        session.incarnation.shard(),
                        op,
                        OnAnswer::Touch { conn, session, shard },
                        now,
                    );
                }
                return;
            }
            if !self.send_next(conn, shard, now) {
                return;
            }
        }
    }

    /// Whether an unreleased QoS 2 publish with this packet identifier was sent to a shard.
    pub(super) fn is_unreleased(&self, conn: ConnId, id: PacketId) -> bool {
        self.clients.get(&conn).is_some_and(|client| client.inbound.contains_key(&id))
    }

    /// Acknowledges a publish that needs no shard request, in order with the connection's other
    /// publishes.
    pub(super) fn answer_in_order(&mut self, receipt: Receipt, reason: ReasonCode, gateway: &mut Gateway) {
        let (conn, committed) = (receipt.conn(), self.at_once());
        match self.clients.get_mut(&conn).filter(|client| !client.acks.is_empty()) {
            Some(client) => {
                let ack_slot = client.acks.take(receipt);
                gateway.add_uncommitted(conn);
                client.acks.finish(ack_slot, Some((committed, Answer::Reason(reason))));
            }
            None => gateway.confirm(receipt, committed, Answer::Reason(reason)),
        }
    }

    /// Refuses a QoS 2 publish of a durable session, unless it is a retransmission of a publish
    /// that a shard has already accepted. A retransmission is acknowledged as successful, and its
    /// packet identifier stays in use until PUBREL, in case the client retransmits it again.
    pub(super) fn refuse_unless_taken(
        &mut self,
        receipt: Receipt,
        reason: ReasonCode,
        id: PacketId,
        gateway: &mut Gateway,
    ) {
        let conn = receipt.conn();
        if self.is_unreleased(conn, id) {
            return self.answer_in_order(receipt, ReasonCode::Success, gateway);
        }
        let Some(client) =
            self.clients.get_mut(&conn).filter(|client| client.touched.iter().next().is_some())
        else {
            return self.answer_in_order(receipt, reason, gateway);
        };
        let (session, ack_slot) = (client.session, client.acks.take(receipt));
        let shards: Vec<ShardId> = client.touched.iter().collect();
        client.refusals.insert(ack_slot, RefusedPublish { reason, remaining: shards.len() });
        gateway.add_uncommitted(conn);
        marker!(Qos2RefusalChecking);
        // Feature level 1 has no read-only query for a packet identifier. There, release the
        // identifier instead: the answer also tells whether the shard had stored it.
        let asks = self.level >= FeatureLevel::PACKET_ID_QUERIES;
        for shard in shards {
            let op = if asks { Op::AskTaken { session, id } } else { Op::Release { session, id } };
            self.request(shard, op, OnAnswer::Refusal { conn, session, ack_slot }, gateway.now());
        }
    }

    /// Handles PUBREL.
    pub(super) fn on_release(
        &mut self,
        session: Attachment,
        receipt: Receipt,
        id: PacketId,
        gateway: &mut Gateway,
    ) {
        let Some(client) = self.clients.get_mut(&receipt.conn()) else { return };
        let shards: Vec<ShardId> = match client.inbound.remove(&id) {
            Some(shard) => vec![shard],
            // PUBREL carries no topic, so send it to every shard that may hold the identifier.
            None => client.touched.iter().collect(),
        };
        if shards.is_empty() {
            let (reason, committed) = (ReasonCode::PacketIdentifierNotFound, self.at_once());
            gateway.confirm(receipt, committed, Answer::Reason(reason));
            return;
        }
        gateway.add_uncommitted(receipt.conn());
        marker!(Qos2ReleaseAcrossShards, if shards.len() > 1);
        *client.releasing.entry(id).or_default() += 1;
        let gather = self.gathers.open(Gather::release(receipt, session, id, shards.len()));
        for shard in shards {
            let ticket = OnAnswer::Part { gather, part: GatherPart::Release };
            self.request(shard, Op::Release { session, id }, ticket, gateway.now());
        }
    }

    /// Whether a publish is refused, because the replicas of its shard have no disk space for it.
    pub(super) fn is_refused(&self, shard: ShardId, message: &Message, now: Instant) -> bool {
        let leader = self.streams[usize::from(shard.0)].requests.leader();
        (message.retain || message.qos > QoS::AtMostOnce)
            && self.admission.refuses(shard, leader, message, now)
    }

    /// Refuses a publish for lack of disk space. A client that cannot receive an error reason code
    /// is disconnected. Otherwise it would treat the message as acknowledged, and the message would
    /// be lost.
    pub(super) fn refuse_publish(
        &mut self,
        conn: ConnId,
        receipt: Option<Receipt>,
        id: Option<PacketId>,
        message: &Message,
        gateway: &mut Gateway,
    ) {
        probe!(Probe::stopped(&message.payload, "refused", "the replicas of its shard had no disk space"));
        let Some(receipt) = receipt else {
            return gateway.event(drop_event(None, message, DropReason::NoRoom));
        };
        if id.is_some_and(|id| self.is_unreleased(conn, id)) {
            self.answer_in_order(receipt, ReasonCode::Success, gateway);
        } else if gateway.can_refuse_in_ack(conn) {
            gateway.note_refusal(&receipt, &message.topic);
            match id {
                Some(id) => self.refuse_unless_taken(receipt, ReasonCode::QuotaExceeded, id, gateway),
                None => self.answer_in_order(receipt, ReasonCode::QuotaExceeded, gateway),
            }
        } else {
            self.clients.get_mut(&conn).into_iter().for_each(|client| client.is_cut_off = true);
            gateway.refuse_for_disk_space(conn);
        }
    }

    /// Publishes the node's `$SYS` statistics.
    pub(crate) fn report(&mut self, messages: Vec<Message>, now: Instant) {
        for message in messages {
            let shard = self.placement.topic_shard(&message.topic);
            if !self.is_refused(shard, &message, now) {
                self.request(shard, Op::Report(Rc::new(message)), OnAnswer::Report, now);
            }
        }
    }

    /// Whether part of an earlier `$SYS` report is still unanswered.
    pub(crate) fn is_reporting(&self) -> bool {
        let mut tickets = self.streams.iter().flat_map(|stream| stream.requests.tickets());
        tickets.any(|ticket| matches!(ticket, OnAnswer::Report))
    }
}
