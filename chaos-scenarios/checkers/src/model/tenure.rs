//! The time until which a connection certainly held its session, and was understood.

use super::availability::LEASE_SURVIVES;
use super::{Conn, Model};
use broker_core::time::Instant;
use sim::history::Packet;
use sim::scenario::FaultKind;

/// The time until which `conn` certainly held its session.
pub(crate) fn held_until(model: &Model<'_>, conn: &Conn<'_>) -> Instant {
    let faults = &model.faults;
    if !faults.has_exact_timing() || conn.accepted().is_none() {
        return conn.opened_at;
    }
    let ends = [
        conn.closed.map(|(_, at, _)| at),
        conn.removed_at(faults),
        conn.left.map(|(index, _)| model.at(index)),
    ];
    // A gateway gives up its lease before a shard expires it, unless the gateway's clock falls behind.
    let ended_at = ends.into_iter().flatten().min().unwrap_or(conn.alive_at);
    let windows = faults.windows.iter().filter(|window| match *window.kind {
        FaultKind::Pause { node } => node == conn.node && ended_at <= window.until + LEASE_SURVIVES,
        FaultKind::ClockRate { node, ppm } => node == conn.node || ppm > 0,
        _ => false,
    });
    let expiries = windows.map(|window| window.from.max(conn.alive_at));
    // A takeover or a deletion publishes the will while the old connection may still get responses. A CONNECT
    // that was abandoned earlier can only make the gateway close the connection.
    let rivals = model.rivals(conn).filter(|other| {
        (other.unanswered() || other.accepted() > Some(conn.opened))
            && !other.is_abandoned_before(conn, faults)
    });
    let is_abandoned = |other: &Conn<'_>| other.closed.is_some_and(|(closed, ..)| closed < conn.opened);
    let takeovers = rivals.map(|other| if is_abandoned(other) { conn.alive_at } else { other.opened_at });
    let deletion = faults.possible_deletion(conn, faults.last_at).map(|request| request.submitted_at);
    expiries.chain(takeovers).chain(deletion).fold(ended_at, Instant::min).max(conn.opened_at)
}

/// When the client first sent a malformed packet. The broker may then misread later packets as the remainder
/// of the malformed one.
pub(crate) fn garbled_at(model: &Model<'_>, conn: &Conn<'_>) -> Option<Instant> {
    let (index, _) = model.sent_on(conn).find(|(_, packet)| matches!(packet, Packet::Garbage { .. }))?;
    Some(model.at(index))
}
