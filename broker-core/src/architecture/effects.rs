//! Turns the results of a committed entry into responses, deliveries and events. A [`CommitAction`] records
//! the action to perform when a proposed entry commits.

use super::SHARD;
use super::local_retained::LocalRetainedCursors;
use crate::base::ids::{ConnId, PacketId, SessionId};
use crate::codec::ReasonCode;
use crate::codec::packet::{QoS, SubscriptionOptions};
use crate::event::Event;
use crate::gateway::Gateway;
use crate::gateway::inbound::ResponseCodes;
use crate::gateway::outbound::deliver::{drop_event, limit_for_drop};
use crate::message::Message;
use crate::replication::{CommitProof, Receipt};
use crate::shard::session::Subscription;
use crate::shard::{ApplyResult, ShardState, SideEffect};
use crate::topic::TopicFilter;
use std::rc::Rc;

/// Delivers the effects of an entry to connected clients. Returns true if a message matched a
/// connected clean session.
pub(super) fn dispatch_effects(effects: &mut Vec<SideEffect>, gateway: &mut Gateway) -> bool {
    let mut matched = false;
    for effect in effects.drain(..) {
        match effect {
            SideEffect::Live { message, .. } => matched |= gateway.deliver_live(&message, true),
            SideEffect::Ready(session) => gateway.set_ready(session, SHARD),
            SideEffect::Qos0Publish { session, message, retain, subscription_ids } => {
                gateway.deliver_qos0(session, &message, retain, &subscription_ids);
            }
            SideEffect::Bound(session) => gateway.set_ready(session.session_id, SHARD),
            SideEffect::RetainedPending { session, end, .. } => {
                gateway.on_retained_pending(session, SHARD, end);
            }
            // Connections that were taken over are already closed, and `LocalRetainedCursors` has seen the
            // removed messages. The other effects apply only to a cluster with several shards.
            SideEffect::Evicted { .. }
            | SideEffect::Unbound { .. }
            | SideEffect::CleanReady(_)
            | SideEffect::RetainedRemoved { .. }
            | SideEffect::WillSuperseded(_)
            | SideEffect::Forward { .. } => {}
            SideEffect::Ended { client_id, why, .. } => gateway.event(Event::SessionEnded { client_id, why }),
            SideEffect::WillSent { client_id } => gateway.event(Event::WillSent { client_id }),
            SideEffect::Refused { queue } => gateway.event(Event::PublishRefused { queue }),
            SideEffect::BacklogDropped { client_id, count, reason } => {
                gateway.event(Event::BacklogDropped { client_id, count, reason });
            }
            SideEffect::Dropped { client_id, message, reason } => {
                if let Some(limit) = limit_for_drop(reason) {
                    let client_id = client_id.clone().or(Some(message.publisher.clone()));
                    gateway.event(Event::LimitReached { limit, client_id });
                }
                gateway.event(drop_event(client_id, &message, reason));
            }
        }
    }
    matched
}

/// Sends PUBACK or PUBREC. `live` tells whether the message matched a connected clean session.
/// QoS 0 has no acknowledgement; its refusal is reported only as an event.
pub(super) fn confirm_publish(
    receipt: Option<Receipt>,
    committed: CommitProof,
    verdict: &ApplyResult,
    live: bool,
    gateway: &mut Gateway,
) {
    let reason = match verdict {
        ApplyResult::Accepted { matched } => accepted(*matched || live),
        ApplyResult::Duplicate => ReasonCode::Success,
        ApplyResult::RetainedFull | ApplyResult::QueueFull | ApplyResult::BehindRefusal => {
            ReasonCode::QuotaExceeded
        }
        // The client's session has ended or been taken over, and its connection is already closed.
        _ => return,
    };
    if let Some(receipt) = receipt {
        match verdict {
            ApplyResult::QueueFull => gateway.on_queue_full(receipt.conn()),
            ApplyResult::BehindRefusal => gateway.on_behind_refusal(receipt.conn()),
            _ => {}
        }
        gateway.confirm(receipt, committed, ResponseCodes::Reason(reason));
    }
}

/// The filters of a SUBSCRIBE and their common subscription identifier.
pub(super) struct SubscribeRequest {
    pub(super) subscription_id: Option<u32>,
    pub(super) filters: Vec<SubscribeTarget>,
}

/// Sends SUBACK, then the retained messages for the subscriptions that the gateway stores itself
/// (the non-shared subscriptions of a clean session).
pub(super) fn confirm_subscribe(
    state: &ShardState,
    local_retained: &mut LocalRetainedCursors,
    receipt: Receipt,
    committed: CommitProof,
    request: SubscribeRequest,
    answers: Vec<Result<QoS, ReasonCode>>,
    gateway: &mut Gateway,
) {
    let conn = receipt.conn();
    if answers.contains(&Err(ReasonCode::QuotaExceeded)) {
        gateway.limit_reached("subscriptions_max", conn);
    }
    let mut answers = answers.into_iter();
    let mut retained = Vec::new();
    let reasons = request.filters.into_iter().map(|filter| {
        let answer = match filter {
            SubscribeTarget::Refused(reason) => Err(reason),
            SubscribeTarget::Shard => answers.next().expect("the shard returns a result for every filter"),
            SubscribeTarget::CleanQueue(filter, options) => {
                gateway.subscribe_clean(conn, &filter, options, request.subscription_id).map(|(qos, new)| {
                    if options.retain_handling.sends_retained(new) {
                        retained.push((filter, Subscription { options, id: request.subscription_id }));
                    }
                    qos
                })
            }
        };
        answer.map_or_else(|reason| reason, granted)
    });
    let reasons = reasons.collect();
    gateway.confirm(receipt, committed, ResponseCodes::Reasons(reasons));
    for (filter, subscription) in retained {
        local_retained.subscribe(conn, filter, subscription, state, gateway);
    }
}

/// Sends UNSUBACK.
pub(super) fn confirm_unsubscribe(
    receipt: Receipt,
    committed: CommitProof,
    filters: Vec<UnsubscribeTarget>,
    existed: Vec<bool>,
    gateway: &mut Gateway,
) {
    let conn = receipt.conn();
    let mut existed = existed.into_iter();
    let reasons = filters.into_iter().map(|filter| {
        let existed = match filter {
            UnsubscribeTarget::Refused(reason) => return reason,
            UnsubscribeTarget::Shard => existed.next().expect("the shard returns a result for every filter"),
            UnsubscribeTarget::CleanQueue(filter) => gateway.unsubscribe_clean(conn, &filter),
        };
        unsubscribed(existed)
    });
    let reasons = reasons.collect();
    gateway.confirm(receipt, committed, ResponseCodes::Reasons(reasons));
}

/// Returns the UNSUBACK reason code for one filter.
pub(super) fn unsubscribed(existed: bool) -> ReasonCode {
    if existed { ReasonCode::Success } else { ReasonCode::NoSubscriptionExisted }
}

/// Returns the PUBACK or PUBREC reason code for an accepted message.
pub(super) fn accepted(matched: bool) -> ReasonCode {
    if matched { ReasonCode::Success } else { ReasonCode::NoMatchingSubscribers }
}

pub(super) fn granted(qos: QoS) -> ReasonCode {
    match qos {
        QoS::AtMostOnce => ReasonCode::GRANTED_QOS_0,
        QoS::AtLeastOnce => ReasonCode::GrantedQoS1,
        QoS::ExactlyOnce => ReasonCode::GrantedQoS2,
    }
}

/// One filter of a SUBSCRIBE, classified by the component that handles it.
#[derive(Debug)]
pub(super) enum SubscribeTarget {
    /// Refused without a log entry.
    Refused(ReasonCode),
    /// A durable session's subscription or a shared subscription, added through the shard's log.
    Shard,
    /// A clean session's subscription, handled by the gateway.
    CleanQueue(TopicFilter, SubscriptionOptions),
}

/// One filter of an UNSUBSCRIBE, classified by the component that handles it.
#[derive(Debug)]
pub(super) enum UnsubscribeTarget {
    /// Refused without a log entry.
    Refused(ReasonCode),
    /// A durable session's subscription or a shared subscription, removed through the shard's log.
    Shard,
    /// A clean session's subscription, handled by the gateway.
    CleanQueue(TopicFilter),
}

/// The action to perform when a proposed entry commits.
#[derive(Debug)]
pub(super) enum CommitAction {
    /// No action.
    Silent,
    /// Allow the next `Op::Tick`, the entry that advances the shard's clock, to be proposed.
    Tick,
    /// Count one `$SYS` report message as committed.
    Report,
    /// Respond to an administrator's request.
    Admin { number: u64 },
    /// Close the connection, if the client is waiting for that after DISCONNECT.
    Close { receipt: Option<Receipt> },
    /// Send PUBREL if `receipt` is set, and resume delivering the session's queued messages.
    Progress { session: SessionId, receipt: Option<Receipt> },
    /// Deliver and acknowledge a logged publish.
    Publish { conn: ConnId, receipt: Option<Receipt> },
    /// Deliver and acknowledge an unlogged publish, in order with the connection's other packets.
    Qos0Publish { conn: ConnId, receipt: Option<Receipt>, message: Rc<Message> },
    /// Send a response that has no log entry, in order with the connection's other responses.
    Answer { receipt: Receipt, reason: ReasonCode, unless_taken: Option<(SessionId, PacketId)> },
    /// Tell the connection that a batch of retained messages is in its session's queue.
    Retained { conn: ConnId },
    /// Send CONNACK.
    Attach { receipt: Receipt },
    /// Send PUBCOMP.
    Release { receipt: Receipt },
    /// Send SUBACK.
    Subscribe { receipt: Receipt, subscription_id: Option<u32>, filters: Vec<SubscribeTarget> },
    /// Send UNSUBACK.
    Unsubscribe { receipt: Receipt, filters: Vec<UnsubscribeTarget> },
}

impl CommitAction {
    /// Returns the connection whose later packets must wait for this entry to commit, if any.
    pub(super) fn ordered_connection(&self) -> Option<ConnId> {
        match self {
            CommitAction::Publish { conn, .. } | CommitAction::Qos0Publish { conn, .. } => Some(*conn),
            CommitAction::Answer { receipt, .. }
            | CommitAction::Release { receipt }
            | CommitAction::Subscribe { receipt, .. }
            | CommitAction::Unsubscribe { receipt, .. } => Some(receipt.conn()),
            CommitAction::Silent | CommitAction::Tick | CommitAction::Report | CommitAction::Close { .. } => {
                None
            }
            CommitAction::Progress { .. }
            | CommitAction::Attach { .. }
            | CommitAction::Admin { .. }
            | CommitAction::Retained { .. } => None,
        }
    }
}
