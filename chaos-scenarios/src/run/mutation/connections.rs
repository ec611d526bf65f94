//! Mutations that deny service to a client. The original run proves that the broker could serve that client.

use super::edit::HistoryEdit;
use super::messages::{SLOW_QUEUE, meets_full_durable_queue};
use super::{Mutant, TOLERANCE, WRONG_CLOCKS, allowance, may_misjudge_outage, pick};
use broker_core::event::Event;
use broker_core::ids::ConnId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use chaos_checkers::model::{Conn, Model, Publication, RecordIndex};
use sim::history::{Ack, ClosedBy, ConnAck, Disconnect, EventKind, Packet, QoS};
use sim::scenario::FaultKind;

/// The reason codes with which the broker refuses a valid CONNECT. MQTT 3.1.1 shows the last five as 0x88.
const REFUSALS: [u8; 7] = [0x85, 0x87, 0x88, 0x89, 0x8B, 0x97, 0x9C];

/// The reason codes with which the broker refuses a PUBLISH.
const NACKS: [u8; 4] = [0x83, 0x87, 0x91, 0x97];

/// The reason codes with which the broker closes a connection.
const DISCONNECTS: [u8; 8] = [0x82, 0x89, 0x8B, 0x8D, 0x8E, 0x93, 0x97, 0x9C];

const SLOW: &str = "the broker could not serve the request at once";

/// A returning client gets a new session.
pub(super) fn lose_session(model: &Model<'_>, rng: &mut Rng) -> Option<Mutant> {
    let pair = pick(rng, model.lifetimes.iter().flat_map(|session| session.conns.windows(2)))?;
    let (previous, conn) = (&model.conns[&pair[0]], &model.conns[&pair[1]]);
    let (index, at, connack) = conn.connack?;
    let mut edit = HistoryEdit::default();
    edit.replace(
        index,
        received(conn, Packet::ConnAck(ConnAck { session_present: false, ..connack.clone() })),
    );
    let expires_at = previous.alive_at + Duration::from_secs(previous.expiry_s().0.into());
    let allowance = allowance(&[
        (expires_at <= at + TOLERANCE, "the session can expire first"),
        (previous.expiry_s().0 < u32::MAX && may_misjudge_outage(model, at), WRONG_CLOCKS),
    ]);
    Some(Mutant { edit, description: describe(model, conn, index, None), allowance })
}

/// The broker refuses a client, and accepts its next attempt.
pub(super) fn refuse_connect(model: &Model<'_>, rng: &mut Rng) -> Option<Mutant> {
    let accepted = pick(rng, model.conns.values().filter(|conn| conn.accepted().is_some()))?;
    let code = *rng.pick(&REFUSALS);
    let shown = if accepted.is_v5() { code } else { code.min(0x88) };
    let (client, conn) = (accepted.client, ConnId(model.conns.keys().next_back()?.0 + 1));
    let mut edit = HistoryEdit::default();
    for event in [
        EventKind::Opened { client, conn, node: accepted.node },
        EventKind::Sent { client, conn, packet: Packet::Connect(accepted.connect?.2.clone()) },
        EventKind::Broker {
            node: accepted.node,
            event: Event::Refused { conn, peer: String::new(), code, why: String::new() },
        },
        EventKind::Received { client, conn, packet: Packet::ConnAck(ConnAck::bare(shown)) },
        EventKind::Closed { client, conn, by: ClosedBy::Broker },
    ] {
        edit.insert(accepted.opened, event);
    }
    edit.change_socket(model, conn, |socket| {
        let at = accepted.opened_at;
        (socket.accepted_at, socket.packets, socket.closed_at) = (Some(at), vec![(at, Some(at))], Some(at));
    });
    let allowance = allowance(&[(accepted.connack?.1 > accepted.opened_at + TOLERANCE, SLOW)])
        .or_else(|| real_cause(model, accepted, accepted.opened, code));
    Some(Mutant { edit, description: describe(model, accepted, accepted.opened, Some(code)), allowance })
}

/// The broker answers an MQTT 5 publish with an error, and does not deliver the message.
pub(super) fn refuse_publish(model: &Model<'_>, rng: &mut Rng) -> Option<Mutant> {
    let messages = model.published.values().filter(|it| it.acknowledged.is_some() && it.sent.len() == 1);
    let message = pick(rng, messages.filter(|it| model.conns[&it.first().conn].is_v5()))?;
    let (index, conn) = (message.acknowledged?, &model.conns[&message.first().conn]);
    let nack = Ack { id: message.first().id, reason: *rng.pick(&NACKS) };
    let packet = if message.qos == QoS::ExactlyOnce { Packet::PubRec(nack) } else { Packet::PubAck(nack) };
    let mut edit = HistoryEdit::default();
    edit.replace(index, received(conn, packet));
    for later in index + 1..=message.completed.unwrap_or(model.history.records.len() - 1) {
        if let EventKind::Sent { client, packet: Packet::PubRel(ack), .. }
        | EventKind::Received { client, packet: Packet::PubComp(ack), .. } = model.record(later).kind
            && (client, ack.id) == (conn.client, nack.id)
        {
            edit.remove(later);
        }
    }
    for session in &model.lifetimes {
        edit.remove_deliveries(model, session, |delivery| delivery.tag == Some(message.tag));
    }
    let allowance = allowance(&[(model.at(index) > model.at(message.first().index) + TOLERANCE, SLOW)])
        .or_else(|| real_cause(model, conn, index, nack.reason))
        .or_else(|| (nack.reason == 0x97).then(|| exhausted_quota(model, message, index))?);
    Some(Mutant { edit, description: describe(model, conn, index, Some(nack.reason)), allowance })
}

/// The broker closes a connection instead of sending a packet.
pub(super) fn close(model: &Model<'_>, rng: &mut Rng) -> Option<Mutant> {
    let candidates = |conn: &Conn<'_>| -> Vec<RecordIndex> {
        let early = conn.indexes.iter().take_while(|index| model.at(**index) + TOLERANCE < conn.alive_at);
        let packets = early.filter(|index| matches!(model.record(**index).kind, EventKind::Received { .. }));
        // The first packet is the CONNACK.
        packets.skip(1).copied().collect()
    };
    let conn = pick(rng, model.conns.values().filter(|conn| !candidates(conn).is_empty()))?;
    let (index, code) = (*rng.pick(&candidates(conn)), *rng.pick(&DISCONNECTS));
    let mut edit = HistoryEdit::default();
    let client_id = conn.client_id().map(Into::into);
    let event = Event::Disconnected { conn: conn.id, client_id, code, why: String::new() };
    edit.insert(index, EventKind::Broker { node: conn.node, event });
    if conn.is_v5() {
        edit.insert(
            index,
            received(conn, Packet::Disconnect(Disconnect { reason: code, session_expiry_s: None })),
        );
    }
    edit.insert(index, EventKind::Closed { client: conn.client, conn: conn.id, by: ClosedBy::Broker });
    conn.indexes.iter().filter(|later| **later >= index).for_each(|later| edit.remove(*later));
    edit.change_socket(model, conn.id, |socket| {
        let at = model.at(index);
        socket.packets.retain(|(_, read_at)| read_at.is_some_and(|read_at| read_at <= at));
        (socket.eof_at, socket.closed_at) = (None, Some(at));
    });
    Some(Mutant {
        edit,
        description: describe(model, conn, index, Some(code)),
        allowance: real_cause(model, conn, index, code),
    })
}

/// The condition for the reason `code`, if it really held within [`TOLERANCE`] of the record `index`.
fn real_cause(model: &Model<'_>, conn: &Conn<'_>, index: RecordIndex, code: u8) -> Option<&'static str> {
    let at = model.at(index);
    let is_near = |from: Instant, until: Instant| from <= at && at <= until + TOLERANCE;
    let has_fault = |is_cause: &dyn Fn(&FaultKind) -> bool| {
        model.faults.windows.iter().any(|window| is_cause(window.kind) && is_near(window.from, window.until))
    };
    let lacks_memory =
        has_fault(&|kind| matches!(kind, FaultKind::MemoryPressure { node, .. } if *node == conn.node));
    let lacks_space = has_fault(&|kind| matches!(kind, FaultKind::DiskFull { .. }));
    let mut rivals = model.conns.values().filter(|it| it.id != conn.id && it.client_id() == conn.client_id());
    let is_contested = rivals.any(|it| {
        let decided_at = it.connack.map(|(_, at, _)| at).or(it.closed.map(|(_, at, _)| at)).unwrap_or(at);
        (it.unanswered() || conn.opened_at <= decided_at) && is_near(it.opened_at, decided_at)
    });
    let is_at_limit = index == conn.opened
        && model.history.events().any(|(reached_at, node, event)| {
            let Event::LimitReached { limit, .. } = event else { return false };
            (*limit == "sessions_max" || (*limit == "connections_max" && node == conn.node))
                && reached_at <= at + TOLERANCE
                && at <= reached_at + TOLERANCE
        });
    allowance(&[
        (code == 0x8E && is_contested, "another CONNECT with the identifier was pending"),
        (code == 0x97 && is_at_limit, "the limit on connections or sessions was reached"),
        (code == 0x97 && lacks_space, "a disk was full"),
        ([0x89, 0x97].contains(&code) && lacks_memory, "the node was short of memory"),
    ])
}

/// The quota for which a correct broker could refuse `message`, within [`TOLERANCE`] of its acknowledgement in the
/// record `index`.
fn exhausted_quota(model: &Model<'_>, message: &Publication<'_>, index: RecordIndex) -> Option<&'static str> {
    let node = |message: &Publication<'_>| model.conns[&message.first().conn].node;
    let is_near = |at: Instant| at <= model.at(index) + TOLERANCE && model.at(index) <= at + TOLERANCE;
    // The original run has passed, so each of its refusals had a cause.
    let is_refusing = model.published.values().any(|other| {
        other.refused.is_some_and(|(refusal, code)| code == 0x97 && is_near(model.at(refusal)))
            && (&other.topic, node(other)) == (&message.topic, node(message))
            && (message.retain || !other.retain)
    });
    let fills_disk = model.history.events().any(|(at, full, event)| {
        matches!(event, Event::DiskFull)
            && is_near(at)
            && model.scenario.site_of(full) == model.scenario.site_of(node(message))
    });
    let refuses_when_full = model.scenario.refuses_when_full();
    allowance(&[
        (is_refusing, "the node was refusing that topic for a quota"),
        (fills_disk, "a small disk filled up"),
        (refuses_when_full && meets_full_durable_queue(model, message), SLOW_QUEUE),
    ])
}

fn received(conn: &Conn<'_>, packet: Packet) -> EventKind {
    EventKind::Received { client: conn.client, conn: conn.id, packet }
}

fn describe(model: &Model<'_>, conn: &Conn<'_>, index: RecordIndex, code: Option<u8>) -> String {
    let (client_id, at_ms) = (conn.client_id().unwrap_or_default(), model.at(index).as_millis());
    let code = code.map(|code| format!(", with 0x{code:02X}")).unwrap_or_default();
    format!("connection {} of '{client_id}' at {at_ms} ms{code}", conn.id)
}
