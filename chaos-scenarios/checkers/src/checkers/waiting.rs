//! Checks response times while no fault is active, in simulated and real runs (checker 46).

use super::{Checker, Verdict, Violation};
use crate::checkers::cases::is_judged;
use crate::model::requests::RequestKind;
use crate::model::{Conn, Model, RecordIndex, garbled_at};
use broker_core::time::{Duration, Instant};
use sim::history::{ClosedBy, EventKind, Packet};
use std::collections::BTreeMap;

/// Exemptions:
/// - Any wait during or just after a fault, or while the node was down, or the connection was half-open or
///   delayed.
/// - Connections on which the client sent malformed bytes, requests sent before CONNACK, and waits after the
///   client opened another connection.
/// - A CONNECT gets the client's timeout and longest backoff on top of the 3 s. Clients that do not wait for
///   CONNACK, give up early or stop retrying are not judged.
/// - Scenarios that shrink a window to a few messages. A response then waits behind any backlog.
/// - A refusal counts as an answer, unless it is 0x88, 0x89, 0x8B, 0x9C or 0x9D. MQTT 3.1.1 has one return code for
///   these and for a full quota, so the reason that the broker recorded decides there.
pub(super) const ANSWERED_IN_TIME: Checker = Checker {
    number: 46,
    name: "AnsweredInTime",
    statement: "without faults, a request is answered within 3 s of the previous answer, and a client that retries is accepted within the same time",
    clause: "ours",
    check: |model| {
        let is_judged =
            is_judged!(model, "runs", model.scenario.is_throttled() => "a threshold limits throughput");
        Verdict::first(is_judged.then(|| unanswered(model).or_else(|| shut_out(model))).flatten())
    },
};

/// The maximum response time while no fault is active.
const RESPONSE_MAX: Duration = Duration::from_secs(3);

/// The reason codes that tell a client to try again: server unavailable, server busy, server
/// shutting down, use another server, server moved.
const TRY_AGAIN: [u8; 5] = [0x88, 0x89, 0x8b, 0x9c, 0x9d];

/// The request that a client's `packet` makes, unless it is a CONNECT or a part of a delivery.
fn request_of(packet: &Packet) -> Option<RequestKind> {
    RequestKind::sent(packet).filter(|kind| !matches!(kind, RequestKind::Connect | RequestKind::Receipt(_)))
}

/// A request on an accepted connection that was answered late, or never.
fn unanswered(model: &Model<'_>) -> Option<Violation> {
    for conn in model.conns.values() {
        let Some(accepted) = conn.accepted().filter(|_| garbled_at(model, conn).is_none()) else { continue };
        let mut waiting: BTreeMap<RequestKind, RecordIndex> = BTreeMap::new();
        let mut late = None;
        // The broker answers pipelined requests in order, so each wait counts from the previous response.
        let mut answered_at = Instant::ZERO;
        for index in conn.indexes.iter().copied().filter(|index| *index > accepted) {
            match &model.record(index).kind {
                EventKind::Sent { packet, .. } => {
                    if let Some(request) = request_of(packet) {
                        waiting.entry(request).or_insert(index);
                    }
                }
                EventKind::Received { packet, .. } => {
                    let answered =
                        RequestKind::answered_by(packet).and_then(|request| waiting.remove(&request));
                    let is_late =
                        |asked: &RecordIndex| waited(model, conn, (*asked, answered_at), model.at(index));
                    late = late.or(answered.filter(is_late));
                    if answered.is_some() {
                        answered_at = model.at(index);
                    }
                }
                _ => {}
            }
        }
        let end = conn.kept_until;
        let late = late
            .or_else(|| waiting.into_values().find(|asked| waited(model, conn, (*asked, answered_at), end)));
        if let Some(asked) = late {
            let what = "a request was not answered within 3 s, although no fault was active then".to_owned();
            return Some(Violation::at(model, asked, what).after([accepted]));
        }
    }
    None
}

/// Whether the client waited too long for the answer to the request that it sent at `asked`. The
/// wait ended at `until`. The last answer before that came at `answered_at`.
fn waited(
    model: &Model<'_>,
    conn: &Conn<'_>,
    (asked, answered_at): (RecordIndex, Instant),
    until: Instant,
) -> bool {
    let from = model.at(asked).max(answered_at);
    let due_at = from + RESPONSE_MAX;
    let is_late = until.min(conn.kept_until) > due_at;
    is_judged!(model, "requests", is_late && !is_faultless(model, conn, from, due_at) => "a fault was active")
        && is_late
}

fn is_faultless(model: &Model<'_>, conn: &Conn<'_>, from: Instant, until: Instant) -> bool {
    let faults = &model.faults;
    faults.calm(from, until)
        && faults.is_up_throughout(conn.node, from, until)
        && faults.delayed_until(conn.client, conn.node, from, until).is_none()
        && !faults.half_open(conn.client, conn.opened_at, until)
}

/// A client whose repeated connection attempts were not accepted.
fn shut_out(model: &Model<'_>) -> Option<Violation> {
    let mut attempts: BTreeMap<_, Vec<&Conn<'_>>> = BTreeMap::new();
    for conn in model.conns.values().filter(|conn| conn.connect.is_some()) {
        attempts.entry(conn.client).or_default().push(conn);
    }
    for (client, conns) in attempts {
        let conduct = &model.scenario.clients[client.index()].conduct;
        if conduct.patience_ms == 0 {
            continue; // This client does not wait for CONNACK.
        }
        let pause = Duration::from_millis(conduct.backoff.max_ms + conduct.patience_ms);
        for (number, first) in conns.iter().enumerate() {
            let due_at = first.opened_at + RESPONSE_MAX + pause;
            let (meanwhile, later) = conns[number..]
                .split_at(conns[number..].iter().take_while(|conn| conn.opened_at <= due_at).count());
            let last = meanwhile.last().expect("`meanwhile` contains `first`");
            let is_settled = |conn: &&Conn<'_>| {
                conn.connack.is_some_and(|(_, at, connack)| {
                    let recorded = model.faults.reported_close(conn.id).filter(|_| !conn.is_v5());
                    let reason =
                        recorded.filter(|_| connack.reason != 0).map_or(connack.reason, |it| it.code);
                    at <= due_at && !TRY_AGAIN.contains(&reason)
                })
            };
            let waits_for_connack = |conn: &&Conn<'_>| {
                let patience = Duration::from_millis(conduct.patience_ms);
                conn.closed
                    .is_none_or(|(_, at, by)| by != ClosedBy::Client || at >= conn.opened_at + patience)
            };
            let closed_at = last.closed.map_or(model.faults.last_at, |(_, at, _)| at);
            let goes_on =
                closed_at > due_at || later.first().is_some_and(|next| next.opened_at <= closed_at + pause);
            if goes_on
                && meanwhile.iter().all(waits_for_connack)
                && !meanwhile.iter().any(is_settled)
                && model.faults.last_at > due_at
                && is_faultless(model, first, first.opened_at, due_at)
            {
                let waited_s = due_at.saturating_since(first.opened_at).as_secs_f64();
                let what = format!(
                    "{client} tried to connect for {waited_s:.1} s and was not accepted, although no fault \
                     was active then"
                );
                let tries = meanwhile.iter().map(|conn| conn.opened);
                return Some(Violation::at(model, first.opened, what).after(tries));
            }
        }
    }
    None
}
