//! Checks for gaps: a session that receives a message has also received its publisher's earlier messages.

use super::if_ordered;
use super::stability::UnstablePeriods;
use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Violation};
use crate::model::{
    Delivery, DeliveryKind, Model, Publication, RecordIndex, SessionLifetime, SubscribedFilter,
};
use broker_core::auth::Action;
use broker_core::time::Duration;
use sim::history::{ClientIndex, MessageId, QoS};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - Runs that may lose acknowledged data, other brokers and federated architectures: they may lose or
///   reorder messages.
/// - A message that has a recorded drop reason other than the end of the session, was refused, or may have
///   expired before the later message arrived.
/// - A message whose publisher or subscriber may have lacked the permission for its topic.
/// - A session whose matching subscriptions are shared, changing or from an earlier session, or that has No
///   Local and published the message: the message may not have been routed to the session.
/// - A QoS 0 delivery, unless both messages used the same two connections, and leaders, links and nodes were
///   stable in between: QoS 0 is never resent. Only simulated runs are timed exactly enough for this check.
/// - A QoS 0 delivery followed by 200 messages for the same session, within a second and before the later
///   message arrived: a leader buffers only 256 for a session that changes gateways. An earlier message of
///   another publisher counts too, if no client had received it yet and the session then got it with QoS 0.
pub(in crate::checkers) const NO_GAP: Checker = Checker {
    number: 65,
    name: "NoGap",
    statement: "a session that receives a message has received the earlier messages of the same publisher, topic and QoS, and all that were acknowledged on that topic before it was sent, even if it ends or unsubscribes later",
    clause: "MQTT-4.6.0-6, MQTT-4.5.0-1; ours for QoS 0 and other publishers",
    check: |model| if_ordered(model, first_gap),
};

/// More messages than this within a second may overflow the leader's QoS 0 buffer for a session that
/// reconnects.
const BUFFERED_MAX: usize = 200;

fn first_gap(model: &Model<'_>) -> Option<Violation> {
    const MESSAGES: &str = "messages that precede a received one";
    let (predecessors, acknowledged) = (predecessors(model), acknowledged(model));
    let stability = LazyCell::new(|| UnstablePeriods::new(model));
    model.sessions().find_map(|(session, subs, deliveries)| {
        let received: BTreeSet<MessageId> = deliveries.iter().filter_map(|delivery| delivery.tag).collect();
        let live = deliveries.iter().filter(|delivery| delivery.copy == DeliveryKind::First && !delivery.retained);
        // For each topic, the record up to which the acknowledged messages have been checked.
        let mut checked: BTreeMap<&str, RecordIndex> = BTreeMap::new();
        let known = live.filter_map(|delivery| Some((model.published.get(&delivery.tag?)?, delivery)));
        let mut pairs = known.flat_map(|(later, delivery)| {
            let topic = later.topic.as_str();
            let from = checked.get(topic).copied().unwrap_or(0);
            let is_reliable = delivery.publish.qos != QoS::AtMostOnce;
            let until = if is_reliable { from.max(later.first().index) } else { from };
            checked.insert(topic, until);
            let on_topic = acknowledged.range((topic, from)..(topic, until)).map(|(_, earlier)| *earlier);
            let previous = predecessors.get(&later.tag).copied();
            previous.into_iter().chain(on_topic).map(move |earlier| (earlier, later, delivery))
        });
        pairs.find_map(|(missing, later, delivery)| {
            if received.contains(&missing.tag) {
                model.cases.judged(MESSAGES);
                return None;
            }
            let (sub, qos) = claim(model, session, subs, missing, delivery.index)?;
            let is_due = is_judged!(model, MESSAGES,
                !is_accepted_before(model, missing, later) => "the acceptance order is unknown",
                is_excused(model, session, missing, delivery.index)
                    => "the message was dropped, or may have expired",
                qos == QoS::AtMostOnce && !is_qos0_due(model, &stability, session, missing, later, delivery)
                    => "a QoS 0 message may be lost in a fault or a reconnect",
            );
            is_due.then(|| {
                let what = format!(
                    "'{}' received {} on '{}' but not the earlier {} (QoS {}), although its subscription to '{}' was in force for both",
                    session.client_id, later.tag, later.topic, missing.tag, qos as u8, sub.options.filter
                );
                Violation::at(model, delivery.index, what)
                    .about(missing.tag)
                    .after([missing.first().index, later.first().index])
                    .after(missing.acknowledged)
                    .after(sub.granted().map(|(index, _)| index))
                    .after(model.conns[&delivery.conn].accepted())
            })
        })
    })
}

/// For each message, the previous message with the same publisher, topic and QoS.
fn predecessors<'m, 'a>(model: &'m Model<'a>) -> BTreeMap<MessageId, &'m Publication<'a>> {
    let mut latest: BTreeMap<(ClientIndex, &str, QoS), &Publication<'a>> = BTreeMap::new();
    let messages = model.published.values().filter(|message| message.will_of.is_none());
    let pairs = messages.filter_map(|message| {
        let key = (message.tag.publisher, message.topic.as_str(), message.qos);
        Some((message.tag, latest.insert(key, message)?))
    });
    pairs.collect()
}

/// The acknowledged messages, by topic and by the record of the acknowledgement. Empty outside the simulator,
/// where the records of two clients can be out of order.
fn acknowledged<'m, 'a>(model: &'m Model<'a>) -> BTreeMap<(&'m str, RecordIndex), &'m Publication<'a>> {
    let messages = model.published.values().filter(|_| model.faults.has_exact_timing());
    messages.filter_map(|message| Some(((message.topic.as_str(), message.acknowledged?), message))).collect()
}

/// The subscription with the highest QoS that matches `message`, and the QoS of the delivery. `None` unless
/// the matching subscriptions stayed the same from its first sending to the record `until`.
fn claim<'s, 'a>(
    model: &Model<'_>,
    session: &SessionLifetime<'_>,
    subs: &'s [SubscribedFilter<'a>],
    message: &Publication<'_>,
    until: RecordIndex,
) -> Option<(&'s SubscribedFilter<'a>, QoS)> {
    let sent = message.first().index;
    let matching = subs.iter().filter(|sub| sub.requested < until && sub.matches(&message.topic));
    // A later request for a filter replaces the earlier ones.
    let latest: BTreeMap<&str, &SubscribedFilter<'a>> =
        matching.map(|sub| (&sub.options.filter[..], sub)).collect();
    let mut best: Option<(&SubscribedFilter<'a>, QoS)> = None;
    for sub in latest.into_values().filter(|sub| sub.unsubscribed.is_none_or(|ended| ended > sent)) {
        let (granted_at, qos) = sub.granted()?;
        let is_own = sub.options.no_local && message.client_id == Some(session.client_id);
        let is_changing = granted_at > sent || sub.unsubscribing.is_some_and(|index| index < until);
        if is_own || is_changing || sub.carried || sub.is_shared() {
            return None;
        }
        best = best.filter(|(_, highest)| *highest >= qos).or(Some((sub, qos)));
    }
    let may_read = |conn| model.may(&model.conns[conn], Action::Subscribe, &message.topic) == Some(true);
    best.filter(|_| session.conns.iter().all(may_read)).map(|(sub, qos)| (sub, qos.min(message.qos)))
}

/// Whether the broker surely accepted `message` before `later`, if it accepted `later` at all.
fn is_accepted_before(model: &Model<'_>, message: &Publication<'_>, later: &Publication<'_>) -> bool {
    let is_allowed = message
        .sent
        .iter()
        .all(|sending| model.may(&model.conns[&sending.conn], Action::Publish, &message.topic) == Some(true));
    let is_answered_first = message.acknowledged.is_some_and(|index| index < later.first().index);
    let is_accepted = message.qos == QoS::AtMostOnce || message.acknowledged.is_some();
    is_allowed
        && message.refused.is_none()
        && (is_answered_first || (is_accepted && share_one_connection(message, later)))
}

fn share_one_connection(message: &Publication<'_>, later: &Publication<'_>) -> bool {
    message.sent.iter().chain(&later.sent).all(|sending| sending.conn == message.first().conn)
}

fn is_excused(
    model: &Model<'_>,
    session: &SessionLifetime<'_>,
    message: &Publication<'_>,
    until: RecordIndex,
) -> bool {
    model.may_have_expired(message, model.at(until)) || model.was_dropped_while_alive(session, message.tag)
}

/// Whether `message` had to arrive even with QoS 0, because it took the same fault-free path as the message
/// `later`, which arrived as `delivery`.
fn is_qos0_due(
    model: &Model<'_>,
    stability: &UnstablePeriods,
    session: &SessionLifetime<'_>,
    message: &Publication<'_>,
    later: &Publication<'_>,
    delivery: &Delivery<'_>,
) -> bool {
    let (sent, sent_at) = (message.first().index, model.at(message.first().index));
    let subs = model.subs_of(session.no);
    let is_buffered = |other: &&Publication<'_>| {
        (sent + 1..delivery.index).contains(&other.first().index)
            && model.at(other.first().index) < sent_at + Duration::from_secs(1)
            && subs.iter().any(|sub| sub.matches(&other.topic))
    };
    share_one_connection(message, later)
        && model.conns[&delivery.conn].accepted().is_some_and(|accepted| accepted < sent)
        && stability.holds(sent_at, model.at(delivery.index))
        && model.published.values().filter(is_buffered).count() + overtaken(model, message, delivery)
            < BUFFERED_MAX
}

/// The number of other publishers' earlier messages that the leader may have buffered after `message`, and
/// that arrived with QoS 0 on the connection of `delivery`.
fn overtaken(model: &Model<'_>, message: &Publication<'_>, delivery: &Delivery<'_>) -> usize {
    let sent = message.first().index;
    let all = || model.sessions().flat_map(|(_, _, deliveries)| deliveries);
    let routed: BTreeSet<MessageId> = all().filter(|it| it.index < sent).filter_map(|it| it.tag).collect();
    all()
        .filter(|it| it.conn == delivery.conn && it.publish.qos == QoS::AtMostOnce && !it.retained)
        .filter_map(|it| model.published.get(&it.tag?))
        .filter(|other| other.tag.publisher != message.tag.publisher)
        .filter(|other| other.first().index < sent && !routed.contains(&other.tag))
        .count()
}
