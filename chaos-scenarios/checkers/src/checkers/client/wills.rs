//! Will messages are published when they are due, and only then (checkers 29 and 30).

use crate::checkers::cases::is_judged;
use crate::checkers::delivery::{QOS0_DELAY_MAX, reachable};
use crate::checkers::messages::has_ordered_topics;
use crate::checkers::timing::due_wills::due_at;
use crate::checkers::timing::presence::superseded_wills;
use crate::checkers::{Checker, Violation, if_durable};
use crate::model::availability::before;
use crate::model::{Conn, Model, Publication, RecordIndex, SessionLifetime};
use broker_core::Availability;
use broker_core::auth::Action;
use broker_core::event::Event;
use broker_core::time::{Duration, Instant};
use sim::history::{Disconnect, QoS};
use sim::scenario::Architecture;

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - Connections that were not accepted, sent DISCONNECT with a reason other than 0x04, may have lacked the
///   permission for the will topic, or whose close the broker may not have noticed.
/// - Connections that a ban closed.
/// - A delayed will message, if the client may have resumed its session before the delay had surely ended.
/// - A will message is due 1 s plus the clock error after its delay. After a fault, the delay counts from
///   when all nodes had restarted and recovered. A nonzero delay then gets 10 s more in a cluster, or if a
///   node went down. Except in a federation, it is due earlier if a later CONNECT with its client identifier
///   is accepted, or if the broker reports the will or the session's end before the client's second CONNECT.
/// - A missing will message that has a recorded drop reason, may have expired, or was not due before the run
///   ended.
/// - A retained will message that was recorded as superseded, which `NoStaleWill` (checker 78) covers.
/// - A missing delivery with QoS 0, which is never resent, unless the subscriber was connected and no fault
///   was active from 2 s before the last answered request of the closed connection to 2 s after the will
///   message was due, and no disk ever filled up.
/// - A subscriber that is not connected and idle at the end. Outside the simulator and in a federation, also
///   one that set a Maximum Packet Size or may have lacked the permission.
/// - A subscription that is shared, has No Local, was ever removed, or was made after the CONNECT that
///   carried the will message.
/// - A will message may arrive 2 s late. It may be later during a fault, with a threshold that limits
///   throughput, or if the subscriber connected late, was busy, or had a half-open or delayed connection.
/// - One further copy for each matching shared subscription. Copies with RETAIN. A will message that is
///   delivered with QoS 1, and was locked after its first copy.
pub(in crate::checkers) const WILL_SENT: Checker = Checker {
    number: 29,
    name: "WillSent",
    statement: "after an abnormal close, including a node crash, the will is published exactly once when its \
                delay ends",
    clause: "MQTT-3.1.2-8",
    check: |model| {
        if_durable(model, || {
            let superseded = superseded_wills(model);
            let judge = |(will, conn): (&Publication<'_>, _)| {
                let is_superseded = will.retain && superseded.contains_key(&will.tag);
                twice(model, will)
                    .or_else(|| unsent(model, will, conn, is_superseded))
                    .or_else(|| late(model, will, conn))
            };
            wills(model).find_map(judge)
        })
    },
};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - A CONNECT without any CONNACK, which is indeterminate.
/// - A DISCONNECT that may have been lost. A DISCONNECT on a connection without CONNACK.
/// - A client that reconnected too late: less than 1 s plus the clock error before the will delay or the
///   session ended, counted from its last answered request. A session that an unanswered CONNECT may have
///   replaced. A will message that arrived before the new CONNACK.
/// - A client that reconnected to another federated node during or just after a fault, unless nodes refuse
///   connects in a partition: the client may have resumed a second session.
pub(in crate::checkers) const WILL_SUPPRESSED: Checker = Checker {
    number: 30,
    name: "WillSuppressed",
    statement: "the will is not published after a refused CONNECT or DISCONNECT 0x00, or if the session is \
                resumed within the delay",
    clause: "MQTT-3.1.2-7, MQTT-3.14.4-3, MQTT-3.1.3-9",
    check: |model| {
        if_durable(model, || wills(model).find_map(|(will, conn)| wrongly_sent(model, will, conn)))
    },
};

fn wills<'m, 'a>(model: &'m Model<'a>) -> impl Iterator<Item = (&'m Publication<'a>, &'m Conn<'a>)> {
    model.published.values().filter_map(|message| Some((message, &model.conns[&message.will_of?])))
}

fn twice(model: &Model<'_>, will: &Publication<'_>) -> Option<Violation> {
    for (lifetime, subs, _) in model.sessions() {
        let copies: Vec<RecordIndex> = model
            .distinct_deliveries(lifetime)
            .filter(|delivery| delivery.tag == Some(will.tag) && !delivery.retained)
            .map(|delivery| delivery.index)
            .collect();
        let groups = subs.iter().filter(|sub| sub.is_shared() && sub.matches(&will.topic)).count();
        if copies.len() > 1 + groups {
            let what = format!(
                "the will {} was delivered {} times to '{}'",
                will.tag,
                copies.len(),
                lifetime.client_id
            );
            return Some(Violation::at(model, copies[copies.len() - 1], what).about(will.tag).after(copies));
        }
    }
    None
}

/// The longest time that a due will message may take to reach an idle subscriber.
const LATENESS_MAX: Duration = Duration::from_secs(2);

/// A client that acknowledges at once and has received nothing for this long has an empty queue.
const IDLE: Duration = Duration::from_secs(1);

/// A will message that reached an idle subscriber long after it was due.
fn late(model: &Model<'_>, will: &Publication<'_>, conn: &Conn<'_>) -> Option<Violation> {
    let due_at = due_at(model, will, conn).filter(|_| !model.scenario.is_throttled())?;
    for lifetime in &model.lifetimes {
        let Some(index) = got(model, lifetime, will) else { continue };
        let (reader, at) = (&model.conns[&model.record(index).kind.conn()?], model.at(index));
        let was_idle = || {
            let busy = reader.indexes.iter().map(|index| model.at(*index));
            let mut busy = busy.filter(|busy| due_at < *busy && *busy <= at);
            let conduct = &model.scenario.clients[reader.client.index()].conduct;
            let mut since = due_at;
            let mut idle = |until: Instant| until.saturating_since(std::mem::replace(&mut since, until));
            busy.any(|until| idle(until) >= IDLE + Duration::from_millis(conduct.ack_ms.max))
        };
        let is_delayed = || {
            let delayed = model.faults.delayed_until(reader.client, reader.node, due_at, at);
            delayed.is_some() || model.faults.half_open(reader.client, reader.opened_at, at)
        };
        let was_connected = reader.accepted().is_some_and(|accepted| model.at(accepted) < due_at);
        // A retained will message rightly arrives late if the client subscribed after it was due.
        let is_asked_later = || {
            let mut subs = model.subs_of(lifetime.no).iter();
            will.retain
                && subs.any(|sub| sub.matches(&will.topic) && (due_at..at).contains(&model.at(sub.requested)))
        };
        if at > due_at + LATENESS_MAX
            && !is_asked_later()
            && was_connected
            && model.faults.calm(due_at, at)
            && !is_delayed()
            && was_idle()
        {
            let late_s = at.saturating_since(due_at).as_secs_f64();
            let what =
                format!("the will {} on '{}' arrived {late_s:.1} s after it was due", will.tag, will.topic);
            let closed = conn.closed.map(|(index, _, _)| index);
            return Some(
                Violation::at(model, index, what).about(will.tag).after([will.first().index]).after(closed),
            );
        }
    }
    None
}

fn unsent(
    model: &Model<'_>,
    will: &Publication<'_>,
    conn: &Conn<'_>,
    is_superseded: bool,
) -> Option<Violation> {
    let due_at = due_at(model, will, conn).filter(|due_at| *due_at < model.faults.last_at);
    let is_abnormal = conn.accepted().is_some() && conn.closed.is_some() && !conn.has_withdrawn_will();
    let is_delayed = conn.connect?.2.will.as_ref()?.delay_s > 0;
    let has_returned = || model.rivals(conn).any(|other| other.opened > conn.opened);
    let is_judged = (is_abnormal || due_at.is_some())
        && is_judged!(model, "abnormal closes with a will",
            model.may(conn, Action::Publish, &will.topic) != Some(true) => "the will may be forbidden",
            due_at.is_none() && suppressed(model, conn, RecordIndex::MAX).is_some()
                => "the session was resumed within the delay, which WillSuppressed judges",
            due_at.is_none() && is_delayed && has_returned() => "a reconnect may have cancelled the will",
            due_at.is_none() => "the will may not be due before the end of the run",
            is_superseded => "a newer retained message superseded the will",
        );
    let due_at = due_at.filter(|_| is_judged)?;
    let sent = will.first().index;
    for lifetime in model.lifetimes.iter().filter(|lifetime| lifetime.at_rest) {
        let subs = model.subs_of(lifetime.no);
        let sub = subs.iter().find(|sub| {
            let local = sub.options.no_local && conn.client_id() == Some(lifetime.client_id);
            let surely = model.surely(lifetime.no, sub, sent, usize::MAX);
            !sub.is_shared()
                && sub.matches(&will.topic)
                && !local
                && surely.is_some_and(|qos| {
                    qos.min(will.qos) != QoS::AtMostOnce || is_qos0_due(model, lifetime, will, conn, due_at)
                })
        });
        let Some(sub) = sub else { continue };
        let is_judged = is_judged!(model, "deliveries of due wills",
            model.may_have_expired(will, model.faults.last_at) => "the will message may expire",
            !may_receive(model, lifetime, will) => "the will was dropped, or may be forbidden or too large",
        );
        if !is_judged || got(model, lifetime, will).is_some() {
            continue;
        }
        let what = format!(
            "the will {} on '{}' was due at {:.3} s and did not reach '{}', subscribed to '{}'",
            will.tag,
            will.topic,
            due_at.as_nanos() as f64 / 1e9,
            lifetime.client_id,
            sub.options.filter
        );
        let closed = conn.closed.map(|(index, _, _)| index);
        let violation = Violation::at(model, closed.unwrap_or(sent), what).about(will.tag);
        return Some(violation.after([sent]).after(sub.granted().map(|(index, _)| index)));
    }
    None
}

/// Whether the session must receive the will message of `conn` even with QoS 0: it was connected, and no
/// fault was active, at all times at which the message can have been published.
fn is_qos0_due(
    model: &Model<'_>,
    lifetime: &SessionLifetime<'_>,
    will: &Publication<'_>,
    conn: &Conn<'_>,
    due_at: Instant,
) -> bool {
    let (from, until) = (before(conn.alive_at, QOS0_DELAY_MAX), due_at + QOS0_DELAY_MAX);
    let is_listening = |reader: &Conn<'_>| {
        reader.accepted().is_some_and(|accepted| model.at(accepted) <= from)
            && reader.kept_until >= until
            && reachable(model, will, reader)
    };
    // A competing CONNECT makes the will message's publish time unknown: a takeover publishes the will
    // message while the old connection may still get responses.
    let is_rival = |other: &Conn<'_>| {
        other.id != conn.id
            && other.opened_at <= conn.alive_at
            && other.accepted().is_none_or(|accepted| accepted > conn.opened)
    };
    model.faults.end.is_some()
        && model.faults.calm(from, until)
        && lifetime.conns.iter().any(|reader| is_listening(&model.conns[reader]))
        && !model.namesakes(conn).any(is_rival)
        && !model.events().any(|(.., event)| matches!(event, Event::DiskFull))
}

/// Whether the session is eligible for the will message: the broker recorded no drop. If a drop may lack a
/// record, the session must also be allowed to read the topic throughout, and set no Maximum Packet Size.
fn may_receive(model: &Model<'_>, lifetime: &SessionLifetime<'_>, will: &Publication<'_>) -> bool {
    let allowed = lifetime.conns.iter().all(|conn| {
        let conn = &model.conns[conn];
        let limited = conn.connect.is_some_and(|(_, _, connect)| connect.packet_bytes_max.is_some());
        !limited && model.may(conn, Action::Subscribe, &will.topic) == Some(true)
    });
    let records_drops = model.faults.has_exact_timing() && has_ordered_topics(model);
    (allowed || records_drops) && model.reasons(lifetime.client_id, will.tag).next().is_none()
}

fn got(model: &Model<'_>, lifetime: &SessionLifetime<'_>, will: &Publication<'_>) -> Option<RecordIndex> {
    let mut deliveries = model.deliveries_of(lifetime.no).iter();
    deliveries.find(|delivery| delivery.tag == Some(will.tag)).map(|delivery| delivery.index)
}

fn wrongly_sent(model: &Model<'_>, will: &Publication<'_>, conn: &Conn<'_>) -> Option<Violation> {
    let is_cancelled = suppressed(model, conn, RecordIndex::MAX).is_some();
    if is_cancelled || conn.has_withdrawn_will() {
        is_judged!(model, "cancelled wills", !is_cancelled => "the DISCONNECT may have been lost, or had an error");
    }
    let (lifetime, index) =
        model.lifetimes.iter().find_map(|lifetime| Some((lifetime, got(model, lifetime, will)?)))?;
    let (why, cause) = suppressed(model, conn, index)?;
    let what = format!(
        "the will {} on '{}' was delivered to '{}', although {why}",
        will.tag, will.topic, lifetime.client_id
    );
    Some(Violation::at(model, index, what).about(will.tag).after([will.first().index, cause]))
}

/// Why the will message of `conn` should not have been published, with the index of the history record that
/// proves this. `seen` is the record at which a subscriber received the message.
fn suppressed(model: &Model<'_>, conn: &Conn<'_>, seen: RecordIndex) -> Option<(&'static str, RecordIndex)> {
    if let Some((index, ..)) = conn.connack.filter(|(_, _, connack)| connack.reason != 0) {
        return Some(("its CONNECT was refused", index));
    }
    let accepted = conn.accepted()?;
    if let Some((index, Disconnect { reason: 0, .. })) = conn.left
        && conn.goodbye_heard
    {
        return Some(("its client had sent DISCONNECT 0x00", index));
    }
    if seen < accepted {
        return None;
    }
    let (_, _, connect) = conn.connect?;
    let delay = Duration::from_secs(connect.will.as_ref()?.delay_s.into());
    let next = model.namesakes(conn).filter(|other| other.accepted().is_some_and(|index| index > accepted));
    let next = next.min_by_key(|other| other.accepted())?;
    let (back, back_at, _) = next.connack?;
    // Only a resumed session cancels the will message. A new session ends the old one, which publishes it.
    let goes_on = next.resumed()
        && model.lifetime_of.get(&next.id) == model.lifetime_of.get(&conn.id)
        && !may_have_second_session(model, conn, next, back_at);
    let margin = model.faults.clock_slack_between(conn.alive_at, back_at) + Duration::from_secs(1);
    let in_time = conn.alive_at + delay > back_at + margin;
    let ended = conn.expiry_s().0;
    let kept = ended == u32::MAX || conn.alive_at + Duration::from_secs(ended.into()) > back_at + margin;
    (goes_on && in_time && kept && seen > back).then_some(("its session was resumed within the delay", back))
}

/// Whether the client's next connection, accepted at `back_at`, may have resumed a different session than
/// that of `conn`. A federated node that cannot reach a session creates a second one, and the client may miss
/// the CONNACK that says so.
fn may_have_second_session(model: &Model<'_>, conn: &Conn<'_>, next: &Conn<'_>, back_at: Instant) -> bool {
    let Architecture::Federated(federation) = model.scenario.architecture else { return false };
    federation.partition_policy.register == Availability::Serve
        && next.node != conn.node
        && model.faults.disturbed(conn.alive_at, back_at)
}
