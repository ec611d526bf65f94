//! Checks the presence pattern: a device has a retained will message, and publishes a retained message after
//! each connect. A late will message must not overwrite the newer state.

use super::{if_exact, seconds};
use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Violation};
use crate::model::availability::{Availability, LEASE, before};
use crate::model::{Conn, DeliveryKind, Model, Publication, RecordIndex, RetainedWrite, held_until};
use broker_core::event::Event;
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, MessageId, QoS};
use sim::scenario::FaultKind;
use std::collections::BTreeMap;

/// Exemptions:
/// - Runs outside the simulator, the federated architectures, and runs that may lose acknowledged data.
/// - A will message may overwrite a retained message from its own client identifier, or one that was sent
///   shortly after the will message was due: within 0.25 s plus a response time and the clock error.
/// - A newer message that arrives with QoS 0 may pass a will message that was published before it, and is still queued.
/// - Delayed will messages on a single node, because a crash may extend the delay.
/// - Will messages with a slow, paused or cut node or link between the loss of their connection and their
///   first delivery, because that can delay the report of the loss. Crashes, stops and isolation for more
///   than a lease do not count.
/// - A retained message may suppress a will message even if it was published up to 7 s before the will's
///   connection was last known to work, or before an impairment at that time began. Without a fault of a node or
///   link around that time, the margin is 0.25 s. The clock error since that retained message counts too.
pub(in crate::checkers) const NO_STALE_WILL: Checker = Checker {
    number: 78,
    name: "NoStaleWill",
    statement: "a retained will message does not replace, or arrive after, a retained message that another client published after the will was due; the will message is suppressed only for such a newer message",
    clause: "ours",
    check: |model| {
        if_exact(model, |availability| {
            let is_retained_will = |message: &&Publication<'_>| message.retain && message.will_of.is_some();
            let superseded = superseded_wills(model);
            let mut wills = model.published.values().filter(is_retained_will);
            wills.find_map(|will| {
                let conn = &model.conns[&will.will_of?];
                overwrites(model, availability, will, conn).or_else(|| {
                    wrongly_superseded(model, availability, will, conn, *superseded.get(&will.tag)?)
                })
            })
        })
    },
};

/// A will message that is at most this late is always published, even over a newer retained message.
const ON_TIME: Duration = Duration::from_millis(250);
/// A shard's timestamp of when a gateway was last alive lags by at most this much.
const LIVENESS_AGE: Duration = Duration::from_secs(7);
/// For this long after its end, a fault may still delay frames.
const AFTERMATH: Duration = Duration::from_secs(3);
/// The time after the end of a lease within which all shards have dropped its gateway.
const LEASE_MARGIN: Duration = Duration::from_secs(2);

/// For each will message that the broker suppressed in favour of a newer retained message, the first record
/// that reports it.
pub(in crate::checkers) fn superseded_wills(model: &Model<'_>) -> BTreeMap<MessageId, RecordIndex> {
    let reports = model.events().rev().filter_map(|(index, _, event)| match event {
        Event::WillSuperseded { payload, .. } => Some((MessageId::parse(payload)?, index)),
        _ => None,
    });
    reports.collect()
}

/// The retained publishes of other clients to the topic of `will`.
fn rival_writes<'m>(
    model: &'m Model<'_>,
    will: &'m Publication<'_>,
) -> impl Iterator<Item = &'m RetainedWrite> {
    let writes = model.writes.get(will.topic.as_str()).into_iter().flatten();
    writes.filter(|write| {
        !write.will && write.sent.iter().any(|(_, conn)| model.writer(*conn) != will.client_id)
    })
}

fn overwrites(
    model: &Model<'_>,
    availability: &Availability,
    will: &Publication<'_>,
    conn: &Conn<'_>,
) -> Option<Violation> {
    let (.., connect) = conn.connect?;
    let delay = Duration::from_secs(connect.will.as_ref()?.delay_s.min(conn.expiry_s().1).into());
    let is_guaranteed = model.faults.is_cluster() || delay.is_zero();
    if !is_guaranteed || model.faults.forgetful().is_some() {
        return None;
    }
    let writes = &model.writes[will.topic.as_str()];
    let copies = model.deliveries.iter().flatten().filter(|one| one.tag == Some(will.tag));
    let published_at = model.at(copies.map(|one| one.index).min()?);
    model.lifetimes.iter().find_map(|lifetime| {
        let deliveries = model.deliveries_of(lifetime.no);
        let copy =
            deliveries.iter().find(|one| one.tag == Some(will.tag) && one.copy == DeliveryKind::First)?;
        let seen_at = model.at(copy.index);
        let lost_at = lost_at(model, conn, seen_at)?;
        let due_at = lost_at + delay;
        let is_judged = is_judged!(model, "deliveries of retained wills",
            may_delay_frames(model, availability, lost_at.min(published_at), published_at)
                => "a fault may have delayed frames",
        );
        let due_at = is_judged.then_some(due_at)?;
        let margin =
            ON_TIME + availability.budget.response() + model.faults.clock_slack_between(due_at, seen_at);
        // Whether the will message overwrote `write`: a later subscription read it as the retained message,
        // or a subscriber received it after `write`.
        let precedes_copy = |write: &RetainedWrite| match copy.retained {
            true => model.subs_of(lifetime.no).iter().all(|sub| {
                !sub.matches(&will.topic)
                    || (write.surely_done(sub.requested) && !sub.options.retain_as_published)
            }),
            false => {
                // QoS 0 can pass a will message that was published before, and still waits in the queue.
                let is_queued = copy.publish.qos != QoS::AtMostOnce && published_at < model.at(write.first());
                let earlier = deliveries.iter().take_while(|one| one.index < copy.index);
                let mut ordered = earlier.filter(|one| !is_queued || one.publish.qos != QoS::AtMostOnce);
                write.tag.is_some() && ordered.any(|one| one.tag == write.tag)
            }
        };
        let newer = rival_writes(model, will).find(|write| {
            // After another will message, or a later publish of the will's own client, `write` is no longer
            // the newest state, so the will message may overwrite it.
            let is_replaced = |other: &RetainedWrite| {
                other.tag != Some(will.tag)
                    && (other.will || model.writer(other.sent[0].1) == will.client_id)
                    && !other.surely_before(write)
                    && other.first() < copy.index
                    && (!other.will
                        || (held_until(model, &model.conns[&other.sent[0].1]) <= seen_at
                            && was_sent(model, other)))
            };
            model.at(write.first()) > due_at + margin
                && write.expiry_s.is_none()
                && !write.refused
                && precedes_copy(write)
                && !writes.iter().any(is_replaced)
        })?;
        let what = format!(
            "'{}' was left with the will {} on '{}', which was due at {}, although another client had \
             written that topic at {}",
            lifetime.client_id,
            will.tag,
            will.topic,
            seconds(due_at),
            seconds(model.at(newer.first()))
        );
        Some(
            Violation::at(model, copy.index, what).about(will.tag).after([will.first().index, newer.first()]),
        )
    })
}

/// Whether the will message `write` was published: a client received it, or the broker accepted its CONNECT
/// and later reported `WillSent` for that client.
fn was_sent(model: &Model<'_>, write: &RetainedWrite) -> bool {
    let conn = &model.conns[&write.sent[0].1];
    let is_reported = |kind: &EventKind| match kind {
        EventKind::Broker { event: Event::WillSent { client_id }, .. } => {
            Some(&**client_id) == conn.client_id()
        }
        _ => false,
    };
    let later = conn.accepted().map_or(&[][..], |index| &model.history.records[index..]);
    later.iter().any(|record| is_reported(&record.kind))
        || model.sessions().any(|(_, _, deliveries)| deliveries.iter().any(|one| one.tag == write.tag))
}

/// The time at which the broker must consider `conn` lost. If its node crashed or was isolated by `until`,
/// that is the time of the failure, because the node may not have reported an earlier close. Otherwise it is
/// the time of the close.
fn lost_at(model: &Model<'_>, conn: &Conn<'_>, until: Instant) -> Option<Instant> {
    let accepted_at = model.at(conn.accepted()?);
    let crashes = model.faults.crashes().filter(|down| down.node == conn.node).map(|down| down.at);
    let isolations = model
        .faults
        .windows
        .iter()
        .filter(|window| matches!(window.kind, FaultKind::Isolate { node } if *node == conn.node));
    let failures = crashes.chain(isolations.map(|window| window.from));
    failures.filter(|at| (accepted_at..=until).contains(at)).min().or_else(|| {
        let mut records = model.history.records[conn.opened..].iter();
        let is_close = |kind: &EventKind| {
            matches!(kind, EventKind::Broker { event: Event::Disconnected { conn: id, .. }, .. } if *id == conn.id)
        };
        records.find(|record| is_close(&record.kind)).map(|record| record.at)
    })
}

/// Whether a fault impaired a node or a link between two times, in a way that may delay frames. A node that
/// is down sends none, and neither does a node that stays isolated until its lease has expired.
fn may_delay_frames(model: &Model<'_>, availability: &Availability, from: Instant, until: Instant) -> bool {
    let from = before(from, AFTERMATH);
    let mut windows =
        model.faults.windows.iter().filter(|window| window.from <= until && from <= window.until);
    windows.any(|window| match window.kind {
        FaultKind::Kill { .. }
        | FaultKind::PowerLoss { .. }
        | FaultKind::CrashLeader { .. }
        | FaultKind::CrashAtDiskOp { .. }
        | FaultKind::Stop { .. } => false,
        FaultKind::Isolate { .. } => window.until <= window.from + LEASE + LEASE_MARGIN,
        kind => kind.client().is_none() && availability.impaired(from, until).next().is_some(),
    })
}

fn wrongly_superseded(
    model: &Model<'_>,
    availability: &Availability,
    will: &Publication<'_>,
    conn: &Conn<'_>,
    index: RecordIndex,
) -> Option<Violation> {
    model.cases.judged("superseded wills");
    let impairments = availability.impaired(before(conn.alive_at, LIVENESS_AGE), conn.alive_at);
    let healthy_until = impairments.map(|one| one.from).fold(conn.alive_at, Instant::min);
    // The shard estimates the end of the connection only if the gateway could not report it.
    let is_estimated = model.faults.nodes_disturbed(before(conn.alive_at, LIVENESS_AGE), model.at(index))
        || (!model.faults.is_cluster()
            && availability.impaired(conn.alive_at, model.at(index)).next().is_some());
    let age = if is_estimated { LIVENESS_AGE } else { ON_TIME };
    let earliest = before(healthy_until, age).max(model.at(will.first().index));
    let is_newer = |write: &RetainedWrite| {
        let skew = model.faults.clock_skew_between(model.at(write.first()), model.at(index));
        write.first() < index && write.acknowledged.is_none_or(|done| model.at(done) + skew >= earliest)
    };
    (!rival_writes(model, will).any(is_newer)).then(|| {
        let what = format!(
            "the will {} on '{}' was suppressed, although no other client had written that topic since {}",
            will.tag,
            will.topic,
            seconds(earliest)
        );
        Violation::at(model, index, what).about(will.tag).after([will.first().index])
    })
}
