//! Determines whether and when each will message was published. The checkers of deliveries can then treat a
//! will message like an acknowledged publish.

use super::due_wills::due_at;
use super::presence::superseded_wills;
use super::timers::will_deadlines;
use crate::model::availability::LEASE_SURVIVES;
use crate::model::{Conn, Model};
use broker_core::event::Event;
use broker_core::time::Instant;
use sim::history::{Tag, What};
use sim::scenario::FaultKind;
use std::cell::LazyCell;
use std::collections::BTreeMap;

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
            None => {
                [due_at(model, will, conn), deadlines.get(&conn.id).copied(), session_ended_at(model, conn)]
                    .into_iter()
                    .flatten()
                    .min()?
            }
        };
        let will = || (will.tag, OwedWill { earliest: held_until(model, conn).min(latest), latest });
        (latest < model.ground.last_at).then(will)
    });
    wills.collect()
}

/// When the broker reported the end of the session that had the will of `conn`. That makes the will due, whatever
/// faults are active. \[MQTT-3.1.2-8\]
fn session_ended_at(model: &Model<'_>, conn: &Conn<'_>) -> Option<Instant> {
    let (client_id, (closed, ..)) = (conn.client_id()?, conn.closed?);
    // The report names no session, and replicas repeat it. So only a client's first session and report count.
    let is_first = model.life(*model.life_of.get(&conn.id)?).previous.is_none();
    let reported = model.history.records.iter().position(|record| {
        matches!(&record.what, What::Broker { event: Event::SessionEnded { client_id: id, .. }, .. } if id == client_id)
    })?;
    let mut same_client = model.by_client_id[client_id].iter().map(|id| &model.conns[id]);
    let may_be_cancelled = conn.has_withdrawn_will()
        || model.ground.admin.is_banned(conn.id)
        || same_client.any(|it| {
            it.id != conn.id
                && it.opened < reported
                && it.closed.is_none_or(|(index, ..)| index > conn.opened)
        });
    (model.ground.has_exact_timing() && is_first && closed < reported && !may_be_cancelled)
        .then(|| model.at(reported))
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
fn held_until(model: &Model<'_>, conn: &Conn<'_>) -> Instant {
    let ground = &model.ground;
    if !ground.has_exact_timing() || conn.accepted().is_none() {
        return conn.opened_at;
    }
    let end = model.history.records[conn.opened..].iter().find(|record| match record.what {
        What::Closed { conn: id, .. } | What::Broker { event: Event::Disconnected { conn: id, .. }, .. } => {
            id == conn.id
        }
        What::NodeDown { node, .. } => node == conn.node,
        _ => false,
    });
    // A gateway gives up its lease before a shard expires it, unless the gateway's clock falls behind.
    let ended_at = end.map_or(conn.alive_at, |record| record.at);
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
