//! The order of deliveries (checker 15).

use super::{Checker, Violation, if_durable};
use crate::checkers::cases::is_judged;
use crate::model::bridges::BridgeHistory;
use crate::model::{
    Delivery, DeliveryKind, Model, Publication, RecordIndex, SessionLifetime, SessionStart, SubscribedFilter,
};
use broker_core::event::{DropReason, Event};
use sim::history::{ClientIndex, EventKind, QoS};
use sim::scenario::Architecture;
use std::collections::BTreeMap;
use std::ops::Range;

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - Will messages, whose publish time the broker chooses, and duplicates.
/// - At another site: a message that was too large, forbidden or unmatched for some time before its
///   delivery. Later ones pass it, and it may still be forwarded after a crash. A resent dead letter.
/// - At another site: a retained QoS 0 message behind one without RETAIN, if an older retained message arrived from
///   the bridge's queue meanwhile. The bridge then sends the newer value again.
/// - At another site: a message while that site refused the bridge for lack of memory.
/// - At another site: a repeated message, if its first copy preceded a subscription or was dropped.
/// - Messages that a shared subscription of the session may have matched: a group may reassign a message late.
/// - Messages that differ in the QoS of their publish or of their delivery: MQTT orders only within
///   a QoS.
/// - A retained message is compared only with messages that were retained too, because the
///   others do not replace it. In the simulator, outside a federation and without a bridge, that does not apply with
///   QoS 1 or 2 if the session has subscribed to the topic only once so far.
/// - A message that was resent after the later one, or last sent on another connection that got no CONNACK:
///   the broker cannot know the order. If both were first sent on one connection, the order is still checked,
///   with five exceptions: the message expires, the broker recorded its drop (including a refusal by access
///   rules or retained limits), the subscription was not surely in force, Retain As Published delivered an
///   earlier copy, or the message has QoS 1 in a federated architecture.
/// - A QoS 0 message from a publisher's earlier connection, if a leader changed and the subscriber reconnected between
///   the two deliveries. Only the old leader and the subscriber's gateway knew of the later connection.
/// - A locked message, if the later one may have been in flight when a connection was lost after the lock.
///   Such a message keeps its position, ahead of the locked ones.
/// - Below feature level 7, a resent message that a full queue may have refused.
/// - With `"drop_oldest"`, a resent QoS 1 message whose first copy a full queue may have dropped.
pub(super) const PUBLISH_ORDER: Checker = Checker {
    number: 15,
    name: "PublishOrder",
    statement: "first deliveries keep the publish order for each publisher, topic and QoS, and no retained message follows a later one",
    clause: "MQTT-4.6.0-5, MQTT-4.6.0-6",
    check: |model| if_durable(model, || order(model)),
};

fn order(model: &Model<'_>) -> Option<Violation> {
    const DELIVERIES: &str = "first deliveries";
    let bridges = BridgeHistory::of(model);
    for (lifetime, subs, deliveries) in model.sessions() {
        let mut last: BTreeMap<OrderingKey<'_>, (&Delivery<'_>, &Publication<'_>)> = BTreeMap::new();
        for delivery in deliveries.iter().filter(|delivery| delivery.copy == DeliveryKind::First) {
            let Some(message) = delivery.tag.and_then(|tag| model.published.get(&tag)) else { continue };
            // A shared subscription's message may arrive late, if it was reassigned from another member.
            let shared = subs.iter().any(|sub| {
                sub.is_shared()
                    && sub.perhaps(message.first().index, delivery.index)
                    && sub.matches(&message.topic)
            });
            if shared || message.will_of.is_some() {
                model
                    .cases
                    .exempt(DELIVERIES, if shared { "a shared subscription matches" } else { "a will" });
                continue;
            }
            let bridges = bridges.as_ref().filter(|bridges| bridges.crosses(message, delivery.client));
            let topic = message.topic.as_str();
            let qos = (message.qos, delivery.publish.qos);
            let all = OrderingKey { publisher: message.tag.publisher, topic, qos, only_retained: false };
            let retained = OrderingKey { only_retained: true, ..all };
            // A retained message that a SUBSCRIBE asked for may be older than live messages
            // published without RETAIN. Compare it only with messages that were published with
            // RETAIN, unless those came through the same subscription.
            let mut drops = model.drops.get(&(None, message.tag)).into_iter().flatten();
            let is_stored = message.retain && !drops.any(|(_, reason)| *reason == DropReason::RetainedFull);
            let (key, keys) = match (delivery.retained, is_stored) {
                (true, _) if precedes_live_messages(model, lifetime, delivery, message) => (all, &[][..]),
                (true, _) => (retained, &[][..]),
                (false, true) => (all, &[all, retained][..]),
                (false, false) => (all, &[all][..]),
            };
            match last.get(&key) {
                Some((other, later)) if message.tag.number < later.tag.number => {
                    let is_ordered = entirely_before(model, message, later)
                        || (first_sending_counts(model, lifetime, delivery, message, later)
                            && (model.has_lossless_queues(message.first().index)
                                || !super::causes::may_have_refused(
                                    model,
                                    message.first().index,
                                    other.index,
                                )));
                    let may_be_dropped = || {
                        // The first copy expires before the later message is sent. Bridges run only in the
                        // simulator, where half of the age's margin of 2 s covers the rounding.
                        let age_s = model.greatest_age(message, model.at(other.index)).as_secs();
                        message.expiry_s.is_some_and(|expiry_s| age_s > u64::from(expiry_s))
                            || model.drops.contains_key(&(Some(lifetime.client_id), message.tag))
                    };
                    let is_judged = is_judged!(model, DELIVERIES,
                        !is_ordered => "the message was resent after the later one",
                        message.qos == QoS::AtMostOnce
                            && message.first().conn != later.first().conn
                            && delivery.conn != other.conn
                            && has_new_leader(model, other.index..delivery.index)
                            => "both clients reconnected around a change of leader",
                        message.qos == QoS::AtLeastOnce && !entirely_before(model, message, later)
                            && model.reasons(lifetime.client_id, message.tag).any(|(index, reason)| {
                                reason == DropReason::QueueFull && index < other.index
                            })
                            => "a full queue has dropped the first copy",
                        bridges.is_some_and(|it| it.was_resent(message) || it.was_resent(later))
                            => "a dead letter was resent",
                        bridges.is_some() && !later.retain && was_replaced_by_older(model, deliveries, message, delivery)
                            => "the bridge restored a retained QoS 0 message",
                        bridges.is_some_and(|it| it.may_be_rejected_before(message, model.at(delivery.index)))
                            => "the bridge or the other site may have rejected the message",
                        may_precede_locked(model, lifetime, other, message)
                            => "a possibly sent message precedes the locked ones",
                        bridges.is_some_and(|it| {
                            it.was_refused(it.site(message.tag.publisher), message.first().index..other.index)
                        })
                            => "the other site refused a message of the bridge",
                        bridges.is_some_and(|it| message.sent.len() > 1 && !it.must_queue(message))
                            => "the first copy may have preceded the bridge's subscription",
                        bridges.is_some_and(|it| (message.qos == QoS::AtLeastOnce || it.may_repeat(message))
                            && (!was_subscribed(model, it, lifetime, message, other) || may_be_dropped()))
                            => "the first copy may have preceded the subscription, or been dropped",
                    );
                    if !is_judged {
                        continue;
                    }
                    let what = format!(
                        "{} on '{topic}' was delivered after {}, which was sent later",
                        message.tag, later.tag
                    );
                    let violation = Violation::at(model, delivery.index, what).about(message.tag);
                    return Some(violation.after([other.index, message.first().index, later.first().index]));
                }
                _ => {
                    model.cases.judged(DELIVERIES);
                    last.extend(keys.iter().map(|key| (*key, (delivery, message))));
                }
            }
        }
    }
    None
}

/// Whether a node became the leader of a shard within `records`.
fn has_new_leader(model: &Model<'_>, records: Range<RecordIndex>) -> bool {
    let is_election =
        |kind: &EventKind| matches!(kind, EventKind::Broker { event: Event::Leading { .. }, .. });
    model.history.records[records].iter().any(|record| is_election(&record.kind))
}

/// Whether the retained `message` must precede all later messages of its topic. See `docs/internals/deliver.md`.
fn precedes_live_messages(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    delivery: &Delivery<'_>,
    message: &Publication<'_>,
) -> bool {
    let subs = model.subs_of(lifetime.no).iter();
    model.records_all_drops()
        && delivery.publish.qos != QoS::AtMostOnce
        && lifetime.began == SessionStart::Anew
        && subs.filter(|sub| sub.requested < delivery.index && sub.matches(&message.topic)).count() == 1
}

/// Whether `message` is retained with QoS 0, and an older retained message of its topic with a higher QoS was
/// delivered between its publish and its `delivery`.
fn was_replaced_by_older(
    model: &Model<'_>,
    deliveries: &[Delivery<'_>],
    message: &Publication<'_>,
    delivery: &Delivery<'_>,
) -> bool {
    let sent = message.first().index;
    let between = deliveries.iter().filter(|other| (sent..delivery.index).contains(&other.index));
    let mut messages = between.filter_map(|other| model.published.get(&other.tag?));
    message.retain
        && message.qos == QoS::AtMostOnce
        && messages.any(|older| {
            older.retain
                && older.qos != QoS::AtMostOnce
                && older.topic == message.topic
                && older.first().index < sent
        })
}

/// The ordering key: deliveries with the same key must arrive in publish order. \[MQTT-4.6.0-5\]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct OrderingKey<'a> {
    publisher: ClientIndex,
    topic: &'a str,
    /// The quality of service as published, and as delivered.
    qos: (QoS, QoS),
    /// Whether this ordering key covers only the messages that were published with RETAIN.
    only_retained: bool,
}

/// Whether `delivery` may precede the locked message `earlier`, because the broker counted it as sent when a
/// connection ended after that lock. It then has DUP, or the next connection has locked it, in a run with faults.
fn may_precede_locked(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    delivery: &Delivery<'_>,
    earlier: &Publication<'_>,
) -> bool {
    let was_locked_since = |from| {
        !model.scenario.faults.is_empty()
            && delivery.tag.is_some_and(|tag| model.was_withheld(lifetime, tag, from..delivery.index))
    };
    model.conns_of(lifetime.client_id).any(|next| {
        // The earlier connection keeps locking messages until this one has taken over.
        let resumed = next.accepted().unwrap_or(RecordIndex::MAX).min(delivery.index);
        next.opened < delivery.index
            && model.was_withheld(lifetime, earlier.tag, 0..resumed)
            && (delivery.publish.dup || was_locked_since(next.opened))
    })
}

/// Whether the session had subscribed when a bridge last forwarded `message` before `overtaking`. A bridge
/// retransmits in order, so the delivery of a predecessor in its queue proves that too.
fn was_subscribed(
    model: &Model<'_>,
    bridges: &BridgeHistory<'_, '_>,
    lifetime: &SessionLifetime<'_>,
    message: &Publication<'_>,
    overtaking: &Delivery<'_>,
) -> bool {
    let is_earlier =
        |sub: &SubscribedFilter<'_>| sub.granted().is_some_and(|it| it.0 < message.first().index);
    // Retained and rejected messages can enter the queue again, at its end.
    let is_predecessor = |it: &Publication<'_>| {
        (it.tag.publisher, &it.topic, it.qos) == (message.tag.publisher, &message.topic, message.qos)
            && entirely_before(model, it, message)
            && !it.retain
            && !bridges.may_be_rejected(it)
    };
    let received = model.deliveries_of(lifetime.no).iter().take_while(|it| it.index < overtaking.index);
    model.subs_of(lifetime.no).iter().any(is_earlier)
        || (!message.retain && received.filter_map(|it| model.published.get(&it.tag?)).any(is_predecessor))
}

/// Whether the broker could know that `message` came before `later`. If they came on two
/// connections, the broker can know only if the client waited for an answer on the first one.
fn entirely_before(model: &Model<'_>, message: &Publication<'_>, later: &Publication<'_>) -> bool {
    message.sent.last().is_some_and(|sending| {
        let answered = sending.conn == later.first().conn || model.conns[&sending.conn].connack.is_some();
        sending.index < later.first().index && answered
    })
}

/// Whether `message` must precede `later` although it was resent afterwards. The broker read both on one
/// connection, in this order. So it either accepted `message` first, or refused it and then had to hold back
/// later publishes until the client knew of the refusal.
///
/// The first transmission does not count if it may not have been routed to the session: the broker recorded a
/// drop, the message expires, or the subscription was not surely in force with QoS 1 or 2. Federated nodes
/// learn of subscriptions late, so there the rule covers only QoS 2, which is accepted once.
fn first_sending_counts(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    delivery: &Delivery<'_>,
    message: &Publication<'_>,
    later: &Publication<'_>,
) -> bool {
    let first = message.first();
    let is_claimed = model.subs_of(lifetime.no).iter().any(|sub| {
        let granted = model.granted_between(lifetime.no, sub, first.index, delivery.index);
        let is_local = sub.options.no_local && message.client_id == Some(lifetime.client_id);
        sub.matches(&message.topic) && !is_local && granted.is_some_and(|qos| qos > QoS::AtMostOnce)
    });
    let is_federated = matches!(model.scenario.architecture, Architecture::Federated(_));
    let may_forward = |holder: Option<&str>| {
        is_federated
            || (model.scenario.bridge_count() > 0
                && holder.is_none_or(|id| !model.by_client_id.contains_key(id)))
    };
    first.conn == later.first().conn
        && first.index < later.first().index
        && model.sent_in_one_session(message)
        && is_claimed
        && !delivery.retained
        && message.expiry_s.is_none()
        && (message.qos == QoS::ExactlyOnce || !is_federated)
        && model.reasons(lifetime.client_id, message.tag).next().is_none()
        && !model.drops.keys().any(|(holder, tag)| *tag == message.tag && may_forward(*holder))
        && !was_delivered_as_published(model, lifetime, delivery, message)
}

/// Whether a subscription with Retain As Published may have delivered `message` before `delivery`. That
/// copy looks like a retained message. If a SUBSCRIBE then clears the option, the copy of the resent
/// message looks like the first live one.
fn was_delivered_as_published(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    delivery: &Delivery<'_>,
    message: &Publication<'_>,
) -> bool {
    let mut earlier = model.deliveries_of(lifetime.no).iter().take_while(|copy| copy.index < delivery.index);
    model
        .subs_of(lifetime.no)
        .iter()
        .any(|sub| sub.options.retain_as_published && sub.matches(&message.topic))
        && earlier.any(|copy| copy.retained && copy.tag == delivery.tag)
}
