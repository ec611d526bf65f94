//! Turns PUBLISH and PUBREL into shard requests, and the answers into acknowledgements.

use super::ShardClient;
use super::ack_order::PublishSequence;
use super::client::{HeldPublish, RefusedPublish};
use super::multi_shard_ack::{MultiShardAck, ShardRequestKind};
use super::stream::{PublishContext, RequestContext};
use crate::architecture::effects;
use crate::architecture::ownership::peer::frame::Frames;
use crate::architecture::ownership::unlogged_publish::SentUnloggedPublish;
use crate::base::ids::{ConnId, PacketId, ShardId};
use crate::base::time::Instant;
use crate::codec::ReasonCode;
use crate::event::DropReason;
use crate::gateway::Gateway;
use crate::gateway::inbound::ResponseCodes;
use crate::gateway::outbound::deliver::drop_event;
use crate::message::Message;
use crate::probe::ProbeEvent;
use crate::replication::{CommitProof, Receipt};
use crate::shard::{ApplyResult, FencingToken, Op, PublishOp};
use std::rc::Rc;

/// Larger messages are logged, unless the links have proved fast enough. On a slow link they would time out, and
/// then travel a second time.
const UNLOGGED_BYTES_MAX: u64 = 512 << 10;

impl ShardClient {
    /// Handles PUBLISH.
    #[expect(clippy::too_many_arguments, reason = "the fields of one intent")]
    pub(super) fn on_publish(
        &mut self,
        conn: ConnId,
        session: FencingToken,
        receipt: Option<Receipt>,
        inbound: Option<PacketId>,
        mut message: Rc<Message>,
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        let shard = self.placement.topic_shard(&message.topic);
        if self.clients.get(&conn).is_none_or(|client| client.is_cut_off) {
            probe!(ProbeEvent::stopped(&message.payload, "dropped", "its connection was being closed"));
            return;
        }
        if self.is_refused(shard, &message, gateway.now()) {
            return self.refuse_publish(conn, receipt, inbound, &message, gateway);
        }
        if gateway.conns.awaits_refusal(conn, &message) {
            self.has_new_waiter = true;
            return gateway.conns.hold_publish(conn, session, receipt, inbound, message);
        }
        if !gateway.keeps_order(conn, &message) {
            return;
        }
        receipt.iter().for_each(|receipt| self.admission.on_accepted(receipt, &message));
        Rc::make_mut(&mut message).make_owned();
        let has_capacity = self.has_qos0_capacity(shard);
        // Without disk space, recorded QoS 0 still reaches the connected subscribers.
        let is_recorded = receipt.is_none()
            && self.recorded.contains(shard, &message.topic)
            && self.has_space_for(shard, &message, gateway.now());
        let Some(client) = self.clients.get_mut(&conn) else { return };
        // Only a PUBLISH with QoS 0 has no receipt. Its message may have been upgraded to QoS 1.
        if receipt.is_none() {
            // Only a QoS 0 publish that is not stored may bypass the Raft log. To preserve order, it
            // must use the log too while an earlier logged QoS 0 publish is unanswered.
            // [MQTT-4.6.0-6]
            let is_stored = message.retain || message.is_queueable() || is_recorded;
            if !is_stored && has_capacity && !client.unanswered_qos0.contains_key(&shard) {
                return self.send_qos0(shard, session, message, gateway, out);
            }
            *client.unanswered_qos0.entry(shard).or_default() += 1;
        }
        let ack_slot = receipt.map(|receipt| client.acks.take(receipt));
        gateway.add_uncommitted(conn);
        let publish = PublishOp { session, inbound, message };
        client.held.push_back(HeldPublish { shard, publish, ack_slot, unlogged_id: None });
        self.send_in_order(conn, gateway.now());
    }

    /// Sends the publishes that have waited for an answer to the connection's earlier requests.
    pub(super) fn send_held_publishes(&mut self, conn: ConnId, now: Instant) {
        // A later packet may have begun to wait for these publishes before they were sent.
        self.has_new_waiter |= self.clients.get(&conn).is_some_and(|client| !client.held.is_empty());
        self.send_in_order(conn, now);
    }

    /// Sends a connection's queued publishes in order, until one has to wait. A durable session's
    /// QoS 2 publish waits until the target shard is recorded in the session (`Op::Touch`), so that
    /// a PUBREL on a later connection can find the shard that holds the packet identifier.
    fn send_in_order(&mut self, conn: ConnId, now: Instant) {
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
                        session.session_id.shard(),
                        op,
                        RequestContext::Touch { conn, session, shard },
                        now,
                    );
                }
                return;
            }
            let is_last = client.held.len() == 1;
            if !self.send_next(conn, shard, now) || is_last {
                return;
            }
        }
    }

    /// Sends a connection's oldest queued publish, which must be for `shard`. Returns false if the
    /// publish must wait: to preserve order, a connection switches between the logged and the
    /// unlogged path only after its earlier publishes are answered.
    fn send_next(&mut self, conn: ConnId, shard: ShardId, now: Instant) -> bool {
        let leadership = self.stream(shard).requests.leadership();
        let Some(client) = self.clients.get_mut(&conn) else { return false };
        let path = client.path(shard);
        let may_skip_log = path.may_skip_log(leadership, now);
        let (logged, unlogged) = (path.logged, path.unlogged);
        let bytes_max = UNLOGGED_BYTES_MAX.max(self.prompt_bytes);
        let skips_log = |held: &HeldPublish| {
            let message = &held.publish.message;
            let is_first = held.unlogged_id.is_none() && held.publish.inbound.is_none();
            let is_small = message.size() <= threshold!(UnloggedMessageBytes, bytes_max);
            may_skip_log && is_first && is_small && held.ack_slot.is_some() && !message.retain
        };
        let is_next = |held: &mut HeldPublish| if skips_log(held) { logged == 0 } else { unlogged == 0 };
        let Some(held) = client.held.pop_front_if(is_next) else {
            self.has_new_waiter = true;
            return false;
        };
        let skips_log = skips_log(&held);
        let HeldPublish { publish, ack_slot, unlogged_id, .. } = held;
        if skips_log {
            marker!(UnloggedPublishSent);
            client.path(shard).unlogged += 1;
            self.stream(shard).unlogged.push(SentUnloggedPublish { conn, ack_slot, publish, since: now });
        } else {
            client.path(shard).logged += 1;
            client.inbound.extend(publish.inbound.map(|id| (id, shard)));
            let (session, id) = (publish.session, publish.inbound);
            let op = match unlogged_id {
                None => Op::Publish(publish),
                Some(unlogged_id) => Op::RetryUnlogged { publish, unlogged_id },
            };
            if ack_slot.is_none() {
                self.deferring_qos0.insert(shard);
            }
            let on_commit = PublishContext { conn, session, ack_slot, id, unlogged_id };
            self.request(shard, op, RequestContext::Publish(on_commit), now);
        }
        true
    }

    /// Records a shard's verdict on a publish. The acknowledgement is sent after those of the
    /// connection's earlier publishes.
    pub(super) fn on_published(
        &mut self,
        on_commit: &PublishContext,
        committed: CommitProof,
        verdict: &ApplyResult,
        shard: ShardId,
        gateway: &mut Gateway,
    ) {
        let &PublishContext { conn, session, ack_slot, id, unlogged_id } = on_commit;
        self.stream(shard).settled(unlogged_id);
        let reason = match verdict {
            ApplyResult::Accepted { matched } => effects::accepted(*matched),
            ApplyResult::Duplicate => ReasonCode::Success,
            ApplyResult::RetainedFull => ReasonCode::QuotaExceeded,
            ApplyResult::QueueFull => {
                gateway.on_queue_full(conn);
                ReasonCode::QuotaExceeded
            }
            ApplyResult::BehindRefusal => {
                gateway.on_behind_refusal(conn);
                ReasonCode::QuotaExceeded
            }
            // Another connection has taken the session over.
            _ => return self.evict(session, gateway),
        };
        let (_, term) = self.stream(shard).requests.leadership();
        let Some(client) = self.clients.get_mut(&conn) else { return };
        client.path(shard).on_logged_answer(term);
        let has_held = !client.held.is_empty();
        if let Some(id) = id.filter(|_| reason.is_error()) {
            client.inbound.remove(&id);
        }
        match ack_slot {
            Some(ack_slot) => {
                client.acks.finish(ack_slot, Some((committed, ResponseCodes::Reason(reason))));
                self.flush_publish_acks(conn, gateway);
            }
            // QoS 0 is not acknowledged.
            None => {
                client.answered_qos0(shard);
                gateway.remove_uncommitted(conn);
            }
        }
        if has_held {
            self.send_held_publishes(conn, gateway.now());
        }
    }

    /// Sends a connection's publish acknowledgements in order, up to the first unanswered publish.
    pub(super) fn flush_publish_acks(&mut self, conn: ConnId, gateway: &mut Gateway) {
        let Some(client) = self.clients.get_mut(&conn) else { return };
        while let Some((receipt, answer)) = client.acks.next() {
            gateway.remove_uncommitted(conn);
            self.admission.on_answered(&receipt);
            if let Some((committed, answer)) = answer {
                gateway.confirm(receipt, committed, answer);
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
                client.acks.finish(ack_slot, Some((committed, ResponseCodes::Reason(reason))));
            }
            None => gateway.confirm(receipt, committed, ResponseCodes::Reason(reason)),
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
        for shard in shards {
            let op = Op::AskTaken { session, id };
            self.request(shard, op, RequestContext::Refusal { conn, session, ack_slot }, gateway.now());
        }
    }

    /// Handles a shard's answer to the query whether it already holds a QoS 2 publish that the
    /// gateway is about to refuse. `was_taken` means that the shard accepted the publish on an
    /// earlier connection.
    pub(super) fn on_refused(
        &mut self,
        conn: ConnId,
        ack_slot: PublishSequence,
        was_taken: bool,
        committed: CommitProof,
        gateway: &mut Gateway,
    ) {
        let Some(client) = self.clients.get_mut(&conn) else { return };
        let Some(refused) = client.refusals.get_mut(&ack_slot) else { return };
        refused.remaining -= 1;
        if was_taken {
            refused.reason = ReasonCode::Success;
        }
        if refused.remaining > 0 {
            return;
        }
        if let Some(RefusedPublish { reason, .. }) = client.refusals.remove(&ack_slot) {
            client.acks.finish(ack_slot, Some((committed, ResponseCodes::Reason(reason))));
            self.flush_publish_acks(conn, gateway);
        }
    }

    /// Handles PUBREL.
    pub(super) fn on_release(
        &mut self,
        session: FencingToken,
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
            gateway.confirm(receipt, committed, ResponseCodes::Reason(reason));
            return;
        }
        gateway.add_uncommitted(receipt.conn());
        marker!(Qos2ReleaseAcrossShards, if shards.len() > 1);
        *client.releasing.entry(id).or_default() += 1;
        // PUBCOMP waits for all shards, because the client may then reuse the identifier at any of them.
        let multi_ack = self.multi_acks.open(MultiShardAck::release(receipt, session, id, shards.len()));
        for shard in shards {
            let on_commit = RequestContext::Part { multi_ack, part: ShardRequestKind::Release };
            self.request(shard, Op::Release { session, id }, on_commit, gateway.now());
        }
    }

    /// Whether a publish is refused, because the replicas of its shard have no disk space for it.
    pub(super) fn is_refused(&self, shard: ShardId, message: &Message, now: Instant) -> bool {
        (message.retain || message.is_queueable()) && !self.has_space_for(shard, message, now)
    }

    fn has_space_for(&self, shard: ShardId, message: &Message, now: Instant) -> bool {
        let leader = self.streams[usize::from(shard.0)].requests.leader();
        !self.admission.refuses(shard, leader, message, now)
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
        probe!(ProbeEvent::stopped(
            &message.payload,
            "refused",
            "the replicas of its shard had no disk space"
        ));
        let Some(receipt) = receipt else {
            return gateway.event(drop_event(None, message, DropReason::DiskFull));
        };
        if id.is_some_and(|id| self.is_unreleased(conn, id)) {
            self.answer_in_order(receipt, ReasonCode::Success, gateway);
        } else if gateway.conns.can_refuse_in_ack(conn) {
            // The client may resend this message, so its pipelined publishes must not overtake it.
            gateway.conns.note_refusal(&receipt, &message.topic);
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
                self.request(shard, Op::Report(Rc::new(message)), RequestContext::Report, now);
            }
        }
    }

    /// Whether part of an earlier `$SYS` report is still unanswered.
    pub(crate) fn is_reporting(&self) -> bool {
        let mut on_commits = self.streams.iter().flat_map(|stream| stream.requests.on_commits());
        on_commits.any(|on_commit| matches!(on_commit, RequestContext::Report))
    }
}
