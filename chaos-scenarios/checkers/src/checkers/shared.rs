//! Shared subscriptions (checker 34).

use super::{Checker, Violation, if_durable};
use crate::checkers::cases::is_judged;
use crate::model::{
    Delivery, LifetimeId, Model, Publication, RecordIndex, SessionLifetime, SessionStart, SubscribedFilter,
};
use broker_core::TopicFilter;
use broker_core::auth::Action;
use sim::history::{EventKind, MessageId, Packet, QoS};
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - Members that have another subscription matching the topic, because a delivery does not name its
///   subscription. For them, only the total number of QoS 2 copies is checked.
/// - Messages that the publisher sent in more than one session, and resent QoS 1 messages: the broker treats
///   each transmission as a new message.
/// - Two copies for one session, or for two sessions of one client that may be the same.
/// - Redelivery to a second member, if the first may have ended its session, left the group or reconnected
///   without the permission, and the two deliveries are not both QoS 2. A QoS 0 delivery is never repeated.
///   The first member's PUBACK forbids redelivery only if a later request was answered and no fault followed,
///   because acknowledgements are written to disk lazily.
pub(super) const SHARED_DELIVERED_ONCE: Checker = Checker {
    number: 34,
    name: "SharedDeliveredOnce",
    statement: "each message of a shared subscription goes to one member; it is redelivered to another only if the first left or lost its read permission before acknowledging it, and never with QoS 2",
    clause: "MQTT-4.8.2-4, MQTT-4.8.2-5, MQTT-4.8.2-6",
    check: |model| {
        if_durable(model, || {
            groups(model)
                .into_iter()
                .find_map(|(filter, members)| shared_once(model, filter, &members))
                .or_else(|| surplus_copies(model))
        })
    },
};

/// The shared subscription groups, each with the sessions that ever asked to be a member.
fn groups<'m>(model: &'m Model<'_>) -> BTreeMap<&'m TopicFilter, BTreeSet<LifetimeId>> {
    let mut groups: BTreeMap<&TopicFilter, BTreeSet<LifetimeId>> = BTreeMap::new();
    for (lifetime, subs, _) in model.sessions() {
        for sub in subs.iter().filter(|sub| sub.is_shared()) {
            groups.entry(&sub.filter).or_default().insert(lifetime.no);
        }
    }
    groups
}

fn shared_once(model: &Model<'_>, filter: &TopicFilter, members: &BTreeSet<LifetimeId>) -> Option<Violation> {
    let mut had: BTreeMap<MessageId, Vec<(LifetimeId, &Delivery<'_>)>> = BTreeMap::new();
    for lifetime in members {
        for delivery in model.deliveries_of(*lifetime).iter().filter(|delivery| delivery.begins()) {
            let Some(tag) = delivery.tag else { continue };
            let Some(message) = model.published.get(&tag) else { continue };
            if only_by_group(model, *lifetime, filter, message) {
                had.entry(tag).or_default().push((*lifetime, delivery));
            }
        }
    }
    had.into_iter().find_map(|(tag, mut list)| {
        list.sort_by_key(|(_, delivery)| delivery.index);
        let message = &model.published[&tag];
        // A QoS 1 message that was sent twice may be two messages.
        let is_resent =
            !model.sent_in_one_session(message) || (message.qos == QoS::AtLeastOnce && message.was_resent());
        if !is_judged!(model, "messages of groups", is_resent => "the message was resent") {
            return None;
        }
        list.windows(2).find_map(|pair| {
            let [(first_lifetime, first), (second_lifetime, second)] = pair else { return None };
            let (one, other) = (model.lifetime(*first_lifetime), model.lifetime(*second_lifetime));
            // The broker may have sent the message to either member first, because a paused client reads
            // late.
            let legal = first_lifetime == second_lifetime
                || is_perhaps_the_same(one, other)
                || may_be_reassigned(model, one, filter, first, second)
                || may_be_reassigned(model, other, filter, second, first);
            (!legal).then(|| {
                let what = format!(
                    "{tag} went to '{}' and to '{}' of the group {filter}",
                    model.lifetime(*first_lifetime).client_id,
                    model.lifetime(*second_lifetime).client_id
                );
                Violation::at(model, second.index, what)
                    .about(tag)
                    .after([first.index, message.first().index])
            })
        })
    })
}

/// A QoS 2 message of which the members of groups have received more copies than their own subscriptions and
/// their groups explain.
fn surplus_copies(model: &Model<'_>) -> Option<Violation> {
    #[derive(Default)]
    struct SharedDeliveries<'m> {
        groups: BTreeSet<&'m TopicFilter>,
        /// The deliveries that need a group, by client identifier.
        shared: BTreeMap<&'m str, Vec<RecordIndex>>,
    }
    let mut messages: BTreeMap<MessageId, SharedDeliveries<'_>> = BTreeMap::new();
    for (lifetime, subs, deliveries) in
        model.sessions().filter(|(_, subs, _)| subs.iter().any(SubscribedFilter::is_shared))
    {
        let mut received: BTreeMap<MessageId, Vec<RecordIndex>> = BTreeMap::new();
        for delivery in deliveries.iter().filter(|it| it.begins() && !it.retained) {
            if let (Some(tag), QoS::ExactlyOnce) = (delivery.tag, delivery.publish.qos) {
                received.entry(tag).or_default().push(delivery.index);
            }
        }
        for (tag, mut indexes) in received {
            let Some(message) = model.published.get(&tag).filter(|it| model.sent_in_one_session(it)) else {
                continue;
            };
            let (sent, last) = (message.first().index, indexes[indexes.len() - 1]);
            let routes = subs.iter().filter(|sub| {
                sub.options.qos == QoS::ExactlyOnce && sub.perhaps(sent, last) && sub.matches(&message.topic)
            });
            if routes.clone().any(|sub| !sub.is_shared()) {
                indexes.remove(0);
            }
            let copies = messages.entry(tag).or_default();
            copies.groups.extend(routes.filter(|sub| sub.is_shared()).map(|sub| &sub.filter));
            // Two lifetimes of one client may be the same session, and the later copy a retransmission.
            copies.shared.insert(lifetime.client_id, indexes);
        }
    }
    messages.into_iter().find_map(|(tag, SharedDeliveries { groups, shared })| {
        let indexes: Vec<RecordIndex> = shared.into_values().flatten().collect();
        let (copies, groups, last) = (indexes.len(), groups.len(), *indexes.iter().max()?);
        (copies > groups).then(|| {
            let what = format!(
                "{tag} has more QoS 2 copies for members of groups ({copies}) than matching groups ({groups})"
            );
            Violation::at(model, last, what).about(tag).after(indexes)
        })
    })
}

/// Whether a session can have received a message only through this group.
fn only_by_group(
    model: &Model<'_>,
    lifetime: LifetimeId,
    filter: &TopicFilter,
    message: &Publication<'_>,
) -> bool {
    let mut matching = model.subs_of(lifetime).iter().filter(|sub| sub.matches(&message.topic)).peekable();
    matching.peek().is_some() && matching.all(|sub: &SubscribedFilter<'_>| sub.filter == *filter)
}

/// Whether `other` may be the same session as `one`, because it is unknown whether a CONNECT replaced it.
fn is_perhaps_the_same(one: &SessionLifetime<'_>, other: &SessionLifetime<'_>) -> bool {
    one.client_id == other.client_id && other.began == SessionStart::Perhaps
}

/// Whether the broker may redeliver a shared message to another member. It may if, before acknowledging a
/// QoS 1 delivery, the first member may have lost its session, left the group, or reconnected without the
/// permission for the topic. The history does not show when the broker noticed such a change.
fn may_be_reassigned(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    filter: &TopicFilter,
    given: &Delivery<'_>,
    anew: &Delivery<'_>,
) -> bool {
    if given.publish.qos == QoS::ExactlyOnce && anew.publish.qos == QoS::ExactlyOnce {
        return false;
    }
    // QoS 0 is sent once and is never redispatched.
    if given.publish.qos == QoS::AtMostOnce {
        return false;
    }
    let ended =
        lifetime.may_end.is_some() || model.lifetimes.iter().any(|other| other.previous == Some(lifetime.no));
    let left =
        model.subs_of(lifetime.no).iter().any(|sub| sub.filter == *filter && sub.unsubscribing.is_some());
    let acknowledged = model.conns[&given.conn].indexes.iter().any(|index| {
        let acknowledges = matches!(&model.record(*index).kind,
            EventKind::Sent { packet: Packet::PubAck(ack), .. } if ack.id == given.publish.id && !ack.is_error());
        acknowledges && *index > given.index && stays_processed(model, given, *index)
    });
    let lost_right = || {
        let mut later =
            lifetime.conns.iter().filter(|conn| **conn != given.conn).map(|conn| &model.conns[conn]);
        later.any(|conn| {
            conn.opened > model.conns[&given.conn].opened
                && model.allowed(conn, Action::Subscribe, &given.publish.topic) != Some(true)
        })
    };
    (ended || left || lost_right()) && !acknowledged
}

/// Whether the broker surely processed and kept the acknowledgement that the client sent at `index`. The
/// broker must have answered a later request. No crash may have followed, because it writes acknowledgements
/// to disk lazily.
fn stays_processed(model: &Model<'_>, delivery: &Delivery<'_>, index: RecordIndex) -> bool {
    let answered = model.conns[&delivery.conn].alive_at > model.at(index);
    let crashed = model.faults.crashes().any(|down| down.index > delivery.index);
    answered && !crashed && !model.faults.disturbed(model.at(delivery.index), model.faults.last_at)
}
