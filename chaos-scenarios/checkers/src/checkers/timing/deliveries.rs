//! Acknowledged messages reach idle subscribers in time whenever the shards are available.

use super::drain::slow_drain;
use super::missing::{accepted, missing_delivery};
use super::{
    AckedMessage, client_delays, groups, idle_intervals, if_exact, pending_subscriptions, seconds,
    transfer_time,
};
use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Violation};
use crate::model::availability::{Availability, RequiredShards, before, deadline};
use crate::model::{Conn, DeliveryKind, Model, Publication, RecordIndex, SessionLifetime};
use broker_core::event::Event;
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, MessageId, Packet, QoS};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - Runs outside the simulator, the federated architectures, and runs that may lose acknowledged data.
/// - The deadline restarts after each outage of any shard, after a fault that delays the client, with each
///   message that the client receives, and when the client has acknowledged all its deliveries. While a backlog
///   drains, each restart allows only the round trip and the commits; all together share one margin for timers.
/// - The deadline also restarts at the SUBACK for a matching filter, which must precede the message.
/// - A QoS 0 delivery to a resumed session may wait 1 s for the gateway of the previous connection, if a node
///   or link has been impaired since the session began.
/// - Publishes that the broker did not acknowledge, and will messages that were neither due nor delivered to any
///   client, are not checked.
/// - A shared subscription gets twice the time. It is checked only if no
///   member requested QoS 0. A message is due at any member, even one that joined later, if the group has
///   certainly existed since the publish and no other member can have been connected since then.
/// - A message need not arrive if it may have expired by the deadline, has a recorded drop reason other than
///   the end of the session, or may be forbidden. A will that cannot be retained must still arrive.
/// - A message that was locked, because its subscriber had lost the permission to read it, has no deadline.
/// - A message also need not arrive unless the session was certainly
///   subscribed until the deadline, with QoS 1 or 2 and without No Local.
pub(in crate::checkers) const DELIVERED_IN_TIME: Checker = Checker {
    number: 70,
    name: "DeliveredInTime",
    statement: "while the shards are available, an acknowledged message or a published will reaches a connected, idle subscriber within a round trip, three commits and 0.15 s, whatever other faults persist",
    clause: "ours",
    check: |model| {
        if_exact(model, |availability| {
            if let Some(why) = model.faults.forgetful() {
                model.cases.exempt_run(why);
                return None;
            }
            let (acknowledged, accepted) = (acknowledged(model), accepted(model));
            let late = model.lifetimes.iter().flat_map(|session| {
                let late = late_delivery(model, availability, &acknowledged, session).into_iter();
                late.chain(missing_delivery(model, availability, &accepted, session))
                    .chain(slow_drain(model, availability, session))
                    .chain(groups::stranded(model, availability, &acknowledged, session))
            });
            late.min_by_key(|violation| violation.at)
        })
    },
};

/// A leader waits at most this long for the gateway of a resumed session's previous connection.
const RECONNECT_BUFFER_TIMEOUT: Duration = Duration::from_secs(1);

/// The messages that the broker has accepted, in the order of their acknowledgement. A will message has no
/// acknowledgement, so the last `WillSent` event of its client before its first delivery takes that role.
fn acknowledged<'m, 'a>(model: &'m Model<'a>) -> Vec<AckedMessage<'m, 'a>> {
    let messages = model.published.values();
    let mut acknowledged: Vec<_> =
        messages.filter_map(|message| Some((message.acknowledged?, message))).collect();
    let mut reports: BTreeMap<&str, RecordIndex> = BTreeMap::new();
    let mut arrived: BTreeSet<MessageId> = BTreeSet::new();
    let wills: BTreeMap<MessageId, &Publication<'a>> = model
        .published
        .values()
        .filter(|message| message.will_of.is_some())
        .map(|will| (will.tag, will))
        .collect();
    for (index, record) in model.history.records.iter().enumerate().filter(|_| !wills.is_empty()) {
        match &record.kind {
            EventKind::Broker { event: Event::WillSent { client_id }, .. } => {
                _ = reports.insert(client_id, index);
            }
            EventKind::Received { packet: Packet::Publish(publish), .. } if !reports.is_empty() => {
                let will =
                    publish.tag().and_then(|tag| wills.get(&tag)).filter(|will| arrived.insert(will.tag));
                acknowledged.extend(will.and_then(|will| {
                    let report = *reports.get(will.client_id?)?;
                    (report > model.conns[&will.will_of?].accepted()?).then_some((report, *will))
                }));
            }
            _ => {}
        }
    }
    acknowledged.sort_unstable_by_key(|(index, message)| (*index, message.tag));
    acknowledged
}

fn late_delivery(
    model: &Model<'_>,
    availability: &Availability,
    acknowledged: &[AckedMessage<'_, '_>],
    session: &SessionLifetime<'_>,
) -> Option<Violation> {
    const INTERVALS: &str = "idle times of subscribers";
    let bound = availability.budget.response();
    let arrivals = LazyCell::new(|| {
        let mut arrivals: BTreeMap<MessageId, (RecordIndex, bool)> = BTreeMap::new();
        for delivery in model.deliveries_of(session.no) {
            if let Some(tag) = delivery.tag {
                arrivals
                    .entry(tag)
                    .or_insert((delivery.index, delivery.copy == DeliveryKind::First && !delivery.retained));
            }
        }
        arrivals
    });
    // Messages before `next` have arrived, or never will.
    let began = model.conns[session.conns.first()?].opened;
    let mut next = acknowledged.partition_point(|(index, _)| *index < began);
    for conn in session.conns.iter().map(|conn| &model.conns[conn]) {
        for (from, until) in
            idle_intervals(model, conn).into_iter().filter(|(from, until)| *from + bound < *until)
        {
            let is_pending = |message: &Publication<'_>| {
                arrivals.get(&message.tag).is_some_and(|(index, is_live)| {
                    *is_live
                        && model.at(*index) >= until
                        && !is_shared(model, session, message)
                        && !model.was_withheld(session, message.tag, 0..*index)
                })
            };
            let candidates =
                acknowledged[next..].iter().take_while(|(index, _)| model.at(*index) + bound < until);
            next += candidates.take_while(|(_, message)| !is_pending(message)).count();
            let Some(&(index, message)) =
                acknowledged.get(next).filter(|(index, _)| model.at(*index) + bound < until)
            else {
                model.cases.judged(INTERVALS);
                continue;
            };
            let from = from.max(model.at(index));
            let mut excused = availability.outages(conn.node, RequiredShards::All, from);
            excused.extend(client_delays(model, conn));
            excused.extend(pending_subscriptions(model, session, conn, |sub| sub.matches(&message.topic)));
            let due_at = deadline(
                from,
                bound
                    + transfer_time(model, availability, conn, (before(until, bound), until))
                    + availability.queueing(from)
                    + wait_for_previous_gateway(model, availability, session, conn, message, until),
                excused,
            );
            if is_judged!(model, INTERVALS, due_at >= until => "an outage or a fault extended the deadline") {
                let what = format!(
                    "{} on '{}' had not reached the idle subscriber '{}' at node {} by {}; it was accepted at {} \
                     and due at {}, after the shards had been available for {:.3} s",
                    message.tag,
                    message.topic,
                    session.client_id,
                    conn.node,
                    seconds(until),
                    seconds(model.at(index)),
                    seconds(due_at),
                    bound.as_secs_f64()
                );
                let arrival = arrivals.get(&message.tag).map(|(index, _)| *index);
                let violation = Violation::at(model, conn.accepted()?, what).about(message.tag);
                return Some(Violation {
                    at: due_at,
                    ..violation.after([message.first().index, index]).after(arrival)
                });
            }
        }
    }
    None
}

/// How long a leader may buffer `message` for `conn`, so that it does not overtake the QoS 0 messages that
/// the gateway of an earlier connection has yet to return.
fn wait_for_previous_gateway(
    model: &Model<'_>,
    availability: &Availability,
    session: &SessionLifetime<'_>,
    conn: &Conn<'_>,
    message: &Publication<'_>,
    until: Instant,
) -> Duration {
    let arrival = model.deliveries_of(session.no).iter().find(|delivery| delivery.tag == Some(message.tag));
    let began_at = model.conns[&session.conns[0]].opened_at;
    let may_wait = conn.resumed()
        && arrival.is_some_and(|delivery| delivery.publish.qos == QoS::AtMostOnce)
        && availability.impaired(began_at, until).next().is_some();
    if may_wait { availability.budget.timeout(RECONNECT_BUFFER_TIMEOUT) } else { Duration::ZERO }
}

/// Whether `message` matches a shared subscription of `session`. If so, the broker may first have assigned
/// the message to another member.
fn is_shared(model: &Model<'_>, session: &SessionLifetime<'_>, message: &Publication<'_>) -> bool {
    model.subs_of(session.no).iter().any(|sub| sub.is_shared() && sub.matches(&message.topic))
}
