//! Admission control on a standalone node with a nearly full disk. Requests that would store new
//! data are refused; all others are served.

use super::{CentralizedNode, CommitAction, SubscribeTarget};
use crate::architecture::SHARD;
use crate::architecture::disk_quota::{ENTRY_BYTES, deletes_retained};
use crate::base::ids::{ConnId, PacketId, SessionId};
use crate::codec::ReasonCode;
use crate::codec::packet::SubscriptionOptions;
use crate::event::DropReason;
use crate::gateway::Gateway;
use crate::gateway::inbound::ResponseCodes;
use crate::gateway::outbound::deliver::drop_event;
use crate::message::{Message, is_node};
use crate::replication::{CommitProof, Receipt};
use crate::shard::{AttachOp, FencingToken};
use crate::topic::TopicFilter;
use std::rc::Rc;

/// Why a valid publish is refused.
pub(in crate::architecture) struct PublishRefusal {
    /// The reason code for the acknowledgement or DISCONNECT.
    pub(in crate::architecture) reason: ReasonCode,
    /// The drop reason to report for a QoS 0 message.
    pub(in crate::architecture) dropped: DropReason,
    /// The explanation for the log and for a client whose connection is closed.
    pub(in crate::architecture) text: &'static str,
}

/// The refusal for lack of disk space.
pub(super) const DISK_FULL: PublishRefusal = PublishRefusal {
    reason: ReasonCode::QuotaExceeded,
    dropped: DropReason::DiskFull,
    text: "the disk is full",
};

impl CentralizedNode {
    /// Sets aside some disk space for messages forwarded by federated peers, which local clients
    /// may not use.
    pub(in crate::architecture) fn keep_forwarding_headroom(&mut self) {
        self.disk_quota.keep_headroom();
    }

    /// Whether a publish that arrived on `conn` may be stored.
    pub(super) fn has_space_for_message(
        &mut self,
        conn: ConnId,
        message: &Message,
        gateway: &mut Gateway,
    ) -> bool {
        let (bytes, pending) = (message.size() + ENTRY_BYTES, self.group.unwritten_bytes());
        if deletes_retained(message) {
            return self.disk_quota.for_clients(pending) >= bytes;
        }
        (self.disk_quota.admits_forwarded(bytes, pending) && gateway.conns.is_peer(conn))
            || self.has_space_for(message.size(), gateway)
    }

    /// Records in `message` that a clean session takes it, if full queues would otherwise refuse it.
    pub(super) fn mark_clean_subscriber(&self, message: &mut Rc<Message>, gateway: &mut Gateway) {
        if self.state.may_refuse_untaken()
            && !is_node(&message.publisher)
            && gateway.has_clean_taker(SHARD, message)
        {
            Rc::make_mut(message).mark_clean_subscriber();
        }
    }

    /// Whether there is disk space for a client's entry with `bytes` of data.
    pub(super) fn has_space_for(&mut self, bytes: u64, gateway: &mut Gateway) -> bool {
        let admitted = self.disk_quota.admit(bytes + ENTRY_BYTES, self.group.unwritten_bytes());
        match admitted {
            Ok(()) => true,
            Err(event) => {
                event.into_iter().for_each(|event| gateway.event(event));
                false
            }
        }
    }

    /// Whether there is disk space for a step of an operation that has already begun, such as a
    /// session migration. This can be true even while new messages are refused.
    pub(in crate::architecture) fn has_space_to_continue(&self) -> bool {
        self.disk_quota.has_space_to_continue(2 * ENTRY_BYTES, self.group.unwritten_bytes())
    }

    /// Whether there is disk space to log a client's CONNECT, its will and its later disconnect.
    pub(super) fn may_attach(&self, attach: &AttachOp) -> bool {
        let will = attach.will.as_ref().map_or(0, |will| will.message.size());
        let (bytes, pending) = (will + 2 * ENTRY_BYTES, self.group.unwritten_bytes());
        self.disk_quota.may_connect(&self.state, &attach.client_id, bytes, pending)
    }

    /// Refuses a publish. If the acknowledgement cannot carry an error, the connection is closed
    /// instead; the publisher would otherwise consider the lost message accepted.
    pub(in crate::architecture) fn refuse_publish(
        &mut self,
        conn: ConnId,
        receipt: Option<Receipt>,
        taken: Option<(SessionId, PacketId)>,
        message: &Message,
        why: &PublishRefusal,
        gateway: &mut Gateway,
    ) {
        if self.cut_off == Some(conn) {
            return;
        }
        let Some(receipt) = receipt else {
            return gateway.event(drop_event(None, message, why.dropped));
        };
        if gateway.conns.can_refuse_in_ack(conn) {
            gateway.conns.note_refusal(&receipt, &message.topic);
            self.answer_in_order(receipt, why.reason, taken, gateway);
        } else if self.is_unreleased(taken) {
            self.answer_in_order(receipt, ReasonCode::Success, None, gateway);
        } else {
            self.cut_off = Some(conn);
            gateway.close_after_answers(conn, why.reason, why.text);
        }
    }

    /// Refuses subscriptions for which there is no disk space. A resuming client may repeat its
    /// existing subscriptions.
    pub(super) fn refuse_filters(
        &mut self,
        session: FencingToken,
        for_shard: &mut Vec<(TopicFilter, SubscriptionOptions)>,
        targets: &mut [SubscribeTarget],
        gateway: &mut Gateway,
    ) {
        let bytes = for_shard.iter().map(|(filter, _)| filter.as_str().len() as u64).sum();
        let record = self.state.session(session.session_id);
        let is_held = |filter| record.is_some_and(|record| record.subscriptions.contains_key(filter));
        let is_repeated = for_shard.iter().all(|(filter, _)| is_held(filter))
            && self.disk_quota.has_space_to_continue(bytes + ENTRY_BYTES, self.group.unwritten_bytes());
        // Never refuse the subscription of a federated peer: the peer does not retry, so its
        // clients would keep missing messages.
        let is_route = record.is_some_and(|record| is_node(&record.client_id));
        if for_shard.is_empty() || is_repeated || is_route || self.has_space_for(bytes, gateway) {
            return;
        }
        for_shard.clear();
        for filter in targets.iter_mut().filter(|filter| matches!(filter, SubscribeTarget::Shard)) {
            *filter = SubscribeTarget::Refused(ReasonCode::QuotaExceeded);
        }
    }

    /// Sends a response that needs no log entry. A QoS 2 duplicate of an accepted publish gets
    /// Success instead of `reason`.
    pub(super) fn answer(
        &self,
        receipt: Receipt,
        committed: CommitProof,
        reason: ReasonCode,
        unless_taken: Option<(SessionId, PacketId)>,
        gateway: &mut Gateway,
    ) {
        let reason = if self.is_unreleased(unless_taken) { ReasonCode::Success } else { reason };
        gateway.confirm(receipt, committed, ResponseCodes::Reason(reason));
    }

    /// Sends a response that needs no log entry, in order with the connection's other responses.
    pub(super) fn answer_in_order(
        &mut self,
        receipt: Receipt,
        reason: ReasonCode,
        unless_taken: Option<(SessionId, PacketId)>,
        gateway: &mut Gateway,
    ) {
        let conn = receipt.conn();
        if gateway.conns.has_uncommitted(conn) {
            gateway.add_uncommitted(conn);
            self.group.propose_barrier(CommitAction::Answer { receipt, reason, unless_taken });
        } else {
            self.answer(receipt, self.group.at_once(), reason, unless_taken, gateway);
        }
    }

    /// Whether a QoS 2 publish with this packet identifier was accepted and still awaits PUBREL.
    pub(super) fn is_unreleased(&self, id: Option<(SessionId, PacketId)>) -> bool {
        id.is_some_and(|(session, id)| {
            self.state.session_state(session).is_some_and(|session_state| session_state.inbound.contains(&id))
        })
    }
}
