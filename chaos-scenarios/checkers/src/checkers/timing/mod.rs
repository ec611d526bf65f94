//! Checkers for deadlines that the broker must meet even while faults are active.
//!
//! They need the simulator's exact time, so they skip runs outside the simulator. They also skip the
//! federated architectures. [`Availability`] says when a shard had to serve, and how long an operation may
//! take.

pub(super) mod deliveries;
pub(super) mod disk_space;
pub(super) mod disks;
mod drain;
pub(super) mod due_wills;
pub(super) mod elections;
pub(super) mod expected_wills;
mod groups;
mod missing;
pub(super) mod narrow_links;
pub(super) mod packet_order;
pub(super) mod presence;
pub(super) mod requests;
pub(super) mod status;
#[cfg(test)]
mod tests;
pub(super) mod timers;

use super::{Verdict, Violation};
use crate::model::availability::{Availability, Interval, NEVER, RequiredShards, deadline};
use crate::model::{
    Conn, Delivery, Model, Publication, RecordIndex, SessionLifetime, SubscribedFilter, garbled_at,
};
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, MessageId, Packet, QoS};
use sim::scenario::FaultKind;
use std::collections::{BTreeMap, BTreeSet};

/// A message and the record of its acknowledgement.
type AckedMessage<'m, 'a> = (RecordIndex, &'m Publication<'a>);

/// The bytes that a client's connection carries in one round trip.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;

/// The verdict of `check`, if the run allows exact deadlines: in the simulator, and not federated.
fn if_exact(model: &Model<'_>, check: impl FnOnce(&Availability) -> Option<Violation>) -> Verdict {
    let Some(availability) = model.availability() else {
        model.cases.exempt_run("another engine than the simulator, or a federated architecture");
        return Verdict::Holds;
    };
    Verdict::first(check(availability))
}

/// The intervals in which a fault delayed the bytes of `conn`.
fn client_delays<'m>(model: &'m Model<'_>, conn: &'m Conn<'_>) -> impl Iterator<Item = Interval> + 'm {
    let own = model.faults.windows.iter().filter(|window| window.kind.client() == Some(conn.client));
    own.filter_map(|window| match window.kind {
        FaultKind::Reset { .. }
        | FaultKind::ClientCrash { .. }
        | FaultKind::LateAck { .. }
        | FaultKind::NoAck { .. }
        | FaultKind::Stranger { .. } => None,
        FaultKind::HalfOpen { .. } => (conn.opened_at <= window.until).then_some((window.from, NEVER)),
        FaultKind::Latency { extra_ms, .. } => {
            Some((window.from, window.until + Duration::from_millis(2 * extra_ms)))
        }
        _ => Some((window.from, window.until)),
    })
}

/// The extra delay that load causes between two times: a round trip for each TCP window of payloads on
/// `conn`, plus the time that requests may queue at a leader.
fn transfer_time(
    model: &Model<'_>,
    availability: &Availability,
    conn: &Conn<'_>,
    (from, until): Interval,
) -> Duration {
    let first = conn.indexes.partition_point(|index| model.at(*index) < from);
    let records = conn.indexes[first..].iter().map(|index| model.record(*index));
    let sizes = records.take_while(|record| record.at <= until).map(|record| match &record.kind {
        EventKind::Sent { packet: Packet::Publish(publish), .. }
        | EventKind::Received { packet: Packet::Publish(publish), .. } => publish.payload.len() as u64,
        _ => 0,
    });
    let windows = (sizes.sum::<u64>() + model.payload_bytes_max) / u64::from(STREAM_WINDOW_BYTES);
    availability.budget.client_round_trip * u32::try_from(windows).unwrap_or(u32::MAX)
        + availability.queueing(from).max(availability.queueing(until))
}

/// Until when the client could expect responses and messages on `conn`.
fn served_until(model: &Model<'_>, conn: &Conn<'_>) -> Instant {
    let disconnects = [conn.left, conn.dismissed].into_iter().flatten().map(|(index, _)| model.at(index));
    // A client learns nothing when its node loses power, or had no power when the connection was opened.
    let exit =
        model.faults.socket(conn).and_then(|it| it.accepted_at.map_or(Some(conn.opened_at), |_| it.exit_at));
    let ends = [garbled_at(model, conn), exit].into_iter().flatten();
    disconnects.chain(ends).fold(conn.kept_until, Instant::min)
}

/// When each message first arrived, among `deliveries`.
fn first_arrivals<'d, 'a: 'd>(
    model: &Model<'_>,
    deliveries: impl Iterator<Item = &'d Delivery<'a>>,
) -> BTreeMap<MessageId, Instant> {
    let mut arrivals: BTreeMap<MessageId, Instant> = BTreeMap::new();
    for delivery in deliveries {
        let (Some(tag), at) = (delivery.tag, model.at(delivery.index)) else { continue };
        arrivals.entry(tag).and_modify(|first| *first = at.min(*first)).or_insert(at);
    }
    arrivals
}

/// Formats a time in seconds, for violation reports.
fn seconds(at: Instant) -> String {
    format!("{:.3} s", at.saturating_since(Instant::ZERO).as_secs_f64())
}

/// The intervals in which the client of `conn` had no unacknowledged QoS 1 or 2 delivery, and received no
/// message.
fn idle_intervals(model: &Model<'_>, conn: &Conn<'_>) -> Vec<Interval> {
    let end = served_until(model, conn);
    let mut open: BTreeSet<u16> = BTreeSet::new();
    let mut idle_since: Option<Instant> = None;
    let mut intervals = Vec::new();
    for record in conn.indexes.iter().map(|index| model.record(*index)).take_while(|record| record.at <= end)
    {
        match &record.kind {
            EventKind::Received { packet: Packet::ConnAck(_), .. } => {}
            EventKind::Received { packet: Packet::Publish(publish), .. } if publish.is_report() => continue,
            EventKind::Received { packet: Packet::Publish(publish), .. } => {
                open.extend((publish.qos != QoS::AtMostOnce).then_some(publish.id));
            }
            EventKind::Received { packet: Packet::PubRel(release), .. } => _ = open.insert(release.id),
            EventKind::Sent { packet: Packet::PubAck(ack) | Packet::PubComp(ack), .. } => {
                _ = open.remove(&ack.id);
            }
            EventKind::Sent { packet: Packet::PubRec(ack), .. } if ack.is_error() => _ = open.remove(&ack.id),
            _ => continue,
        }
        intervals.extend(idle_since.map(|from| (from, record.at)));
        idle_since = open.is_empty().then_some(record.at);
    }
    intervals.extend(idle_since.map(|from| (from, end)));
    intervals
}

/// The time by which `session` must have received everything that was queued for it at `from`: its client was
/// idle, and the shards were available, for the bound of a delivery. `None` if that never happened.
pub(super) fn drained_at(
    model: &Model<'_>,
    availability: &Availability,
    session: &SessionLifetime<'_>,
    from: Instant,
) -> Option<Instant> {
    let bound = availability.budget.response();
    let mut conns = session.conns.iter().map(|conn| &model.conns[conn]).filter(|conn| conn.kept_until > from);
    conns.find_map(|conn| {
        let idle = idle_intervals(model, conn).into_iter().map(|(since, until)| (since.max(from), until));
        idle.filter(|(since, until)| *since + bound < *until).find_map(|(since, until)| {
            let mut excused = availability.outages(conn.node, RequiredShards::All, since);
            excused.extend(client_delays(model, conn));
            excused.extend(pending_subscriptions(model, session, conn, |_| true));
            let length = bound + transfer_time(model, availability, conn, (since, until));
            Some(deadline(since, length, excused)).filter(|at| *at < until)
        })
    })
}

/// The intervals in which `conn` awaited the SUBACK of a selected subscription.
fn pending_subscriptions(
    model: &Model<'_>,
    session: &SessionLifetime<'_>,
    conn: &Conn<'_>,
    is_selected: impl Fn(&SubscribedFilter<'_>) -> bool,
) -> Vec<Interval> {
    let subs = model.subs_of(session.no).iter().filter(|sub| sub.conn == conn.id && is_selected(sub));
    let answered_at =
        |sub: &SubscribedFilter<'_>| sub.answered.map_or(conn.kept_until, |(index, _)| model.at(index));
    subs.map(|sub| (model.at(sub.requested), answered_at(sub))).collect()
}
