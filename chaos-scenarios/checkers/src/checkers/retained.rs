//! Retained messages (checkers 27 and 28).

use super::delivery::HAS_REASON;
use super::messages::{has_ordered_topics, may_drop_unseen, observed_writes};
use super::timing::drained_at;
use super::{Checker, Verdict, Violation, if_durable};
use crate::checkers::cases::is_judged;
use crate::model::bridges::BridgeHistory;
use crate::model::{
    Delivery, DeliveryKind, Model, Publication, RecordIndex, RetainedWrite, SessionLifetime, SubscribedFilter,
};
use broker_core::TopicName;
use broker_core::auth::Action;
use broker_core::time::Duration;
use sim::history::{MessageId, QoS};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - With bridges, only missing messages are judged, on the topics that only the subscriber's site writes.
/// - An outdated retained message, unless a newer retained publish (a write) was complete before every
///   SUBSCRIBE that may have requested it. A write is complete once it is acknowledged, is delivered to any
///   client, or precedes an acknowledged publish on its connection and topic. Only an acknowledgement
///   completes a write in other brokers and federated architectures, with low retained quotas, or if the
///   write was resent.
/// - An old message for a session that has requested Retain As Published on the topic, because it may be a
///   live copy. Duplicate deliveries.
/// - A missing message for a subscription that is shared, was removed later, may have been discarded by an
///   unanswered CONNECT, or has Retain Handling 1 after any earlier request for the filter: MQTT does not
///   require it.
/// - A missing message if the client may have lacked the permission, or if a write that may be the latest has
///   a recorded drop reason, or is the client's own under No Local. Without the broker's events, also if the
///   client set a Maximum Packet Size.
/// - The client's own message despite No Local, in other brokers and federated architectures, and for a session
///   with Retain As Published on the topic or with subscriptions of an earlier session.
/// - A live copy in place of the retained message, if its write was not complete before the SUBSCRIBE, if the
///   retained message may be in transit or lost, and in other brokers and federated architectures.
/// - A missing message that may have been deleted, or have expired by 1 s plus the clock error
///   after SUBACK.
/// - A missing message that may be in transit (the session is not connected and idle at the end) or lost
///   (QoS 0 for a durable session). It is still required if no fault was active and the connection was open
///   from SUBSCRIBE until 2 s after SUBACK. In the simulator, a message is no longer in transit once its
///   client has been idle for the bound of `DeliveredInTime` (checker 70), even if it unsubscribes later.
pub(super) const RETAINED_LATEST: Checker = Checker {
    number: 27,
    name: "RetainedLatest",
    statement: "a new subscription receives the latest retained message that was acknowledged or observed, and none after a delete; readers agree on the order of concurrent writes",
    clause: "MQTT-3.3.1-5, MQTT-3.3.1-6, MQTT-3.3.1-7, MQTT-3.8.3-3",
    check: |model| {
        if_durable(model, || {
            let writes = observed_writes(model);
            if let Some(bridges) = BridgeHistory::of(model) {
                let sites = model.lifetimes.iter().map(|lifetime| bridges.site(model.client_of(lifetime)));
                let local: BTreeMap<_, _> = BTreeSet::from_iter(sites)
                    .into_iter()
                    .map(|site| (site, local_writes(&bridges, &writes, site)))
                    .collect();
                return model.lifetimes.iter().find_map(|lifetime| {
                    absent(model, &local[&bridges.site(model.client_of(lifetime))], lifetime)
                });
            }
            model
                .lifetimes
                .iter()
                .find_map(|lifetime| {
                    stale(model, &writes, lifetime)
                        .or_else(|| absent(model, &writes, lifetime))
                        .or_else(|| own_message(model, &writes, lifetime))
                })
                .or_else(|| disagreement(model, &writes))
        })
    },
};

/// Exemptions:
/// - Each SUBSCRIBE that may have requested a message allows one copy with RETAIN. Retain As Published allows
///   one more for each transmission by the publisher and each shared subscription.
/// - A message that is delivered with QoS 1, and was locked after its first copy.
/// - A message may arrive both live and retained if it was resent, if several subscriptions match, or if the
///   subscription is shared, is from an earlier session or has Retain As Published.
/// - A message may arrive neither live nor retained (a gap) if the run may lose acknowledged data, if the
///   session is not connected and idle at the end, or if `RetainedLatest` (checker 27) exempts the
///   subscription or client.
/// - A gap is also allowed if the retained publish has QoS 0, an expiry, no acknowledgement or a recorded
///   drop reason, may have been unauthorized, or is concurrent with another one on its topic.
pub(super) const RETAIN_HANDLING: Checker = Checker {
    number: 28,
    name: "RetainHandling",
    statement: "Retain Handling 0, 1 and 2 and Retain As Published are respected; around SUBACK, no message \
                is missing or delivered both as retained and live",
    clause: "MQTT-3.3.1-9, MQTT-3.3.1-10, MQTT-3.3.1-11, MQTT-3.3.1-12, MQTT-3.3.1-13",
    check: |model| {
        if let Some(violation) = model.lifetimes.iter().find_map(|lifetime| flags_and_counts(model, lifetime))
        {
            return Verdict::Violated(violation);
        }
        if_durable(model, || model.lifetimes.iter().find_map(|lifetime| gap(model, lifetime)))
    },
};

/// The publishes that set or clear each topic's retained message.
type RetainedWrites<'a> = BTreeMap<&'a str, Vec<RetainedWrite>>;

/// The writes of the topics whose retained messages at `site` cannot come from another site.
fn local_writes<'a>(
    bridges: &BridgeHistory<'_, '_>,
    writes: &RetainedWrites<'a>,
    site: usize,
) -> RetainedWrites<'a> {
    let homes =
        |writes: &[RetainedWrite]| BTreeSet::from_iter(writes.iter().map(|write| bridges.site(write.client)));
    let imported = writes.iter().flat_map(|(topic, writes)| {
        homes(writes)
            .into_iter()
            .filter(|home| *home != site)
            .filter_map(|home| bridges.map(topic, home, site))
    });
    let imported: BTreeSet<TopicName> = imported.collect();
    let is_local = |topic: &str, writes: &[RetainedWrite]| {
        homes(writes).into_iter().eq([site]) && imported.iter().all(|it| it.as_str() != topic)
    };
    writes
        .iter()
        .filter(|(topic, writes)| is_local(topic, writes))
        .map(|(topic, writes)| (*topic, writes.clone()))
        .collect()
}

/// The first retained message that was delivered although it had surely been replaced or deleted
/// before any subscription asked for it.
fn stale(
    model: &Model<'_>,
    writes: &RetainedWrites<'_>,
    lifetime: &SessionLifetime<'_>,
) -> Option<Violation> {
    reads(model, writes, lifetime).find_map(|RetainedRead { topic, tag, write, requested, delivered }| {
        model.cases.judged("reads of retained messages");
        let precedes = |other: &RetainedWrite| {
            write.surely_before(other) || write.acknowledged.is_some_and(|done| done < other.first())
        };
        let newer = writes[topic].iter().find(|other| precedes(other) && other.surely_done(requested))?;
        let how = newer.tag.map_or("deleted".to_owned(), |newer| format!("replaced by {newer}"));
        let what =
            format!("{tag} on '{topic}' was delivered as retained, although it should have been {how}");
        Some(Violation::at(model, delivered, what).about(tag).after([requested, newer.first()]))
    })
}

/// The first retained message that was delivered to its publisher, although every subscription that
/// may have asked for it has No Local. \[MQTT-3.8.3-3\]
fn own_message(
    model: &Model<'_>,
    writes: &RetainedWrites<'_>,
    lifetime: &SessionLifetime<'_>,
) -> Option<Violation> {
    let subs = model.subs_of(lifetime.no);
    if !subs.iter().any(|sub| sub.options.no_local) || subs.iter().any(|sub| sub.carried) {
        return None;
    }
    if !has_ordered_topics(model) {
        return None;
    }
    reads(model, writes, lifetime).find_map(|RetainedRead { topic, tag, write, requested, delivered }| {
        let name = TopicName::parse(topic.into()).ok()?;
        let is_own = write.sent.iter().all(|(_, conn)| model.writer(*conn) == Some(lifetime.client_id));
        (is_own && asking(subs, &name, delivered).all(|sub| sub.options.no_local)).then(|| {
            let what = format!(
                "'{}' received its own retained message {tag} on '{topic}'; expected No Local to withhold it",
                lifetime.client_id
            );
            Violation::at(model, delivered, what).about(tag).after([write.first(), requested])
        })
    })
}

/// Whether all connections of a session had Clean Start and no session expiry.
fn is_clean(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> bool {
    lifetime.conns.iter().all(|conn| {
        model.conns[conn]
            .connect
            .is_some_and(|(_, _, connect)| connect.clean_start && connect.session_expiry_s == 0)
    })
}

/// Two subscriptions that read different retained messages of a topic, although both messages were
/// written before either subscription was requested.
fn disagreement(model: &Model<'_>, writes: &RetainedWrites<'_>) -> Option<Violation> {
    let mut earlier: BTreeMap<&str, Vec<RetainedRead<'_>>> = BTreeMap::new();
    let all = model.lifetimes.iter().flat_map(|lifetime| reads(model, writes, lifetime));
    for read in all.filter(|read| read.write.surely_done(read.requested)) {
        let others = earlier.entry(read.topic).or_default();
        let conflict = others.iter().find(|other| {
            other.tag != read.tag
                && other.write.surely_done(read.requested)
                && read.write.surely_done(other.requested)
        });
        if let Some(other) = conflict {
            let what = format!(
                "two subscriptions read {} and {} as the retained message of '{}', although both publishes were complete",
                other.tag, read.tag, read.topic
            );
            let causes =
                [read.requested, other.requested, other.delivered, read.write.first(), other.write.first()];
            return Some(Violation::at(model, read.delivered, what).about(read.tag).after(causes));
        }
        others.push(read);
    }
    None
}

/// The delivery of a retained message to a new subscription.
struct RetainedRead<'w> {
    topic: &'w str,
    tag: MessageId,
    write: &'w RetainedWrite,
    /// The earliest SUBSCRIBE that may have asked for the message.
    requested: RecordIndex,
    delivered: RecordIndex,
}

/// The first delivery with RETAIN of each message to a session, except those that may be live messages.
fn reads<'w>(
    model: &'w Model<'_>,
    writes: &'w RetainedWrites<'_>,
    lifetime: &SessionLifetime<'_>,
) -> impl Iterator<Item = RetainedRead<'w>> {
    let subs = model.subs_of(lifetime.no);
    let retained = model.deliveries_of(lifetime.no).iter().filter(|delivery| delivery.retained);
    retained.filter(|delivery| delivery.copy == DeliveryKind::First).filter_map(move |delivery| {
        let (tag, name) = (delivery.tag?, TopicName::parse(delivery.publish.topic.clone()).ok()?);
        let requested = asking(subs, &name, delivery.index).map(|sub| sub.requested).min()?;
        let may_be_live = subs.iter().any(|sub| {
            sub.options.retain_as_published && sub.requested < delivery.index && sub.matches(&name)
        });
        let (topic, writes) = writes.get_key_value(name.as_str()).filter(|_| !may_be_live)?;
        let write = writes.iter().find(|write| write.tag == Some(tag))?;
        Some(RetainedRead { topic, tag, write, requested, delivered: delivery.index })
    })
}

/// The subscriptions that may have asked for retained messages of `topic` before `until`.
fn asking<'s, 'a>(
    subs: &'s [SubscribedFilter<'a>],
    topic: &TopicName,
    until: RecordIndex,
) -> impl Iterator<Item = &'s SubscribedFilter<'a>> {
    let matching = subs.iter().filter(move |sub| sub.requested < until && sub.matches(topic));
    matching.filter(|sub| !sub.is_shared() && sub.options.retain_handling != 2)
}

/// The first retained message that a new subscription must have been given, and was not.
fn absent(model: &Model<'_>, all: &RetainedWrites<'_>, lifetime: &SessionLifetime<'_>) -> Option<Violation> {
    // A clean session reads retained messages from a replicated queue, whatever their QoS.
    let gets_qos0 = has_ordered_topics(model) && is_clean(model, lifetime);
    for sub in model.subs_of(lifetime.no) {
        let Some((answered, granted)) = sub.granted().filter(|_| must_be_given(model, lifetime, sub)) else {
            continue;
        };
        let stays = sub.unsubscribing.is_none();
        let is_drained = LazyCell::new(|| {
            let at = model.availability().and_then(|it| drained_at(model, it, lifetime, model.at(answered)));
            at.is_some_and(|at| sub.unsubscribing.is_none_or(|index| at < model.at(index)))
        });
        for (topic, writes) in all {
            let Ok(name) = TopicName::parse((*topic).into()) else { continue };
            if !sub.matches(&name) {
                continue;
            }
            let Some((write, later)) = surely_held(model, writes, sub.requested, answered) else { continue };
            if later.iter().chain([&write]).any(|write| is_excluded_by_no_local(model, lifetime, sub, write))
            {
                continue;
            }
            // Any later retained publish may be the one that was delivered, so assume the lowest QoS.
            let qos = later.iter().map(|later| later.qos).fold(write.qos.min(granted), QoS::min);
            let exact = (qos != QoS::AtMostOnce || gets_qos0) && ((stays && lifetime.at_rest) || *is_drained);
            let is_judged = is_judged!(model, "retained messages at a SUBSCRIBE",
                !may_receive(model, lifetime, topic) => "the message may be forbidden",
                !(exact || (stays && calm_around(model, lifetime, sub, answered))) => "the message may be lost or in transit",
                has_reason(model, lifetime, &later) => HAS_REASON,
            );
            // The live copy of a write that preceded the SUBSCRIBE belongs to an earlier subscription.
            let counts = |write: &RetainedWrite, delivery: &Delivery<'_>| {
                let needs_flag = exact && write.surely_done(sub.requested);
                write.first() < answered && (delivery.retained || !needs_flag || !has_ordered_topics(model))
            };
            if is_judged && !was_given(model, lifetime, writes, sub, counts) {
                let tag = write.tag;
                let name = tag.map_or("a retained message".to_owned(), |tag| tag.to_string());
                let what = format!(
                    "{name} should have been retained on '{topic}' when '{}' subscribed to '{}', but no \
                     retained message was delivered",
                    lifetime.client_id, sub.options.filter
                );
                let violation = Violation::at(model, answered, what).about(tag);
                return Some(violation.after([sub.requested, write.first()]).after(write.acknowledged));
            }
        }
    }
    None
}

fn must_be_given(model: &Model<'_>, lifetime: &SessionLifetime<'_>, sub: &SubscribedFilter<'_>) -> bool {
    let before = model.subs_of(lifetime.no).iter().filter(|other| other.requested < sub.requested);
    let fresh = !before.into_iter().any(|other| other.options.filter == sub.options.filter);
    let asks = sub.options.retain_handling == 0 || (sub.options.retain_handling == 1 && fresh);
    let limited = may_drop_unseen(model, &model.conns[&sub.conn]);
    asks && !sub.is_shared() && !sub.carried && !limited
}

fn may_receive(model: &Model<'_>, lifetime: &SessionLifetime<'_>, topic: &str) -> bool {
    lifetime
        .conns
        .iter()
        .all(|conn| model.allowed(&model.conns[conn], Action::Subscribe, topic) == Some(true))
}

/// Whether No Local excludes `write` from `sub`, because the session published it itself. \[MQTT-3.8.3-3\]
fn is_excluded_by_no_local(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    sub: &SubscribedFilter<'_>,
    write: &RetainedWrite,
) -> bool {
    let own = |conn| model.writer(conn) == Some(lifetime.client_id);
    sub.options.no_local && write.sent.iter().any(|(_, conn)| own(*conn))
}

/// Proves that a topic had a retained message from the SUBSCRIBE (`asked`) to the SUBACK (`answered`).
/// Returns a retained publish that surely took effect before `asked`, and those that may have replaced it.
/// `None` if one of them may have cleared the topic or expired by `answered`.
fn surely_held<'w>(
    model: &Model<'_>,
    writes: &'w [RetainedWrite],
    asked: RecordIndex,
    answered: RecordIndex,
) -> Option<(&'w RetainedWrite, Vec<&'w RetainedWrite>)> {
    let lasts = |write: &RetainedWrite| {
        write.expiry_s.is_none_or(|expiry_s| {
            let expires_at = model.at(write.first()) + Duration::from_secs(expiry_s.into());
            let slack = model.faults.clock_skew_between(model.at(write.first()), model.at(answered))
                + model.faults.corrected_downtime(model.at(write.first()), model.at(answered));
            expires_at > model.at(answered) + slack + Duration::from_secs(1)
        })
    };
    let leaves = |write: &RetainedWrite| write.tag.is_some() && lasts(write);
    let done = writes.iter().rev().filter(|write| leaves(write) && write.surely_done(asked));
    done.into_iter().find_map(|write| {
        let later: Vec<&RetainedWrite> =
            writes.iter().filter(|other| !other.surely_before(write) && other.first() < answered).collect();
        later.iter().all(|other| leaves(other)).then_some((write, later))
    })
}

/// Whether the session, after its SUBSCRIBE, received any of the retained publishes in `writes`, in a
/// delivery that `counts` accepts.
fn was_given(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    writes: &[RetainedWrite],
    sub: &SubscribedFilter<'_>,
    counts: impl Fn(&RetainedWrite, &Delivery<'_>) -> bool,
) -> bool {
    let since = model.deliveries_of(lifetime.no).iter().filter(|delivery| delivery.index > sub.requested);
    since
        .filter(|delivery| delivery.tag.is_some())
        .any(|delivery| writes.iter().any(|write| write.tag == delivery.tag && counts(write, delivery)))
}

/// Whether the broker recorded a reason for not delivering one of the retained publishes in `writes` to the
/// session.
fn has_reason(model: &Model<'_>, lifetime: &SessionLifetime<'_>, writes: &[&RetainedWrite]) -> bool {
    let mut tags = writes.iter().filter_map(|write| write.tag);
    tags.any(|tag| model.reasons(lifetime.client_id, tag).next().is_some())
}

/// Whether no fault was active around a SUBSCRIBE, and its connection stayed open.
fn calm_around(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    sub: &SubscribedFilter<'_>,
    answered: RecordIndex,
) -> bool {
    let conn = &model.conns[&sub.conn];
    let until = model.at(answered) + Duration::from_secs(2);
    let open_until = conn.kept_until;
    let heard = !model.faults.half_open(conn.client, conn.opened_at, until);
    heard
        && lifetime.conns.contains(&conn.id)
        && open_until >= until
        && model.faults.calm(model.at(sub.requested), until)
}

fn flags_and_counts(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> Option<Violation> {
    let subs = model.subs_of(lifetime.no);
    let mut given: BTreeMap<MessageId, usize> = BTreeMap::new();
    for delivery in model.distinct_deliveries(lifetime).filter(|delivery| delivery.retained) {
        let (Some(tag), Ok(topic)) = (delivery.tag, TopicName::parse(delivery.publish.topic.clone())) else {
            continue;
        };
        let Some(message) = model.published.get(&tag) else { continue };
        model.cases.judged("deliveries with RETAIN");
        if !message.retain {
            let what = format!("{tag} was delivered with RETAIN, but published without it");
            return Some(
                Violation::at(model, delivery.index, what).about(tag).after([message.first().index]),
            );
        }
        let count = given.entry(tag).or_insert(0);
        *count += 1;
        let allowed = retained_copies_allowed(model, subs, &topic, message, delivery.index);
        if *count > allowed {
            let what = format!(
                "{tag} on '{topic}' was delivered as a retained message {count} times, but at most {allowed} \
                 were requested"
            );
            let asked = subs.iter().filter(|sub| sub.matches(&topic)).map(|sub| sub.requested);
            return Some(Violation::at(model, delivery.index, what).about(tag).after(asked));
        }
    }
    live_and_retained(model, lifetime)
}

/// How many copies of a message a session may receive with RETAIN set. Each SUBSCRIBE that may ask for it
/// allows one copy. Retain As Published also allows the live copies.
fn retained_copies_allowed(
    model: &Model<'_>,
    subs: &[SubscribedFilter<'_>],
    topic: &TopicName,
    message: &Publication<'_>,
    until: RecordIndex,
) -> usize {
    let known = |sub: &SubscribedFilter<'_>| {
        subs.iter().any(|other| {
            let granted = other.granted().is_some_and(|(index, _)| index < sub.requested);
            let kept = other.unsubscribing.is_none_or(|index| index > sub.requested);
            !other.carried && granted && kept && other.options.filter == sub.options.filter
        })
    };
    let triggers =
        asking(subs, topic, until).filter(|sub| sub.options.retain_handling == 0 || !known(sub)).count();
    let as_published =
        subs.iter().any(|sub| sub.options.retain_as_published && sub.requested < until && sub.matches(topic));
    // A QoS 1 message may come live more than once if its publisher sent it more than once.
    let live = if model.sent_in_one_session(message) && message.qos == QoS::ExactlyOnce {
        1
    } else {
        message.sent.len()
    };
    let groups = subs.iter().filter(|sub| sub.is_shared() && sub.matches(topic)).count();
    triggers + if as_published { live * (1 + groups) } else { 0 }
}

/// The first message that was delivered both live and as a retained message, although only one SUBSCRIBE
/// matched it.
fn live_and_retained(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> Option<Violation> {
    let subs = model.subs_of(lifetime.no);
    let mut live: BTreeMap<MessageId, &Delivery<'_>> = BTreeMap::new();
    let mut retained: BTreeMap<MessageId, &Delivery<'_>> = BTreeMap::new();
    for delivery in model.deliveries_of(lifetime.no) {
        if let Some(tag) = delivery.tag {
            let copies = if delivery.retained { &mut retained } else { &mut live };
            copies.entry(tag).or_insert(delivery);
        }
    }
    retained.into_iter().find_map(|(tag, retained)| {
        let (live, message) = (live.get(&tag)?, model.published.get(&tag)?);
        let mut matching = subs.iter().filter(|sub| sub.matches(&message.topic));
        let only = matching.next().filter(|_| matching.next().is_none())?;
        let plain = !only.is_shared() && !only.options.retain_as_published && !only.carried;
        if !plain || message.was_resent() {
            return None;
        }
        let what = format!("{tag} was delivered both as a retained and as a live message for one SUBSCRIBE");
        Some(Violation::at(model, retained.index, what).about(tag).after([live.index, only.requested]))
    })
}

/// The first retained publish, concurrent with a SUBSCRIBE, that was delivered neither live nor as a retained
/// message.
fn gap(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> Option<Violation> {
    if !lifetime.at_rest {
        return None;
    }
    for sub in model
        .subs_of(lifetime.no)
        .iter()
        .filter(|sub| sub.unsubscribing.is_none() && must_be_given(model, lifetime, sub))
    {
        let Some((answered, granted)) = sub.granted() else { continue };
        for (topic, writes) in &model.writes {
            let Ok(name) = TopicName::parse((*topic).into()) else { continue };
            if !sub.matches(&name) || !may_receive(model, lifetime, topic) {
                continue;
            }
            for write in writes {
                let (Some(tag), Some(done)) = (write.tag, write.acknowledged) else { continue };
                // Also honour No Local on a subscription that replaced `sub` before the publish took effect.
                let replaced_by = model.subs_of(lifetime.no).iter().filter(|other| {
                    other.options.filter == sub.options.filter
                        && (sub.requested..done).contains(&other.requested)
                });
                if replaced_by.into_iter().any(|other| is_excluded_by_no_local(model, lifetime, other, write))
                {
                    continue;
                }
                let around = write.first() < answered && done > sub.requested && !write.refused;
                let alone = writes.iter().all(|other| {
                    other.tag == write.tag || other.surely_before(write) || other.first() > answered
                });
                let exact = write.qos.min(granted) != QoS::AtMostOnce && write.expiry_s.is_none();
                let publisher = model.conns.get(&write.sent[0].1);
                let may_be_denied = |conn| model.allowed(conn, Action::Publish, topic) != Some(true);
                let is_judged = around
                    && is_judged!(model, "retained publishes during a SUBSCRIBE",
                        !alone => "another retained publish was concurrent",
                        !exact => "the message has QoS 0 or an expiry",
                        has_reason(model, lifetime, &[write]) => HAS_REASON,
                        publisher.is_some_and(may_be_denied) => "the publish may be unauthorized",
                    );
                if is_judged && !was_given(model, lifetime, std::slice::from_ref(write), sub, |_, _| true) {
                    let what = format!(
                        "{tag} was published with RETAIN while '{}' subscribed, and was delivered \
                         neither as a retained nor as a live message",
                        lifetime.client_id
                    );
                    let violation = Violation::at(model, answered, what).about(tag);
                    return Some(violation.after([sub.requested, write.first(), done]));
                }
            }
        }
    }
    None
}
