//! The broker delivers only messages that match a subscription (checkers 26 and 35).

use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Verdict, Violation};
use crate::model::{
    Delivery, DeliveryKind, Model, Publication, RecordIndex, SessionLifetime, SessionStart, SubAckResult,
    SubscribedFilter,
};
use broker_core::TopicName;
use sim::history::{MessageId, QoS};
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - Messages first sent before UNSUBACK, and retained messages: MQTT lets the broker finish queued
///   deliveries. Messages without a test identifier in their payload, whose publish time is unknown.
/// - Subscriptions without SUBACK. In a cluster, those refused with 0x80 or 0x83, which may have
///   been in force for a while.
/// - If an unanswered CONNECT may have replaced a session, it may still have its earlier subscriptions, or
///   any subscription if the history shows no earlier session.
pub(in crate::checkers) const UNSUBSCRIBE_STOPS: Checker = Checker {
    number: 26,
    name: "UnsubscribeStops",
    statement: "a message is delivered only to a matching subscription, and not if it was published after UNSUBACK",
    clause: "MQTT-3.10.4-2, MQTT-3.10.4-3",
    check: |model| Verdict::first(model.lifetimes.iter().find_map(|lifetime| unasked(model, lifetime))),
};

/// Exemptions:
/// - Resent messages and will messages: the time at which they were routed is unknown. Copies with RETAIN,
///   which belong to one subscription.
/// - Messages for which a matching subscription is shared, may be left from an earlier session, was refused
///   with 0x80 or 0x83 in a cluster, or may have changed between sending and delivery: the set of
///   subscriptions is unknown.
/// - Subscription identifiers, for clients of MQTT 3.1.1, which has none.
pub(in crate::checkers) const OVERLAPPING_SUBSCRIPTIONS: Checker = Checker {
    number: 35,
    name: "OverlappingSubscriptions",
    statement: "a message that matches several subscriptions has their highest QoS and all their identifiers, and with No Local it is not delivered to its publisher",
    clause: "MQTT-3.3.4-2, MQTT-3.3.4-3, MQTT-3.3.4-4, MQTT-3.8.3-3",
    check: |model| Verdict::first(model.lifetimes.iter().find_map(|lifetime| overlap(model, lifetime))),
};

/// Why a session had no matching subscription for a message that it received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::checkers) enum UnsolicitedReason {
    /// The session had unsubscribed. The value is the record of the UNSUBACK.
    Unsubscribed(RecordIndex),
    /// An earlier session of the same client identifier had subscribed at this record.
    OfEarlierLifetime(RecordIndex),
    /// No session with this client identifier ever subscribed to the topic.
    NeverAsked,
}

/// The first delivery to the session `lifetime` that matches none of its subscriptions.
pub(in crate::checkers) fn unsolicited(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
) -> Option<(Violation, UnsolicitedReason)> {
    if is_unknown(lifetime) {
        return None;
    }
    let subs = model.subs_of(lifetime.no);
    model.deliveries_of(lifetime.no).iter().find_map(|delivery| {
        let topic = TopicName::parse(delivery.publish.topic.clone()).ok()?;
        let message = delivery.tag.and_then(|tag| model.published.get(&tag));
        // A retained message is read at SUBSCRIBE and may arrive after UNSUBACK. The same applies to a
        // message without a test identifier (tag), whose publish time is unknown.
        let sent = message.filter(|_| !delivery.retained).map_or(0, |message| message.first().index);
        let explained = subs.iter().any(|sub| sub.perhaps(sent, delivery.index) && sub.matches(&topic));
        if explained {
            return None;
        }
        let ended = subs.iter().filter(|sub| sub.matches(&topic)).filter_map(|sub| sub.unsubscribed).max();
        let earlier = || {
            let lifetimes =
                model.lifetimes[..lifetime.no.0].iter().filter(|other| other.client_id == lifetime.client_id);
            let mut theirs = lifetimes.flat_map(|other| model.subs_of(other.no));
            theirs.find(|sub| sub.matches(&topic)).map(|sub| sub.requested)
        };
        let (why, cause) = match (ended, earlier()) {
            (Some(index), _) => (UnsolicitedReason::Unsubscribed(index), Some(index)),
            (None, Some(index)) => (UnsolicitedReason::OfEarlierLifetime(index), Some(index)),
            (None, None) => (UnsolicitedReason::NeverAsked, None),
        };
        let violation = match why {
            UnsolicitedReason::Unsubscribed(index) if index < sent => {
                "the client had unsubscribed before the message was sent"
            }
            UnsolicitedReason::OfEarlierLifetime(_) => {
                "the session had no matching subscription; an earlier session had requested one"
            }
            UnsolicitedReason::Unsubscribed(_) | UnsolicitedReason::NeverAsked => {
                "the session had no matching subscription at that time"
            }
        };
        let what =
            format!("a message on '{topic}' was delivered to '{}', but {violation}", lifetime.client_id);
        Some((Violation::at(model, delivery.index, what).about(delivery.tag).after(cause), why))
    })
}

/// Whether the session `lifetime` may continue an earlier one that the history does not show, with unknown
/// subscriptions.
fn is_unknown(lifetime: &SessionLifetime<'_>) -> bool {
    lifetime.began == SessionStart::Perhaps && lifetime.previous.is_none()
}

fn unasked(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> Option<Violation> {
    let exemption = is_unknown(lifetime).then_some("the session's subscriptions are unknown");
    model.cases.count("deliveries", exemption, model.deliveries_of(lifetime.no).len());
    let removed = model.subs_of(lifetime.no).iter().filter(|sub| sub.unsubscribed.is_some());
    model.cases.count("removed subscriptions", exemption, removed.count());
    let (violation, why) = unsolicited(model, lifetime)?;
    (!matches!(why, UnsolicitedReason::OfEarlierLifetime(_))).then_some(violation)
}

fn overlap(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> Option<Violation> {
    let mut copies: BTreeMap<MessageId, Vec<&Delivery<'_>>> = BTreeMap::new();
    for delivery in model.deliveries_of(lifetime.no) {
        if let Some(tag) = delivery.tag.filter(|_| !delivery.retained) {
            copies.entry(tag).or_default().push(delivery);
        }
    }
    copies.into_iter().find_map(|(tag, copies)| {
        let message = model.published.get(&tag)?;
        let first = copies.iter().find(|delivery| delivery.copy == DeliveryKind::First)?;
        let last = copies.last()?;
        let subs = settled(model, lifetime, message, last.index);
        let is_judged = is_judged!(model, "received messages",
            message.was_resent() => "a resend of the message may have matched other subscriptions",
            subs.is_none() => "the message is a will, or a subscription is shared or may have changed",
        );
        let subs = subs.filter(|_| is_judged)?;
        if subs.iter().all(|sub| sub.options.no_local) && message.client_id == Some(lifetime.client_id) {
            let what = format!(
                "{tag} was delivered to its publisher, although all its matching subscriptions have No Local"
            );
            return Some(Violation::at(model, first.index, what).about(tag));
        }
        let heard: Vec<&&SubscribedFilter<'_>> = subs
            .iter()
            .filter(|sub| !(sub.options.no_local && message.client_id == Some(lifetime.client_id)))
            .collect();
        let highest = heard.iter().filter_map(|sub| sub.granted()).map(|(_, qos)| qos).max()?;
        let got = copies.iter().map(|delivery| delivery.publish.qos).max()?;
        let is_raised = heard.iter().any(|sub| sub.is_recording());
        let due: QoS = highest.min(if is_raised { message.qos.max(QoS::AtLeastOnce) } else { message.qos });
        let indexes = heard.iter().map(|sub| sub.requested);
        if got != due {
            let what = format!("{tag} was delivered with QoS {} instead of {}", got as u8, due as u8);
            return Some(Violation::at(model, first.index, what).about(tag).after(indexes));
        }
        let ids: BTreeSet<u32> = heard.iter().filter_map(|sub| sub.id).collect();
        let seen: BTreeSet<u32> =
            copies.iter().flat_map(|delivery| delivery.publish.subscription_ids.iter().copied()).collect();
        if ids != seen && model.conns[&first.conn].is_v5() {
            let what =
                format!("{tag} was delivered with subscription identifiers {seen:?} instead of {ids:?}");
            return Some(Violation::at(model, first.index, what).about(tag).after(indexes));
        }
        None
    })
}

/// The subscriptions that match `message`, if all of them surely stayed the same from its sending
/// until its delivery. `None` if one was shared or may have changed.
fn settled<'m, 'a>(
    model: &'m Model<'a>,
    lifetime: &SessionLifetime<'_>,
    message: &Publication<'_>,
    delivered: RecordIndex,
) -> Option<Vec<&'m SubscribedFilter<'a>>> {
    let sent = message.first().index;
    let matching = model.subs_of(lifetime.no).iter().filter(|sub| sub.matches(&message.topic));
    let mut latest: BTreeMap<&str, &SubscribedFilter<'a>> = BTreeMap::new();
    for sub in matching {
        if sub.requested >= delivered || sub.unsubscribed.is_some_and(|ended| ended < sent) {
            continue;
        }
        let changing = sub.answered.is_none_or(|(index, _)| index >= sent)
            || sub.unsubscribing.is_some_and(|asked| asked < delivered)
            || sub.carried
            || matches!(sub.answered, Some((_, SubAckResult::Undone(_))))
            || sub.is_shared();
        if changing {
            return None;
        }
        if sub.granted().is_some() {
            latest.insert(&sub.options.filter, sub);
        }
    }
    (!latest.is_empty() && message.will_of.is_none()).then(|| latest.into_values().collect())
}
