//! Checks session takeover: each client identifier has one live connection (checkers 16 and 17).

use crate::checkers::cases::is_judged;
use crate::checkers::causes::may_have_refused;
use crate::checkers::{Checker, Verdict, Violation};
use crate::model::availability::NEVER;
use crate::model::{Conn, Model, RecordIndex, TAKEN_OVER};
use broker_core::time::{Duration, Instant};
use sim::history::{ClosedBy, EventKind, Packet};
use sim::scenario::{Architecture, FaultKind};

/// Exemptions:
/// - Concurrent connects: the older connection had no CONNACK yet when the newer one sent CONNECT.
/// - The reason code may differ from 0x8E during or just after a fault. It may also differ if the client sent
///   DISCONNECT, malformed bytes or a second CONNECT, exceeded the broker's Receive Maximum, or missed its
///   keep alive.
/// - The reason code of a connection that its node had closed before the newer one sent CONNECT.
/// - A connection that was told to reconnect with 0x89, after a full queue may have refused its publish.
/// - The broker need not send DISCONNECT in MQTT 3.1.1, or to a client that sent DISCONNECT itself.
/// - A half-open connection may stay open, and so may any connection in a run that was cut short. `Fencing`
///   (checker 17) bounds the time of the close.
pub(in crate::checkers) const ONE_CONNECTION: Checker = Checker {
    number: 16,
    name: "OneConnection",
    statement: "a client identifier has one live connection; the older connection is closed with 0x8E",
    clause: "MQTT-3.1.4-3",
    check: |model| {
        Verdict::first(pairs(model).into_iter().find_map(|(old, new)| one_connection(model, old, new)))
    },
};

/// Exemptions:
/// - Concurrent connects: the older connection had no CONNACK yet when the newer one sent CONNECT.
/// - In the `ownership` architecture, requests and messages sent before all shards had learned of the
///   takeover. In the simulator, that takes a few commits in which the old node can reach the leaders. It is
///   **never more than 10.5 s after the new CONNACK**. Time in which any node is paused, or
///   that a slow clock loses, adds to the 10.5 s.
/// - In federated architectures, requests and messages sent before all nodes had learned of the takeover,
///   however long that takes.
/// - PINGRESP, and an acknowledgement whose packet identifier also matches such an earlier request.
/// - The time of the close is checked only in `ownership`, allowing for the normal network and disk delay,
///   and not if the old node went down or the connection was half-open or delayed.
pub(in crate::checkers) const FENCING: Checker = Checker {
    number: 17,
    name: "Fencing",
    statement: "a connection whose session was taken over gets no acknowledgement and no new message: on one \
                node from the new CONNACK on, in a cluster at most 10.5 s later, when it is closed",
    clause: "MQTT-3.1.4-3",
    check: |model| {
        Verdict::first(
            pairs(model)
                .into_iter()
                .find_map(|(old, new)| fencing(model, old, new).or_else(|| outlives_lease(model, old, new))),
        )
    },
};

/// Reason code 0x89, Server busy.
const SERVER_BUSY: u8 = 0x89;
/// Reason code 0x8D, Keep Alive timeout.
const KEEP_ALIVE_TIMEOUT: u8 = 0x8d;

/// How long after a takeover a gateway may still serve the old connection, whatever the network does. A
/// deposed leader confirms the gateway's lease renewals for up to 2 s, a confirmed renewal lasts 8 s, and the
/// gateway needs up to 0.5 s to notice the end of its lease.
const FENCING_BOUND: Duration = Duration::from_millis(10_500);

/// Pairs of connections with the same client identifier. The first was accepted before the second
/// sent its CONNECT, and was still open when the second was accepted.
fn pairs<'m, 'a>(model: &'m Model<'a>) -> Vec<(&'m Conn<'a>, &'m Conn<'a>)> {
    let mut pairs = Vec::new();
    for list in model.by_client_id.values() {
        let conns: Vec<&Conn<'a>> = list.iter().map(|id| &model.conns[id]).collect();
        for new in &conns {
            let (Some(taken), Some((asked, _, _))) = (new.accepted(), new.connect) else { continue };
            let older = conns.iter().filter(|old| old.accepted().is_some_and(|accepted| accepted < asked));
            pairs.extend(older.filter(|old| old.open_at(taken)).map(|old| (*old, *new)));
        }
    }
    pairs
}

fn one_connection(model: &Model<'_>, old: &Conn<'_>, new: &Conn<'_>) -> Option<Violation> {
    let taken = new.accepted()?;
    let asked = new.connect.map_or(taken, |(index, _, _)| index);
    if let Some((index, dismissed)) = old.dismissed.filter(|(index, _)| *index > taken) {
        // A cluster node that lost its lease or its link closes its clients for that reason.
        let sooner =
            model.faults.went_down(asked, index) || model.faults.disturbed(model.at(asked), model.at(index));
        let was_closed = model.faults.reported_close(old.id).is_some_and(|close| close.at < model.at(asked));
        let is_other = dismissed.reason != TAKEN_OVER && old.is_v5();
        let is_judged = is_judged!(model, "reason codes of takeovers",
            is_other && was_closed => "the node had closed the connection before",
            is_other && sooner => "a node or link had a fault",
            is_other && (old.left.is_some() || !behaved(model, old)) => "the client left or misbehaved",
            dismissed.reason == SERVER_BUSY && old.indexes.iter().any(|sent| may_have_refused(model, *sent, index))
                => "the client had to resend in order",
        );
        if is_judged && is_other {
            let what =
                format!("the older connection was closed with 0x{:02X} instead of 0x8E", dismissed.reason);
            return Some(Violation::at(model, index, what).after([asked, taken]));
        }
    }
    let silent_link = model.faults.half_open(old.client, old.opened_at, model.faults.last_at);
    let is_judged = is_judged!(model, "takeovers",
        old.closed.is_none() && silent_link => "the older connection is half-open",
        model.faults.end.is_none() || model.faults.healed.is_none() => "the run was cut short",
    );
    if is_judged && old.closed.is_none() {
        let what = "the older connection is still open at the end".to_owned();
        return Some(Violation::at(model, taken, what).after(old.accepted()));
    }
    match old.closed {
        Some((index, _, ClosedBy::Broker))
            if old.is_v5() && old.dismissed.is_none() && old.left.is_none() =>
        {
            let what = "the older connection was closed without a DISCONNECT".to_owned();
            Some(Violation::at(model, index, what).after([asked, taken]))
        }
        _ => None,
    }
}

/// Whether the client gave the broker no other reason to close the connection. The client sent only
/// well-formed packets, one CONNECT and no more messages than the broker's Receive Maximum, and did not miss
/// its keep alive.
fn behaved(model: &Model<'_>, conn: &Conn<'_>) -> bool {
    let sent =
        |wanted: &dyn Fn(&Packet) -> bool| model.sent_on(conn).filter(|(_, packet)| wanted(packet)).count();
    let in_flight = sent(&|packet| matches!(packet, Packet::Publish(publish) if publish.id != 0));
    let receive_max = conn.connack.map_or(u16::MAX, |(_, _, connack)| connack.receive_max);
    let silent = conn.dismissed.is_some_and(|(_, dismissed)| dismissed.reason == KEEP_ALIVE_TIMEOUT);
    sent(&|packet| matches!(packet, Packet::Garbage { .. })) == 0
        && sent(&|packet| matches!(packet, Packet::Connect(_))) == 1
        && in_flight <= usize::from(receive_max)
        && !silent
}

/// The time from which the old connection must be fenced, after a takeover at `taken_at`. At first only the
/// session's shard knows of the takeover, so this is when the old gateway is told or loses its lease.
fn fenced_at(model: &Model<'_>, old: &Conn<'_>, taken_at: Instant) -> Option<Instant> {
    let told_at = [model.faults.caught_up_at(taken_at), model.announced_at(old.node, taken_at)];
    told_at.into_iter().flatten().chain(lease_end(model, taken_at)).min()
}

/// Finds a connection that is still open when its gateway's lease has ended after a takeover.
fn outlives_lease(model: &Model<'_>, old: &Conn<'_>, new: &Conn<'_>) -> Option<Violation> {
    let (faults, taken) = (&model.faults, new.accepted()?);
    let due_at = lease_end(model, model.at(taken))? + faults.healthy_delay();
    let open_until = old.closed.map_or(faults.last_at, |(_, at, _)| at);
    let would_notice = || {
        faults.is_up_throughout(old.node, model.at(old.accepted().unwrap_or(old.opened)), due_at)
            && !faults.half_open(old.client, old.opened_at, due_at)
            && faults.delayed_until(old.client, old.node, old.opened_at, due_at).is_none()
    };
    let is_late = open_until > due_at;
    let is_judged =
        is_judged!(model, "takeovers", is_late && !would_notice() => "the client could not see the close");
    (is_judged && is_late).then(|| {
        let open_s = open_until.saturating_since(model.at(taken)).as_secs_f64();
        let what = format!("a connection was still open {open_s:.1} s after its session had been taken over");
        Violation::at(model, taken, what).after(old.accepted())
    })
}

/// The latest end of the old gateway's lease after a takeover at `taken_at`: [`FENCING_BOUND`] later, plus
/// the time that nodes lost to pauses or slow clocks. `None` in architectures without leases.
fn lease_end(model: &Model<'_>, taken_at: Instant) -> Option<Instant> {
    if !matches!(model.scenario.architecture, Architecture::Ownership { .. }) {
        return None;
    }
    let mut end = taken_at + FENCING_BOUND;
    // Faults are sorted by their start, so one pass finds all that extend the lease.
    for window in model.faults.windows.iter().filter(|window| window.until > taken_at) {
        if window.from > end {
            break;
        }
        let lasted = window.until.saturating_since(window.from.max(taken_at));
        match window.kind {
            FaultKind::Pause { .. } => end = end + lasted,
            FaultKind::ClockRate { ppm, .. } if *ppm < 0 => {
                end = end + lasted * ppm.unsigned_abs() / 1_000_000;
            }
            _ => {}
        }
    }
    Some(end)
}

fn fencing(model: &Model<'_>, old: &Conn<'_>, new: &Conn<'_>) -> Option<Violation> {
    let taken = new.accepted()?;
    let fenced_at = fenced_at(model, old, model.at(taken)).unwrap_or(NEVER);
    let later: Vec<RecordIndex> = old.indexes.iter().copied().filter(|index| *index > taken).collect();
    for &index in &later {
        let (EventKind::Received { packet, .. } | EventKind::Ignored { packet, .. }) =
            &model.record(index).kind
        else {
            continue;
        };
        if let Packet::Publish(publish) = packet {
            let Some(message) = publish.tag().and_then(|tag| model.published.get(&tag)) else { continue };
            let sent = message.first().index;
            let is_judged = is_judged!(model, "messages that arrive after a takeover",
                sent > taken && model.at(sent) < fenced_at => "the old gateway may not know of the takeover",
            );
            if is_judged && sent > taken {
                let what = format!(
                    "{} was delivered on a connection whose session had been taken over",
                    message.tag
                );
                return Some(Violation::at(model, index, what).about(message.tag).after([taken, sent]));
            }
            continue;
        }
        let mut earlier = old.indexes.iter().filter(|at| **at < taken || model.at(**at) < fenced_at);
        let earlier_request = earlier.any(|at| is_answered_by(model, *at, packet));
        let request = later.iter().find(|at| **at < index && is_answered_by(model, **at, packet));
        if let (false, Some(request)) = (earlier_request, request) {
            let what = "a request was answered on a connection whose session had been taken over".to_owned();
            return Some(Violation::at(model, index, what).after([taken, *request]));
        }
    }
    None
}

fn is_answered_by(model: &Model<'_>, index: RecordIndex, answer: &Packet) -> bool {
    let EventKind::Sent { packet, .. } = &model.record(index).kind else { return false };
    match (packet, answer) {
        (Packet::Publish(request), Packet::PubAck(ack) | Packet::PubRec(ack)) => request.id == ack.id,
        (Packet::PubRel(request), Packet::PubComp(ack)) => request.id == ack.id,
        (Packet::Subscribe(request), Packet::SubAck(granted)) => request.id == granted.id,
        (Packet::Unsubscribe(request), Packet::UnsubAck(granted)) => request.id == granted.id,
        _ => false,
    }
}
