//! Determines whether and when each will message was published. The checkers of deliveries can then treat a
//! will message like an acknowledged publish.

use super::due_wills::due_at;
use super::presence::superseded_wills;
use super::timers::will_deadlines;
use crate::model::availability::LEASE_SURVIVES;
use crate::model::{Conn, Model};
use broker_core::time::{Duration, Instant};
use sim::history::Tag;
use sim::scenario::FaultKind;
use std::cell::LazyCell;
use std::collections::BTreeMap;

/// The time for a published will message to reach its subscribers.
pub(in crate::checkers) const WILL_DELIVERY: Duration = Duration::from_secs(1);

/// The interval in which the broker has published a will message, or had to publish it.
#[derive(Clone, Copy)]
pub(in crate::checkers) struct OwedWill {
    pub(in crate::checkers) earliest: Instant,
    pub(in crate::checkers) latest: Instant,
}

/// The will messages that some client has received, or that were due.
pub(in crate::checkers) fn owed_wills(model: &Model<'_>) -> BTreeMap<Tag, OwedWill> {
    let arrivals = LazyCell::new(|| first_arrivals(model));
    let superseded = LazyCell::new(|| superseded_wills(model));
    let deadlines = LazyCell::new(|| will_deadlines(model));
    let wills = model.published.values().filter_map(|will| {
        let conn = &model.conns[&will.will_of?];
        let latest = match arrivals.get(&will.tag) {
            Some(at) => *at,
            None if conn.accepted().is_none() || superseded.contains_key(&will.tag) => return None,
            None => due_at(model, will, conn).into_iter().chain(deadlines.get(&conn.id).copied()).min()?,
        };
        let will = || (will.tag, OwedWill { earliest: held_until(model, conn).min(latest), latest });
        (latest < model.ground.last_at).then(will)
    });
    wills.collect()
}

fn first_arrivals(model: &Model<'_>) -> BTreeMap<Tag, Instant> {
    let mut arrivals: BTreeMap<Tag, Instant> = BTreeMap::new();
    for delivery in model.deliveries.iter().flatten() {
        let (Some(tag), at) = (delivery.tag, model.at(delivery.place)) else { continue };
        arrivals.entry(tag).and_modify(|first| *first = at.min(*first)).or_insert(at);
    }
    arrivals
}

/// The time until which `conn` certainly held its session.
pub(in crate::checkers) fn held_until(model: &Model<'_>, conn: &Conn<'_>) -> Instant {
    let ground = &model.ground;
    if !ground.has_exact_timing() || conn.accepted().is_none() {
        return conn.opened_at;
    }
    let crash = ground.downs.iter().find(|down| down.node == conn.node && down.place > conn.opened);
    let ends = [
        conn.closed.map(|(_, at, _)| at),
        ground.reported_close(conn.id).map(|close| close.at),
        crash.map(|down| down.at),
        conn.left.map(|(index, _)| model.at(index)),
    ];
    // A gateway gives up its lease before a shard expires it, unless the gateway's clock falls behind.
    let ended_at = ends.into_iter().flatten().min().unwrap_or(conn.alive_at);
    let faults = ground.windows.iter().filter(|window| match *window.kind {
        FaultKind::Pause { node } => node == conn.node && ended_at <= window.until + LEASE_SURVIVES,
        FaultKind::ClockRate { .. } => true,
        _ => false,
    });
    let expiries = faults.map(|window| window.from.max(conn.alive_at));
    // A takeover or a deletion publishes the will while the old connection may still get responses. A CONNECT
    // that was abandoned earlier can only make the gateway close the connection.
    let same_client = conn.client_id().into_iter().flat_map(|client_id| &model.by_client_id[client_id]);
    let rivals = same_client.map(|id| &model.conns[id]).filter(|other| {
        other.id != conn.id
            && (other.unanswered() || other.accepted() > Some(conn.opened))
            && !other.is_abandoned_before(conn, ground)
    });
    let is_abandoned = |other: &Conn<'_>| other.closed.is_some_and(|(closed, ..)| closed < conn.opened);
    let takeovers = rivals.map(|other| if is_abandoned(other) { conn.alive_at } else { other.opened_at });
    let deletion = ground.possible_deletion(conn, ground.last_at).map(|request| request.submitted_at);
    expiries.chain(takeovers).chain(deletion).fold(ended_at, Instant::min).max(conn.opened_at)
}
