//! Arrival times and queued QoS 0 (checkers 93 and 94), in runs with [`FaultKind::AnnotateMessages`], and
//! recording subscriptions (checker 98).

use super::if_ordered;
use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Verdict, Violation};
use crate::model::{Conn, Delivery, Model, Publication, RecordIndex, SessionLifetime};
use broker_core::ids::ConnId;
use broker_core::internal::annotation::ARRIVAL_PROPERTY;
use broker_core::time::{Duration, Instant};
use quorate_samples::time::MEASURED_PROPERTY;
use sim::history::{MessageId, Publish, QoS};
use sim::scenario::FaultKind;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Exemptions:
/// - Runs without `annotate-messages`, runs that may lose acknowledged data, and federated architectures.
/// - Deliveries in MQTT 3.1.1, and administrators' messages.
/// - A missing time, if the subscriber has a Maximum Packet Size.
/// - After a step of a wall clock, a time may still follow the clock's earlier setting. A will may be dated early if
///   a node has started with a clock that was set back, because such a node keeps its old clock offset.
///   It may be dated late by the clock error since its connection was last known to work.
/// - Different times of a message that its publisher sent again.
/// - A will may date from the deletion of its session, even if the connection was served later: its gateway
///   learns of the deletion only afterwards.
pub(in crate::checkers) const ARRIVAL_TIME: Checker = Checker {
    number: 93,
    name: "ArrivalTime",
    statement: "all deliveries of a message have the same single arrival time, which lies between its publication and its first acknowledgement or delivery",
    clause: "ours",
    check: |model| if_annotated(model, first_wrong_time),
};

/// Exemptions:
/// - Runs without `annotate-messages`, runs that may lose acknowledged data, and federated architectures.
/// - A message that nobody received and the broker did not acknowledge, because it may not have arrived.
/// - Will messages, shared subscriptions, and subscriptions with No Local.
/// - A client's own message, if one of its subscriptions with No Local matches.
/// - A message that may have expired, or has a recorded drop reason.
/// - A message that may have been sent on a connection that ended, because QoS 0 is never resent.
/// - A session that is not connected and idle at the end.
pub(in crate::checkers) const QOS0_QUEUED: Checker = Checker {
    number: 94,
    name: "Qos0Queued",
    statement: "if QoS 0 is queued, a resumed session receives the messages that the broker has accepted since its client left",
    clause: "ours; MQTT-3.1.2-5 allows it",
    check: |model| if_annotated(model, first_unqueued),
};

/// Exemptions:
/// - Runs that may lose acknowledged data, and federated architectures.
/// - A message that nobody received and the broker did not acknowledge, because it may not have arrived.
/// - Will messages, and a message with a recorded drop reason.
/// - A message that was sent within a second of the SUBACK, which its gateway may not have known of.
/// - A session that is not connected and idle at the end.
pub(in crate::checkers) const RECORDING_COMPLETE: Checker = Checker {
    number: 98,
    name: "RecordingComplete",
    statement: "a recording subscription receives every message that the broker has accepted, even with QoS 0 or after its expiry",
    clause: "ours",
    check: |model| if_ordered(model, first_unrecorded),
};

/// The error of a gateway's reading of its wall clock.
const ROUNDING_MS: u64 = 3;

/// The error of a will's time: a leader logs its clock only at a tick, and only after a step of 100 ms.
const WILL_ERROR_MS: u64 = 200;

fn if_annotated(model: &Model<'_>, check: fn(&Model<'_>) -> Option<Violation>) -> Verdict {
    if model.scenario.annotates_messages() {
        return if_ordered(model, check);
    }
    model.cases.exempt_run("messages are not annotated");
    Verdict::Holds
}

/// For each message, the first record that proves that the broker has accepted it.
fn acceptances(model: &Model<'_>) -> BTreeMap<MessageId, RecordIndex> {
    let acknowledged = model.published.values().filter_map(|it| Some((it.tag, it.acknowledged?)));
    let delivered = model.deliveries.iter().flatten().filter_map(|it| Some((it.tag?, it.index)));
    let mut first = BTreeMap::new();
    for (tag, index) in acknowledged.chain(delivered) {
        let known = first.entry(tag).or_insert(index);
        *known = index.min(*known);
    }
    first
}

fn first_wrong_time(model: &Model<'_>) -> Option<Violation> {
    let acceptances = acceptances(model);
    let mut seen = BTreeMap::new();
    model.deliveries.iter().flatten().find_map(|delivery| {
        let (message, conn) = (model.published.get(&delivery.tag?)?, &model.conns[&delivery.conn]);
        let (times, sent) = (arrival_times(delivery), message.first().index);
        let is_judged = is_judged!(model, "deliveries",
            !conn.is_v5() => "the subscriber uses MQTT 3.1.1",
            times.is_empty() && conn.connect?.2.packet_bytes_max.is_some() => "the time may not fit",
        );
        // A resent message can be accepted again after its first delivery.
        let accepted = if message.sent.len() > 1 { delivery.index } else { acceptances[&message.tag] };
        let possible =
            possible_times(model, message, model.at(accepted), clock_settings(model, model.at(accepted)));
        let problem = match times[..] {
            _ if !is_judged => return None,
            [time] if !time.parse().is_ok_and(|time| possible.iter().any(|range| range.contains(&time))) => {
                format!("the arrival time {time}, outside of {possible:?}")
            }
            [time] if message.sent.len() == 1 && *seen.entry(message.tag).or_insert(time) != time => {
                format!("the arrival times {} and {time}", seen[&message.tag])
            }
            [_] => return None,
            _ => format!("{} arrival times", times.len()),
        };
        let what = format!("{} on '{}' was delivered with {problem}", message.tag, message.topic);
        Some(Violation::at(model, delivery.index, what).about(message.tag).after([sent, accepted]))
    })
}

/// The publish of `delivery` without the time at which the other site has seen `message`, if that time is possible.
pub(in crate::checkers) fn without_measured_time(
    model: &Model<'_>,
    message: &Publication<'_>,
    delivery: &Delivery<'_>,
) -> Publish {
    let (at, mut relayed) = (model.at(delivery.index), BTreeSet::new());
    // The receiver may subtract the message's age from its own clock. The age is the difference between the
    // clocks of the bridge and of the publisher's node.
    let settings = clock_settings(model, at);
    for (publisher, bridge) in settings.iter().flat_map(|a| settings.iter().map(move |b| (a, b))) {
        relayed.extend(settings.iter().map(|receiver| (receiver + publisher).saturating_sub(*bridge)));
    }
    let possible = possible_times(model, message, at, relayed);
    let is_possible = |time| possible.iter().any(|range| range.contains(&time));
    let mut publish = delivery.publish.clone();
    let properties = &mut publish.user_properties;
    let measured = properties
        .iter()
        .position(|(name, value)| name == MEASURED_PROPERTY && value.parse().is_ok_and(is_possible));
    if let Some(index) = measured {
        properties.remove(index);
    }
    publish
}

fn arrival_times<'a>(delivery: &Delivery<'a>) -> Vec<&'a str> {
    let properties = delivery.publish.user_properties.iter();
    properties.filter(|(name, _)| name == ARRIVAL_PROPERTY).map(|(_, value)| &value[..]).collect()
}

/// The readings of wall clocks with the given `settings`, from the publication of `message` to `accepted_at`.
fn possible_times(
    model: &Model<'_>,
    message: &Publication<'_>,
    accepted_at: Instant,
    settings: BTreeSet<u64>,
) -> Vec<RangeInclusive<u64>> {
    let (from, error_ms) = match message.will_of {
        Some(_) if may_hide_downtime(model, accepted_at) => (Instant::ZERO, WILL_ERROR_MS),
        Some(conn) => (earliest_will_at(model, &model.conns[&conn]), WILL_ERROR_MS),
        None => (model.at(message.first().index), ROUNDING_MS),
    };
    // Between two readings of its wall clock, a node follows its monotonic clock.
    let error_ms = error_ms + model.faults.clock_drift_between(Instant::ZERO, accepted_at).as_millis() as u64;
    // A shard dates a will by its own time, which has the error of the downtime that a restarted node has measured.
    let skew = message.will_of.map_or(Duration::ZERO, |_| model.faults.clock_skew_between(from, accepted_at));
    let range = |wall_ms: u64| {
        (wall_ms + from.as_millis()).saturating_sub(error_ms)
            ..=wall_ms + (accepted_at + skew).as_millis() + error_ms
    };
    settings.into_iter().map(range).collect()
}

/// Each setting that a node's wall clock has had up to `until`, as its reading at the start of the run.
fn clock_settings(model: &Model<'_>, until: Instant) -> BTreeSet<u64> {
    let settings = model.scenario.topology.nodes.iter().flat_map(|spec| {
        let steps = model.faults.windows.iter().filter_map(move |window| match *window.kind {
            FaultKind::WallJump { node, by_ms } if node == spec.node && window.from <= until => Some(by_ms),
            _ => None,
        });
        [0].into_iter().chain(steps).scan(spec.wall_ms, |wall_ms, by_ms| {
            *wall_ms = wall_ms.saturating_add_signed(by_ms);
            Some(*wall_ms)
        })
    });
    settings.collect()
}

/// Whether a node has started by `at` with a wall clock that was set back.
fn may_hide_downtime(model: &Model<'_>, at: Instant) -> bool {
    model.faults.windows.iter().any(|window| {
        matches!(*window.kind, FaultKind::WallJump { node, by_ms: ..0 }
            if window.from <= at && !model.faults.is_up_throughout(node, window.from, at))
    })
}

/// The earliest time at which a shard can have published the will of `conn`.
fn earliest_will_at(model: &Model<'_>, conn: &Conn<'_>) -> Instant {
    let deletion = model.faults.possible_deletion(conn, conn.alive_at);
    deletion.map_or(conn.alive_at, |deletion| deletion.submitted_at.max(conn.opened_at))
}

fn first_unqueued(model: &Model<'_>) -> Option<Violation> {
    let acceptances = acceptances(model);
    model.sessions().find_map(|(session, subs, deliveries)| {
        let received: BTreeSet<MessageId> = deliveries.iter().filter_map(|delivery| delivery.tag).collect();
        let (resumed, left_at) = (model.conns[session.conns.last()?].accepted()?, left_at(model, session));
        acceptances.iter().find_map(|(tag, accepted)| {
            let message = model.published.get(tag).filter(|it| it.will_of.is_none() && model.queues_qos0(it))?;
            let sent = message.first().index;
            let plain = subs.iter().filter(|sub| !sub.is_shared() && !sub.options.no_local);
            let matching = plain.filter(|sub| sub.matches(&message.topic));
            let qos = matching.filter_map(|sub| model.surely(session.no, sub, sent, *accepted)).max()?;
            let is_due = qos.min(message.qos) == QoS::AtMostOnce && is_judged!(model, "QoS 0 messages",
                left_at.is_none_or(|at| model.at(sent) < at) => "the session may not have been absent",
                message.client_id == Some(session.client_id)
                    && subs.iter().any(|sub| sub.options.no_local && sub.matches(&message.topic))
                    => "a subscription with No Local matches",
                !session.at_rest => crate::checkers::NOT_AT_REST,
                model.may_have_expired(message, model.faults.last_at)
                    || model.was_dropped_while_alive(session, *tag) => "the message may have been dropped",
            );
            (is_due && !received.contains(tag)).then(|| {
                let what = format!(
                    "'{}' resumed its session but never received {tag} on '{}', although QoS 0 is queued",
                    session.client_id, message.topic
                );
                Violation::at(model, resumed.max(*accepted), what).about(*tag).after([sent, resumed])
            })
        })
    })
}

fn first_unrecorded(model: &Model<'_>) -> Option<Violation> {
    model.sessions().find_map(|(session, subs, deliveries)| {
        let sub = subs.iter().find(|sub| sub.is_recording())?;
        let known_from = model.at(sub.granted()?.0) + Duration::from_secs(1);
        let received: BTreeSet<MessageId> = deliveries.iter().filter_map(|delivery| delivery.tag).collect();
        acceptances(model).into_iter().find_map(|(tag, accepted)| {
            let message =
                model.published.get(&tag).filter(|it| it.will_of.is_none() && sub.matches(&it.topic))?;
            let sent = message.first().index;
            model.surely(session.no, sub, sent, accepted)?;
            let is_due = is_judged!(model, "recorded messages",
                model.at(sent) < known_from => "the gateway may not have known the subscription",
                !session.at_rest => crate::checkers::NOT_AT_REST,
                message.expiry_s.is_none() && model.was_dropped_while_alive(session, tag)
                    => "the message may have been dropped",
            );
            (is_due && !received.contains(&tag)).then(|| {
                let what =
                    format!("'{}' records '{}', but never received {tag}", session.client_id, message.topic);
                Violation::at(model, accepted, what).about(tag).after([sub.requested, sent])
            })
        })
    })
}

/// The time by which all connections of a resumed `session` but the last had certainly ended at all shards.
fn left_at(model: &Model<'_>, session: &SessionLifetime<'_>) -> Option<Instant> {
    let last_two: &[_; 2] = session.conns.last_chunk()?;
    // An unanswered CONNECT in between may have been sent a part of the queue.
    let (all, previous) = (&model.by_client_id[session.client_id], &model.conns[&last_two[0]]);
    let read_at = |conn: &ConnId| model.faults.socket(&model.conns[conn])?.first_read_at();
    let detached_at = previous.detached_at(&model.faults, Instant::ZERO);
    let left_at = detached_at.or_else(|| previous.settled_at(&model.faults))?;
    let had_ended = |conn: &ConnId| {
        read_at(conn) <= read_at(&previous.id)
            && model.faults.reported_close(*conn).is_none_or(|close| close.at <= left_at)
    };
    (all.ends_with(last_two) && all.iter().rev().skip(2).all(had_ended)).then_some(left_at)
}

#[cfg(test)]
mod tests {
    use super::{ARRIVAL_PROPERTY, ARRIVAL_TIME, FaultKind, QOS0_QUEUED};
    use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1};
    use broker_core::event::Event;
    use broker_core::ids::WriteId;

    /// A display gets a reading at once, with its true time. A recorder returns a minute later, and gets the
    /// reading with one arrival time for each of `errors_ms`, or not at all.
    fn history(errors_ms: Option<&[i64]>) -> HistoryBuilder {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        builder.emits(Event::Durable { write: WriteId(1) });
        builder.fault(FaultKind::AnnotateMessages { defaults: false }, 0);
        let [sensor, display, recorder] = ["sensor", "display", "recorder"].map(|name| builder.durable(name));
        builder.subscribes(display, "a", QOS1);
        builder.subscribes(recorder, "a", QOS1);
        builder.leaves(recorder, 0);
        builder.wait_ms(20_000);
        let tag = builder.says(sensor, "a", QOS0);
        let time = builder.scenario.topology.nodes[0].wall_ms
            + builder.history.records.last().unwrap().at.as_millis();
        let deliver = |builder: &mut HistoryBuilder, client, errors_ms: &[i64]| {
            let mut publish = builder.copy(tag, 0);
            let times = errors_ms.iter().map(|error| time.saturating_add_signed(*error).to_string());
            publish.user_properties.extend(times.map(|time| (ARRIVAL_PROPERTY.into(), time.into())));
            builder.takes_as(client, publish);
        };
        deliver(&mut builder, display, &[0]);
        builder.wait_ms(60_000);
        builder.join(recorder);
        errors_ms.into_iter().for_each(|errors_ms| deliver(&mut builder, recorder, errors_ms));
        builder.ends();
        builder
    }

    #[test]
    fn a_queued_reading_with_its_time_holds() {
        history(Some(&[0])).holds(&[ARRIVAL_TIME, QOS0_QUEUED]);
    }

    #[test]
    fn a_lost_reading_is_found() {
        assert!(history(None).violation(QOS0_QUEUED).what.contains("'recorder'"));
    }

    #[test]
    fn each_wrong_time_is_found() {
        let cases: [(&[i64], _); 5] = [
            (&[], "0 arrival times"),
            (&[0, 0], "2 arrival times"),
            (&[60_000], "outside"),
            (&[-10], "outside"),
            (&[1], " and "),
        ];
        for (errors_ms, expected) in cases {
            let what = history(Some(errors_ms)).violation(ARRIVAL_TIME).what;
            assert!(what.contains(expected), "{what}");
        }
    }
}
