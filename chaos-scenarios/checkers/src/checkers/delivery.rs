//! Checks that acknowledged messages are delivered (checkers 1 and 2).
//!
//! Checkers 4, 5, 21, 24 and 25 check the same invariant around packet identifier reuse, session resumption
//! and SUBSCRIBE. Checkers 45 and 47 cover clients that pipeline their packets.

use super::messages::{UnstablePeriods, has_ordered_topics, may_drop_unseen};
use super::{Checker, Verdict, Violation, backpressure, if_durable};
use crate::checkers::cases::is_judged;
use crate::model::availability::before;
use crate::model::requests::{self, RequestKind};
use crate::model::{
    Conn, DeliveryStatus, ExpectedDelivery, LifetimeId, Model, Publication, SessionLifetime, SessionStart,
    SubscribedFilter, garbled_at,
};
use broker_core::auth::Action;
use broker_core::time::{Duration, Instant};
use sim::history::{MessageId, QoS};
use std::cell::LazyCell;
use std::collections::BTreeSet;

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - Messages for a session that ends or unsubscribes later, which MQTT lets a broker discard. `NoGap` and
///   `DeliveredInTime` cover them. A durable session in the simulator has no such exemption, except in a
///   federation or with a bridge: its messages must arrive, or have a recorded drop reason.
/// - Messages for a shared subscription that has a member with QoS 0, or that may still be queued at the end.
/// - At another site: messages from before the bridge's first connection with their filter, and dead letters
///   that remain, have expired or were discarded. `DeadLetterJustified` requires a reason for each.
/// - Messages that have a recorded drop reason or may have expired before the run ended, and sessions that
///   set a Maximum Packet Size or may have lacked the permission for the topic: the broker may drop these.
///   `NoSilentDrop` (checker 2) requires a valid reason for each drop. A message may expire 2 s plus twice
///   the clock error early.
pub(super) const NO_ACKNOWLEDGED_LOSS: Checker = Checker {
    number: 1,
    name: "NoAcknowledgedLoss",
    statement: "an acknowledged QoS 1 or 2 message reaches every session whose subscription was granted before the publish, despite any crash",
    clause: "MQTT-4.3.2-4, MQTT-4.3.3-8, MQTT-4.5.0-1",
    check: |model| if_durable(model, || first_loss(model, true)),
};

/// Exemptions:
/// - Histories without the broker's events are not judged.
/// - Runs that may lose acknowledged data. Recorded drop reasons must be valid even then.
/// - Messages that the session need not receive (see `NoAcknowledgedLoss`).
/// - When a session ends, the broker records only the number of its messages on disk. Each replica's record
///   excuses that many messages.
/// - The same holds for the messages on disk that `drop_oldest` removes, except for those behind an older
///   message of their topic that was still queued.
/// - Only the first record of a drop reason for each message and client is checked. The reason may have
///   applied at any time since the publish, with the tolerances of `RefusalJustified` (checker 50).
/// - `Expired` may be recorded 1 s (0.25 s in the simulator, unless nodes are federated or bridged) plus
///   the clock error early. `SessionEnded` may be recorded 1 s plus the clock error before a session expiry.
/// - An expired message counts towards `QueueFull`, except in a simulation in which no
///   fault occurred and its client was offline, from 2 s before it was sent until 2 s after its expiry.
/// - In the simulator, a message does not count if a durable session has drained its queue without receiving it.
/// - `QueueFull` and `SlowConsumer` count a message until its client has acknowledged it, it was dropped, or
///   a new session began; during a fault they count it for longer. For the queue of another node, everything
///   sent so far counts. Subscribers of `$SYS` are not judged.
/// - If the disks are near their margin and all queues together may have reached `queue_bytes_max`,
///   `QueueFull` is valid for a queue that has held another message since 1 s before the publish. After a
///   fault, or with a threshold that limits throughput, it is valid for an empty queue too.
/// - A shared subscription's queue counts a message until a member has acknowledged it. For a member, a
///   shared message also counts in its later sessions. A group may end unless one session surely stayed a
///   member.
/// - `SlowConsumer` is valid only with a backlog of a quarter of `outbox_bytes_max`, and with a message or a
///   matching subscription that may have had QoS 0.
/// - A report that a message was locked counts as `NotAuthorized`. `BacklogSurvivesRevocation` (checker 100)
///   requires its delivery once the permission is restored.
/// - `NotAuthorized` follows the access rules of the last second or, for a member of a shared
///   subscription, of any earlier time. `PacketTooLarge` may be recorded about 20 bytes early.
/// - A denied transmission does not excuse a message that was acknowledged with MQTT 5.0, except outside the
///   simulator, in a federation, with a bridge, or for a shared subscription.
/// - For a shared subscription, a drop reason recorded for any member is accepted, with two limits.
///   `SessionEnded` is accepted only for a QoS 2 message in a group with a QoS 2 member. If some member is
///   always authorized, `NotAuthorized` is accepted only for such a message at a client that connected more
///   than once. For messages on disk the broker records only the number of drops, so a count for
///   `SessionEnded` excuses that many such QoS 2 messages.
pub(super) const NO_SILENT_DROP: Checker = Checker {
    number: 2,
    name: "NoSilentDrop",
    statement: "an acknowledged message that a session never received has a recorded drop reason, and that \
                reason applied",
    clause: "MQTT-4.5.0-1",
    check: no_silent_drop,
};

/// Exemptions:
/// - The exemptions of `NoAcknowledgedLoss` (checker 1).
pub(super) const QOS2_NEW_AFTER_COMP: Checker = Checker {
    number: 4,
    name: "Qos2NewAfterComp",
    statement: "a PUBLISH that reuses a packet identifier after PUBCOMP is a new message, and is delivered",
    clause: "MQTT-4.3.3-12",
    check: |model| if_durable(model, || lost(model, |expected| reuses_id(model, expected, QoS::ExactlyOnce))),
};

/// Exemptions:
/// - The exemptions of `NoAcknowledgedLoss` (checker 1).
pub(super) const QOS1_NEW_AFTER_ACK: Checker = Checker {
    number: 5,
    name: "Qos1NewAfterAck",
    statement: "a PUBLISH that reuses a packet identifier after PUBACK is a new message, regardless of DUP",
    clause: "MQTT-4.3.2-5",
    check: |model| if_durable(model, || lost(model, |expected| reuses_id(model, expected, QoS::AtLeastOnce))),
};

/// Exemptions:
/// - The exemptions of `NoAcknowledgedLoss` (checker 1).
/// - For QoS 0, the exemptions of `SubackEffective` (checker 24).
pub(super) const RESUMED_SUBSCRIPTIONS_ACTIVE: Checker = Checker {
    number: 21,
    name: "ResumedSubscriptionsActive",
    statement: "the subscriptions of a resumed session are in force before CONNACK is sent",
    clause: "MQTT-3.1.2-5",
    check: |model| {
        if_durable(model, || {
            lost(model, |expected| connected_since(model, expected, false))
                .or_else(|| lost_at_most_once(model, |conn, sub| sub.conn != conn.id && conn.resumed()))
        })
    },
};

/// Exemptions:
/// - The exemptions of `NoAcknowledgedLoss` (checker 1).
/// - QoS 0 messages, unless both connections stayed open for 2 s, and in that time each shard kept its leader
///   and its quorum, both clients' nodes reached the leaders, and neither client had a fault or a half-open
///   connection: QoS 0 is never resent. Outside the simulator and in a federation, any fault counts. `NoGap` checks QoS 0 without these two conditions.
///   That time lasts until 2 s after the answers to the publisher's earlier SUBSCRIBE and UNSUBSCRIBE.
/// - A QoS 0 message that followed malformed bytes, was refused, was sent twice, may have expired before the
///   run ended, has a recorded drop reason, or whose publisher or subscriber may have lacked the permission.
///   Will messages, which `WillSent` (checker 29) covers.
/// - A QoS 0 message whose connection closed while a lowered backpressure threshold kept it unread. With a
///   threshold that limits throughput, a delivery has no deadline, so the subscriber must stay until the end.
/// - QoS 0 messages for shared subscriptions, which another member may get, or for subscriptions that were
///   removed later. A session's own QoS 0 messages, if any of its subscriptions has No Local.
/// - QoS 0 messages that may still be in transit: the subscriber is half-open or was still receiving in the
///   last second, or an overlapping subscription raises the QoS and the session is not idle at the end.
/// - A subscriber with a Maximum Packet Size, in histories without the broker's events.
pub(super) const SUBACK_EFFECTIVE: Checker = Checker {
    number: 24,
    name: "SubackEffective",
    statement: "after SUBACK, every matching message is delivered; QoS 0 messages may be lost only during faults",
    clause: "MQTT-3.8.4-1",
    check: |model| {
        if_durable(model, || {
            lost(model, |expected| connected_since(model, expected, true))
                .or_else(|| lost_at_most_once(model, |conn, sub| sub.conn == conn.id))
        })
    },
};

/// Exemptions:
/// - The exemptions of `NoAcknowledgedLoss` (checker 1).
pub(super) const RESUBSCRIBE_NO_LOSS: Checker = Checker {
    number: 25,
    name: "ResubscribeNoLoss",
    statement: "replacing a subscription loses no message",
    clause: "MQTT-3.8.4-3, MQTT-3.8.4-4",
    check: |model| if_durable(model, || lost(model, |expected| while_resubscribing(model, expected))),
};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - The QoS 0 exemptions of `SubackEffective` (checker 24), which apply here to every QoS. QoS 1 and 2
///   messages without an acknowledgement.
/// - Sessions with any No Local subscription. Subscriptions that are shared, not granted, or
///   replaced later.
/// - A QoS 1 or 2 message, if the client still received earlier ones in the last 2 s of its connection.
pub(super) const PIPELINED_ORDER: Checker = Checker {
    number: 45,
    name: "PipelinedOrder",
    statement: "a client receives the messages that it publishes after its own SUBSCRIBE and before its own UNSUBSCRIBE, even if it pipelines these packets",
    clause: "MQTT-3.8.4-1, MQTT-4.6.0-6; ours for different topics",
    check: |model| if_durable(model, || out_of_turn(model)),
};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - Connections that were refused, or whose DISCONNECT may have been lost.
/// - The QoS 0 exemptions of `SubackEffective` (checker 24), which apply here to every QoS. The publisher
///   need not stay connected.
/// - A QoS 1 or 2 message, if the subscriber still received earlier ones in the last 2 s of its connection.
pub(super) const PROCESSED_BEFORE_DISCONNECT: Checker = Checker {
    number: 47,
    name: "ProcessedBeforeDisconnect",
    statement: "the broker processes all packets that precede a DISCONNECT, even if the client did not wait for CONNACK",
    clause: "MQTT-3.1.2-22, MQTT-3.14.4-1; ours",
    check: |model| if_durable(model, || missed(model, was_read_before_disconnect, |_, _, _| true)),
};

/// The first message that was not delivered back to its publisher, although the same connection had sent a
/// matching SUBSCRIBE before the PUBLISH, and no fault was active.
fn out_of_turn(model: &Model<'_>) -> Option<Violation> {
    let (arrived, stability) = (LazyCell::new(|| arrivals(model)), UnstablePeriods::new(model));
    let sent_once = |message: &&Publication<'_>| message.will_of.is_none() && message.sent.len() == 1;
    for message in model.published.values().filter(sent_once) {
        let (first, sent_at) = (message.first(), model.at(message.first().index));
        let conn = &model.conns[&first.conn];
        if !was_accepted(model, message, conn, sent_at)
            || !is_deliverable(model, &stability, message, conn, sent_at)
            || !reachable(model, message, conn)
        {
            continue;
        }
        let Some(lifetime) = model.lifetimes.iter().find(|lifetime| lifetime.conns.contains(&conn.id)) else {
            continue;
        };
        let subs = model.subs_of(lifetime.no);
        if subs.iter().any(|sub| sub.options.no_local) {
            continue;
        }
        let asked = subs.iter().find(|sub| {
            let is_last =
                !subs.iter().any(|other| other.requested > sub.requested && other.filter == sub.filter);
            sub.conn == conn.id
                && sub.requested < first.index
                && sub.granted().is_some()
                && sub.unsubscribing.is_none_or(|given_up| given_up > first.index)
                && is_last
                && !sub.is_shared()
                && sub.matches(&message.topic)
        });
        if let Some(sub) = asked
            && is_judged!(model, "deliveries",
                left_with_backlog(model, lifetime, conn, message) => LEFT_WITH_BACKLOG,
                has_reason(model, lifetime, message) => HAS_REASON,
            )
            && !arrived.contains(&(lifetime.no, message.tag))
        {
            let what = format!(
                "{} on '{}' was not delivered back to '{}', which had sent SUBSCRIBE '{}' before it",
                message.tag, message.topic, lifetime.client_id, sub.options.filter
            );
            return Some(Violation::at(model, first.index, what).about(message.tag).after([sub.requested]));
        }
    }
    None
}

/// The first required delivery that is missing and not exempt, among those that `concerned` selects.
fn lost(model: &Model<'_>, concerned: impl Fn(&ExpectedDelivery) -> bool) -> Option<Violation> {
    first_missing(model, concerned).map(|expected| report(model, expected))
}

/// The first missing delivery that is required and that `concerned` selects. [`lost`] turns it into a
/// violation.
pub(super) fn first_missing<'m>(
    model: &'m Model<'_>,
    concerned: impl Fn(&ExpectedDelivery) -> bool,
) -> Option<&'m ExpectedDelivery> {
    model.expected.iter().filter(|expected| concerned(expected)).find(|expected| {
        model.cases.count_one("owed deliveries", exemption(expected, true))
            && expected.missing == DeliveryStatus::Silently
    })
}

/// Why a required delivery may be missing. With `may_drop`, a message that MQTT allows the broker to drop is
/// exempt. Otherwise each drop needs a recorded drop reason.
fn exemption(expected: &ExpectedDelivery, may_drop: bool) -> Option<&'static str> {
    match expected.missing {
        _ if !may_drop => None,
        _ if expected.excusable => Some("the message may expire, or be forbidden or too large"),
        DeliveryStatus::Excused(..) => Some(HAS_REASON),
        DeliveryStatus::No | DeliveryStatus::Silently => None,
    }
}

/// The first required delivery that is missing without a recorded drop reason (see [`exemption`]). The
/// count of cases includes the acknowledged messages that match a subscription but need not be delivered.
fn first_loss(model: &Model<'_>, may_drop: bool) -> Option<Violation> {
    model.for_each_claim(|claim| {
        let kind = match claim.is_durable {
            true => "acknowledged messages for durable sessions",
            false => "acknowledged messages for clean sessions",
        };
        model
            .cases
            .count_one(kind, claim.expected.map_or_else(Some, |expected| exemption(expected, may_drop)));
    });
    let lost = model
        .expected
        .iter()
        .find(|it| it.missing == DeliveryStatus::Silently && exemption(it, may_drop).is_none());
    lost.map(|expected| report(model, expected))
}

fn report(model: &Model<'_>, expected: &ExpectedDelivery) -> Violation {
    let lifetime = model.lifetime(expected.lifetime);
    let sub = &model.subs_of(expected.lifetime)[expected.sub];
    let message = &model.published[&expected.tag];
    let whom = match &expected.group {
        Some(group) => format!("reached no member of {group}"),
        None => format!("did not reach '{}'", lifetime.client_id),
    };
    let what = format!(
        "{} on '{}' (QoS {}) was acknowledged and {whom}, whose subscription to '{}' was acknowledged before it was sent",
        expected.tag, message.topic, message.qos as u8, sub.options.filter,
    );
    let answered = sub.granted().map(|(index, _)| index);
    let conn = model.last_conn(lifetime);
    let mut violation = Violation::at(model, expected.acknowledged, what)
        .about(expected.tag)
        .after(message.sent.iter().map(|sending| sending.index))
        .after(answered)
        .after(conn.accepted());
    violation.client = Some(conn.client);
    violation.conn = Some(conn.id);
    violation
}

fn reuses_id(model: &Model<'_>, expected: &ExpectedDelivery, qos: QoS) -> bool {
    let message = &model.published[&expected.tag];
    message.qos == qos && message.reuses_id_of.is_some()
}

/// Whether the message was published while the session was connected. With `own`, the subscription must have
/// been made on that same connection, and otherwise on an earlier one.
fn connected_since(model: &Model<'_>, expected: &ExpectedDelivery, own: bool) -> bool {
    let sub = &model.subs_of(expected.lifetime)[expected.sub];
    let conn = model.conn_before(model.lifetime(expected.lifetime), expected.sent);
    conn.is_some_and(|conn| conn.open_at(expected.sent) && (sub.conn == conn.id) == own)
}

fn while_resubscribing(model: &Model<'_>, expected: &ExpectedDelivery) -> bool {
    let subs = model.subs_of(expected.lifetime);
    let sub = &subs[expected.sub];
    subs.iter().filter(|other| other.requested > sub.requested && other.filter == sub.filter).any(|other| {
        let answered = other.answered.map_or(usize::MAX, |(index, _)| index);
        expected.sent < answered && other.requested < expected.acknowledged
    })
}

/// The exemption label for a missing message whose drop the broker recorded. The checker `NoSilentDrop`
/// verifies the recorded reason.
pub(super) const HAS_REASON: &str = "the broker recorded a drop reason";

const LEFT_WITH_BACKLOG: &str = "the subscriber left while it received earlier messages";

/// Whether `message` may have waited for the in-flight window of `conn` until the close, behind earlier messages.
fn left_with_backlog(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    conn: &Conn<'_>,
    message: &Publication<'_>,
) -> bool {
    let Some((_, closed_at, _)) = conn.closed.filter(|_| message.qos != QoS::AtMostOnce) else {
        return false;
    };
    let deliveries = model.deliveries_of(lifetime.no).iter().rev();
    deliveries.take_while(|it| model.at(it.index) + QOS0_DELAY_MAX > closed_at).any(|it| {
        let earlier = it.tag.and_then(|tag| model.published.get(&tag));
        it.conn == conn.id
            && it.publish.qos != QoS::AtMostOnce
            && earlier.is_some_and(|earlier| earlier.first().index < message.first().index)
    })
}

/// The maximum delivery time of a QoS 0 message while no fault is active.
pub(super) const QOS0_DELAY_MAX: Duration = Duration::from_secs(2);

/// The first QoS 0 message that did not reach a subscription although no fault was active.
/// `concerned` picks the subscriptions.
fn lost_at_most_once(
    model: &Model<'_>,
    concerned: impl Fn(&Conn<'_>, &SubscribedFilter<'_>) -> bool,
) -> Option<Violation> {
    missed(model, was_accepted, |conn, sub, qos| qos == QoS::AtMostOnce && concerned(conn, sub))
}

/// The first message that did not reach a connected client, although the broker surely accepted it
/// and no fault was active. `accepted` says whether the broker accepted the message. `concerned`
/// picks the subscriptions, also by the QoS that the delivery would have had.
fn missed(
    model: &Model<'_>,
    accepted: impl Fn(&Model<'_>, &Publication<'_>, &Conn<'_>, Instant) -> bool,
    concerned: impl Fn(&Conn<'_>, &SubscribedFilter<'_>, QoS) -> bool,
) -> Option<Violation> {
    let (arrived, stability) = (LazyCell::new(|| arrivals(model)), UnstablePeriods::new(model));
    let sent_once = |message: &&Publication<'_>| message.will_of.is_none() && message.sent.len() == 1;
    let is_throttled = model.scenario.is_throttled();
    for message in model.published.values().filter(sent_once) {
        let (first, sent_at) = (message.first(), model.at(message.first().index));
        let publisher = &model.conns[&first.conn];
        if !accepted(model, message, publisher, sent_at)
            || !is_deliverable(model, &stability, message, publisher, sent_at)
        {
            continue;
        }
        for lifetime in &model.lifetimes {
            let Some(conn) = model.conn_before(lifetime, first.index) else { continue };
            if !stays(model, conn, sent_at)
                || !reachable(model, message, conn)
                || !has_stable_path(model, &stability, conn, sent_at)
            {
                continue;
            }
            let subs = model.subs_of(lifetime.no);
            let own = message.client_id == Some(lifetime.client_id);
            let local = own && subs.iter().any(|other| other.options.no_local);
            let sure = subs.iter().find(|sub| {
                sub.matches(&message.topic)
                    && !sub.is_shared()
                    && !local
                    && model
                        .surely(lifetime.no, sub, first.index, usize::MAX)
                        .is_some_and(|granted| concerned(conn, sub, granted.min(message.qos)))
            });
            let Some(sub) = sure else { continue };
            // An overlapping subscription raises the QoS, and the message then waits for the client's
            // earlier acknowledgements.
            let is_queued = |other: &SubscribedFilter<'_>| {
                other.options.qos.min(message.qos) > sub.options.qos && other.matches(&message.topic)
            };
            let is_missing = !arrived.contains(&(lifetime.no, message.tag));
            let is_judged = is_judged!(model, "deliveries without a fault",
                has_client_fault(model, conn, sent_at) => "a fault affected the subscriber",
                is_throttled && conn.closed.is_some() => "a threshold limits throughput, and the subscriber left",
                !lifetime.at_rest && subs.iter().any(is_queued) => "the message may still be queued",
                sub.options.qos != QoS::AtMostOnce && left_with_backlog(model, lifetime, conn, message)
                    => LEFT_WITH_BACKLOG,
                has_reason(model, lifetime, message) => HAS_REASON,
                is_missing && met_fault_after_waiting(model, &stability, message, conn)
                    => "the publish waited behind subscription requests until a fault",
            );
            if is_judged && is_missing {
                let what = format!(
                    "{} on '{}' did not reach '{}', subscribed to '{}' and connected, although no fault \
                     affected its path",
                    message.tag, message.topic, lifetime.client_id, sub.options.filter
                );
                let mut violation = Violation::at(model, first.index, what).about(message.tag);
                violation = violation.after(sub.granted().map(|(index, _)| index)).after(conn.accepted());
                return Some(violation);
            }
        }
    }
    None
}

/// Whether `message` waited behind its connection's SUBSCRIBE or UNSUBSCRIBE requests, and a fault or a close may
/// have affected it in that time or during its delivery to `subscriber`.
fn met_fault_after_waiting(
    model: &Model<'_>,
    stability: &UnstablePeriods,
    message: &Publication<'_>,
    subscriber: &Conn<'_>,
) -> bool {
    let (sent, publisher) = (message.first().index, &model.conns[&message.first().conn]);
    let earlier = requests::of(model, publisher).into_iter().filter(|request| {
        request.sent < sent && matches!(request.kind, RequestKind::Subscribe(_) | RequestKind::Unsubscribe(_))
    });
    let answered = earlier.filter_map(|request| request.answered).max();
    let Some(handled_at) = answered.filter(|index| sent < *index).map(|index| model.at(index)) else {
        return false;
    };
    let (from, until) = (model.at(sent), handled_at + QOS0_DELAY_MAX);
    !(stability.holds(from, until) || model.faults.calm(from, until))
        || !stays(model, subscriber, handled_at)
        || has_client_fault(model, subscriber, handled_at)
}

/// Whether the broker surely read a message: its connection stayed open, and it was acknowledged or, with
/// QoS 0, neither followed malformed bytes nor waited behind backpressure until the close.
fn was_accepted(
    model: &Model<'_>,
    message: &Publication<'_>,
    publisher: &Conn<'_>,
    sent_at: Instant,
) -> bool {
    stays(model, publisher, sent_at)
        && match message.qos {
            QoS::AtMostOnce => {
                garbled_at(model, publisher).is_none_or(|at| sent_at < at)
                    && !backpressure::may_be_unread_at_close(model, publisher, message.first().index)
            }
            QoS::AtLeastOnce | QoS::ExactlyOnce => message.acknowledged.is_some(),
        }
}

/// Whether the broker surely read everything that the publisher sent, up to its DISCONNECT.
fn was_read_before_disconnect(_: &Model<'_>, _: &Publication<'_>, publisher: &Conn<'_>, _: Instant) -> bool {
    publisher.goodbye_heard && publisher.connack.is_none_or(|(_, _, connack)| connack.reason == 0)
}

/// Whether a fault of the client of `conn` may have delayed or lost a message that was sent at `sent_at`.
fn has_client_fault(model: &Model<'_>, conn: &Conn<'_>, sent_at: Instant) -> bool {
    let (from, until) = (before(sent_at, QOS0_DELAY_MAX), sent_at + QOS0_DELAY_MAX);
    let mut own = model.faults.windows.iter().filter(|window| window.kind.client() == Some(conn.client));
    // A half-open connection does not recover when its fault ends.
    own.any(|window| window.from <= until && from <= window.until)
        || model.faults.half_open(conn.client, conn.opened_at, until)
}

/// Whether a message that was sent at `sent_at` could travel between the node of `conn` and the leaders.
fn has_stable_path(
    model: &Model<'_>,
    stability: &UnstablePeriods,
    conn: &Conn<'_>,
    sent_at: Instant,
) -> bool {
    let (from, until) = (before(sent_at, QOS0_DELAY_MAX), sent_at + QOS0_DELAY_MAX);
    (has_ordered_topics(model) && stability.holds_for(model, conn.node, sent_at, until))
        || model.faults.calm(from, until)
}

/// Whether a message must reach its subscribers: no fault affected the publisher or its path around its
/// publish, and it was not refused, forbidden or possibly expired.
fn is_deliverable(
    model: &Model<'_>,
    stability: &UnstablePeriods,
    message: &Publication<'_>,
    publisher: &Conn<'_>,
    sent_at: Instant,
) -> bool {
    is_judged!(model, "publishes",
        !has_stable_path(model, stability, publisher, sent_at) => "a node, a link or a leader was unstable",
        has_client_fault(model, publisher, sent_at) => "a fault affected the publisher",
        model.may_have_expired(message, model.faults.last_at) => "the message may expire",
        message.refused.is_some() || model.may(publisher, Action::Publish, &message.topic) != Some(true)
            => "the publish was refused, or may be forbidden",
    )
}

fn has_reason(model: &Model<'_>, lifetime: &SessionLifetime<'_>, message: &Publication<'_>) -> bool {
    model.reasons(lifetime.client_id, message.tag).next().is_some()
}

pub(super) fn reachable(model: &Model<'_>, message: &Publication<'_>, conn: &Conn<'_>) -> bool {
    let small = may_drop_unseen(model, conn);
    let heard = !model.faults.half_open(conn.client, conn.opened_at, model.faults.last_at);
    let drained = !conn.hears_until_the_end(&model.faults);
    heard && drained && !small && model.may(conn, Action::Subscribe, &message.topic) == Some(true)
}

/// Whether `conn` was open at `at`, and stayed open for the maximum delivery time of a QoS 0 message.
fn stays(model: &Model<'_>, conn: &Conn<'_>, at: Instant) -> bool {
    model.faults.end.is_some() && conn.opened_at <= at && conn.kept_until >= at + QOS0_DELAY_MAX
}

/// The messages that each session has received.
fn arrivals(model: &Model<'_>) -> BTreeSet<(LifetimeId, MessageId)> {
    let of_lives = model.sessions().flat_map(|(lifetime, _, deliveries)| {
        // An uncertain lifetime may continue the previous session, and so deliver that session's queue.
        let continued = std::iter::successors(Some(lifetime), |lifetime| {
            lifetime
                .previous
                .filter(|_| lifetime.began == SessionStart::Perhaps)
                .map(|previous| model.lifetime(previous))
        });
        continued
            .flat_map(|lifetime| deliveries.iter().filter_map(|delivery| Some((lifetime.no, delivery.tag?))))
    });
    of_lives.collect()
}

fn no_silent_drop(model: &Model<'_>) -> Verdict {
    if !model.has_events() {
        return Verdict::Unknown("the history contains no broker events".to_owned());
    }
    if let Some(violation) = super::causes::first_unjustified_drop(model) {
        return Verdict::Violated(violation);
    }
    if_durable(model, || first_loss(model, false))
}
