//! Keep-alive timeouts, and convergence after all faults heal (checkers 37 and 38).

use super::client::owners;
use super::{CONVERGES, Checker, Verdict, Violation, backpressure, levels};
use crate::checkers::cases::is_judged;
use crate::model::requests::{self, RequestKind};
use crate::model::{Conn, FaultWindow, Model, RecordIndex};
use broker_core::auth::Action;
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use sim::history::{ClientIndex, ClosedBy, DownReason, EventKind, Packet, QoS, group_name};
use sim::scenario::{Direction, FaultKind};
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - The close may be early or late by 0.5 s, plus the clock error and the normal network and disk delay.
/// - Connections that were ever half-open or delayed. A stalled client must still get no response after its
///   keep alive has run out, unless its connection had latency or fragmentation or was half-open, or any node
///   had a pause, clock drift or slow fsyncs.
/// - Idle periods during or just after a fault in the cluster, or during which any node went down.
/// - The time in which the broker may not read the connection: enough requests are unanswered to keep a lowered
///   backpressure threshold in effect. The answer to a PINGREQ ends that time.
/// - An early close is detected only by its reason code 0x8D, which MQTT 3.1.1 lacks.
pub(super) const KEEP_ALIVE: Checker = Checker {
    number: 37,
    name: "KeepAlive",
    statement: "a connection is closed after 1.5 times its keep alive of silence, and no earlier",
    clause: "MQTT-3.1.2-22",
    check: |model| Verdict::first(model.conns.values().find_map(|conn| keep_alive(model, conn))),
};

/// Exemptions:
/// - Runs that were cut short, or in which a node refuses to start from its damaged disk.
/// - Nodes that left or were replaced. A node that panicked, which fails the run anyway.
/// - A client with unfinished exchanges, if the run may lose acknowledged data.
/// - A client whom some node last refused with 0x87, if it may have lacked the permission for its will
///   topic, or its client identifier belongs to another user.
/// - A client whose session was replaced by a CONNECT without an answer, so that its open exchanges
///   never end.
/// - Leader placement, unless the scenario waits for the preferred leaders. The feature level of a node that
///   is down.
/// - A feature level above 6 that no member has reached, if a member has failed permanently and is not removed:
///   such a level needs links to all members.
pub(super) const CONVERGES_CHECKER: Checker = Checker {
    number: CONVERGES,
    name: "Converges",
    statement: "after all faults heal, every node serves, every client that retries is served, all exchanges complete, members use the newest feature level, and the preferred leaders lead (if the scenario waits for them)",
    clause: "ours",
    check: converges,
};

/// Reason code 0x87: Not authorized.
const NOT_AUTHORIZED: u8 = 0x87;

/// The reason code of a DISCONNECT that another connection of the same client caused.
const TAKEN_OVER: u8 = 0x8e;
/// Reason code 0x8D: Keep Alive timeout.
const KEEP_ALIVE_TIMEOUT: u8 = 0x8d;

fn keep_alive(model: &Model<'_>, conn: &Conn<'_>) -> Option<Violation> {
    let (_, _, connect) = conn.connect?;
    let (accepted, _, connack) = conn.connack.filter(|(_, _, connack)| connack.reason == 0)?;
    let keep_alive_s = connack.keep_alive_s.unwrap_or(connect.keep_alive_s);
    let limit = Duration::from_millis(1_500 * u64::from(keep_alive_s));
    let sent: Vec<RecordIndex> = model.sent_on(conn).map(|(index, _)| index).collect();
    let last_sent = *sent.last()?;
    let delayed = model.faults.delayed_until(conn.client, conn.node, conn.opened_at, model.faults.last_at);
    let unheard = model.faults.half_open(conn.client, conn.opened_at, model.faults.last_at);
    let closed_at = conn.closed.map_or(model.faults.last_at, |(_, at, _)| at);
    let slack = model.faults.clock_slack_between(conn.opened_at, closed_at)
        + Duration::from_millis(500)
        + model.faults.healthy_delay();
    if let Some((index, _)) = conn.dismissed.filter(|(_, dismissed)| dismissed.reason == KEEP_ALIVE_TIMEOUT) {
        let before = sent.iter().rev().find(|sent| **sent < index).copied().unwrap_or(accepted);
        let silent = model.at(index).saturating_since(model.at(before));
        let too_soon = keep_alive_s == 0 || silent + slack < limit;
        let disturbed = model.faults.disturbed(model.at(before), model.at(index));
        let is_excused = too_soon && (delayed.is_some() || unheard || disturbed);
        if is_judged!(model, "keep-alive timeouts", is_excused => "a fault may have delayed packets")
            && too_soon
        {
            let what = format!(
                "{} was closed for a keep-alive timeout after {:.1} s of silence; its keep alive is \
                 {keep_alive_s} s",
                conn.id,
                silent.as_secs_f64()
            );
            return Some(Violation::at(model, index, what).after([before, accepted]));
        }
    }
    if keep_alive_s == 0 {
        return None;
    }
    if let Some(violation) = served_after_silence(model, conn, &sent, limit + slack) {
        return Some(violation);
    }
    if delayed.is_some() || unheard {
        return None;
    }
    // For the client, the silence ends when the connection is closed or the run ends.
    let until = conn.closed.map_or(model.faults.last_at, |(_, at, _)| at);
    let silences = sent.windows(2).map(|pair| (pair[0], model.at(pair[1])));
    let silent = silences.chain([(last_sent, until)]).find(|(from, until)| {
        // The broker does not enforce the keep alive while a client's requests wait for a quorum.
        let waits = model.faults.disturbed(model.at(*from), *until);
        // A client does not notice that its node has lost power.
        let is_held = model.faults.is_up_throughout(conn.node, model.at(accepted), model.at(*from));
        until.saturating_since(model.at(*from)) > limit + slack
            && up_from(model, *from, *until)
            && !waits
            && is_held
            && until.saturating_since(read_at(model, conn, *from)) > limit + slack
    });
    let (from, until) = silent?;
    let silent_s = until.saturating_since(model.at(from)).as_secs_f64();
    let what = format!(
        "a client was silent for {silent_s:.1} s and stayed connected; its keep alive is {keep_alive_s} s"
    );
    Some(Violation::at(model, from, what).after([accepted]))
}

/// The latest time at which the broker reads the packet `sent`. Backpressure pauses the keep-alive timeout too.
fn read_at(model: &Model<'_>, conn: &Conn<'_>, sent: RecordIndex) -> Instant {
    let resumed_at = |before| backpressure::paused_until(model, conn, before).unwrap_or(Instant::ZERO);
    let requests = requests::of(model, conn);
    let ping = requests.iter().find(|request| request.sent == sent && request.kind == RequestKind::Ping);
    let Some(ping) = ping else { return resumed_at(sent + 1).max(model.at(sent)) };
    ping.answered
        .map_or(resumed_at(sent), |answer| resumed_at(sent).min(model.at(answer)))
        .max(model.at(sent))
}

/// Finds a client that sent nothing for longer than `limit` and still got a response, which proves that the
/// broker missed the keep-alive timeout. Covers suspended clients and stalled connections.
fn served_after_silence(
    model: &Model<'_>,
    conn: &Conn<'_>,
    sent: &[RecordIndex],
    limit: Duration,
) -> Option<Violation> {
    let until = conn.closed.map_or(model.faults.last_at, |(_, at, _)| at);
    let holds_up = |window: &&FaultWindow<'_>| match window.kind {
        FaultKind::Stall { client, direction } => *client == conn.client && *direction != Direction::ToClient,
        _ => false,
    };
    // Faults that delay individual bytes make the start of the silence uncertain. A paused node cannot detect
    // a keep-alive timeout.
    let blurred = model.faults.windows.iter().any(|window| {
        let about = window.from <= until && conn.opened_at <= window.until;
        about
            && match window.kind {
                FaultKind::Latency { client, .. }
                | FaultKind::Fragment { client, .. }
                | FaultKind::HalfOpen { client } => *client == conn.client,
                FaultKind::Pause { .. } | FaultKind::ClockRate { .. } | FaultKind::SlowSync { .. } => true,
                _ => false,
            }
    });
    if blurred || model.faults.disturbed(conn.opened_at, until) {
        return None;
    }
    let accepted = conn.accepted()?;
    let stalls =
        model.faults.windows.iter().filter(holds_up).filter(|window| window.from > model.at(accepted));
    let stalls = stalls.map(|window| (window.from, window.until));
    let pauses = sent.windows(2).map(|pair| (pair[0], model.at(pair[1])));
    let pauses = pauses.filter(|(from, until)| until.saturating_since(model.at(*from)) > limit);
    let pauses = pauses.map(|(from, until)| (read_at(model, conn, from), until));
    let no_stall = model.faults.windows.iter().all(|window| !holds_up(&window));
    let pauses = pauses.filter(|(from, _)| no_stall && *from >= model.at(accepted));
    let kept = stalls.chain(pauses).find(|(from, until)| {
        until.saturating_since(*from) > limit && conn.alive_at >= *until && conn.opened_at <= *from
    })?;
    let silent_s = kept.1.saturating_since(kept.0).as_secs_f64();
    let what = format!(
        "a client that had been silent for {silent_s:.1} s got a response instead of being disconnected"
    );
    Some(Violation::at(model, accepted, what).after(conn.indexes.last().copied()))
}

/// Whether no node went down between the record `from` and the time `until`.
fn up_from(model: &Model<'_>, from: RecordIndex, until: Instant) -> bool {
    !model.faults.downs.iter().any(|down| down.index > from && down.at <= until)
}

fn converges(model: &Model<'_>) -> Verdict {
    let rotten = |node: NodeId| {
        let windows = model.faults.windows.iter();
        windows
            .map(|window| window.kind)
            .any(|kind| matches!(kind, FaultKind::BitRot { node: rotten, .. } if *rotten == node))
    };
    // A member with a damaged disk is replaced, so it need not restart.
    let is_expected = |node: NodeId| rotten(node) && model.faults.is_gone_for_good(node);
    let refused = model.history.records.iter().enumerate().find_map(|(index, record)| match &record.kind {
        EventKind::NodeRefused { node, why } if !is_expected(*node) => Some((index, *node, why)),
        _ => None,
    });
    if let Some((index, node, why)) = refused {
        if rotten(node) {
            return Verdict::Unknown(format!("node {node} refused its damaged disk, as it must: {why}"));
        }
        let what = format!("node {node} could not start from its disk: {why}");
        return Verdict::Violated(Violation::at(model, index, what));
    }
    let Some(end) = model.faults.end else {
        return Verdict::Unknown("the history has no end record".to_owned());
    };
    let downs = model.faults.downs.iter();
    let stays_down = downs
        .filter(|down| !model.faults.is_gone_for_good(down.node))
        .find(|down| !model.faults.ups.iter().any(|(index, node)| *index > down.index && *node == down.node));
    if let Some(down) = stays_down.filter(|down| !matches!(down.why, DownReason::Panicked(_))) {
        let what = format!("node {} went down and never restarted", down.node);
        return Verdict::Violated(Violation::at(model, down.index, what));
    }
    let EventKind::End { restless } = &model.record(end).kind else { return Verdict::Holds };
    model.cases.count("clients", None, model.scenario.clients.len().saturating_sub(restless.len()));
    let mut unfinished = restless.iter();
    if let Some(client) = unfinished.find(|client| {
        is_judged!(model, "clients",
            is_shut_out(model, **client) => "the client is rightly refused",
            is_replaced_unseen(model, **client, end) => "an unanswered CONNECT replaced the session",
        )
    }) {
        if let Some(why) = model.faults.forgetful() {
            return Verdict::Unknown(format!(
                "{client} waits for the end of an exchange that the broker may have lost: {why}"
            ));
        }
        return Verdict::Violated(unfinished_client(model, end, *client, restless.len()));
    }
    let draining =
        model.lifetimes.iter().filter_map(|lifetime| lifetime.conns.last()).map(|conn| &model.conns[conn]);
    let draining = draining.filter(|conn| conn.closed.is_none() && model.faults.healed.is_some());
    if let Some(conn) = draining.into_iter().find(|conn| conn.hears_until_the_end(&model.faults)) {
        let what = format!(
            "'{}' was still receiving packets at the end of the run",
            conn.client_id().unwrap_or_default()
        );
        let mut violation = Violation::at(model, end, what).after(conn.accepted());
        violation.client = Some(conn.client);
        return Verdict::Violated(violation);
    }
    Verdict::first(wrong_leader(model, end).or_else(|| levels::left_behind(model, end)))
}

/// Finds a shard whose leader at the end is not its preferred one, if the scenario waits for leader
/// rebalancing.
fn wrong_leader(model: &Model<'_>, end: RecordIndex) -> Option<Violation> {
    if !model.scenario.phases.until_led {
        return None;
    }
    let mut leaders: BTreeMap<ShardId, (RecordIndex, NodeId)> = BTreeMap::new();
    for (index, node, event) in model.events() {
        if let Event::Leading { shard, .. } = event {
            leaders.insert(*shard, (index, node));
        }
    }
    let wrong = |(shard, wanted): (ShardId, NodeId)| {
        let led = leaders.get(&shard);
        let who = led.map_or("nobody".to_owned(), |(_, node)| format!("node {node}"));
        let what = format!("the last leader of {} was {who} instead of node {wanted}", group_name(shard));
        let wrong = led.is_none_or(|(_, node)| *node != wanted);
        wrong.then(|| Violation::at(model, end, what).after(led.map(|(index, _)| *index)))
    };
    model.scenario.leaders().into_iter().find_map(wrong)
}

/// Whether the broker replaced the client's session between two of its connections, because of a CONNECT
/// whose CONNACK never arrived. The client cannot know that its open exchanges ended with the old session,
/// because each CONNACK that it sees has Session Present. \[MQTT-3.1.2-4\]
///
/// Only the CONNACKs before the record `until` count.
pub(super) fn is_replaced_unseen(model: &Model<'_>, client: ClientIndex, until: RecordIndex) -> bool {
    let own = model.conns.values().filter(|conn| conn.client == client);
    let own: Vec<&Conn<'_>> = own.filter(|conn| conn.accepted().is_some_and(|index| index < until)).collect();
    let mut pairs = own.windows(2).rev().take_while(|pair| pair[1].resumed());
    pairs.any(|pair| is_replaced_between(model, pair[0], pair[1]))
}

fn is_replaced_between(model: &Model<'_>, before: &Conn<'_>, after: &Conn<'_>) -> bool {
    let (Some(from), Some(until)) = (before.accepted(), after.accepted()) else { return false };
    let mut begun = model.history.records[from..until].iter().filter_map(|record| match &record.kind {
        EventKind::Broker { event: Event::Connected { conn, session_present: false, .. }, .. } => {
            model.conns.get(conn)
        }
        _ => None,
    });
    let begun = begun.any(|conn| conn.connack.is_none() && conn.client_id() == after.client_id());
    begun || is_taken_over_unseen(model, before, after) || has_ended_unseen(model, before, after)
}

/// Whether the session ended between the two connections, although the second CONNACK has Session Present.
/// Then a CONNECT between them, whose CONNACK never arrived, began the new session. The broker may report no
/// event for that connection, because it may have been closed already.
fn has_ended_unseen(model: &Model<'_>, before: &Conn<'_>, after: &Conn<'_>) -> bool {
    let (Some(from), Some(until), Some((asked, ..))) = (before.accepted(), after.accepted(), after.connect)
    else {
        return false;
    };
    let ended = model.session_ended_within(after, from..until);
    let between = |conn: &Conn<'_>| conn.connect.is_some_and(|(index, ..)| (from..asked).contains(&index));
    let mut conns = model.conns.values();
    ended
        && conns.any(|conn| conn.connack.is_none() && conn.client_id() == after.client_id() && between(conn))
}

/// Whether the session of `before` was replaced before `last` connected, by an unanswered CONNECT with Clean
/// Start. Such a takeover holds even if its connection was closed before the broker committed it.
fn is_taken_over_unseen(model: &Model<'_>, before: &Conn<'_>, last: &Conn<'_>) -> bool {
    let (Some((told, dismissal)), Some((asked, ..))) = (before.dismissed, last.connect) else { return false };
    let unanswered = model
        .conns
        .values()
        .filter(|conn| conn.connack.is_none() && conn.client_id() == last.client_id() && conn.opened < told);
    let clean = |conn: &Conn<'_>| conn.connect.is_some_and(|(_, _, connect)| connect.clean_start);
    dismissal.reason == TAKEN_OVER && told < asked && unanswered.into_iter().any(clean)
}

/// The last refusal of `client` by each node, since a node last accepted it. The reasons can differ, because
/// a node that is at its connection limit does not check permissions.
pub(super) fn last_refusals<'m, 'a>(
    model: &'m Model<'a>,
    client: ClientIndex,
) -> impl Iterator<Item = &'m Conn<'a>> {
    let answered =
        model.conns.values().rev().filter(move |conn| conn.client == client && conn.connack.is_some());
    let mut nodes = BTreeSet::new();
    answered.take_while(|conn| conn.accepted().is_none()).filter(move |conn| nodes.insert(conn.node))
}

/// Whether a node's last CONNACK rightly refused the client: it may not publish its own will message, or the
/// session belongs to another user. The liveness check does not require that such a client connects.
fn is_shut_out(model: &Model<'_>, client: ClientIndex) -> bool {
    last_refusals(model, client).any(|conn| {
        let refused = conn.connack.is_some_and(|(_, _, connack)| connack.reason == NOT_AUTHORIZED);
        let will = conn.connect.and_then(|(_, _, connect)| connect.will.as_ref());
        let of_another = || {
            let namesakes = model.conns.values().filter(|other| other.client_id() == conn.client_id());
            namesakes.into_iter().any(|other| owners::differ(model, client, other.client))
        };
        let withheld =
            will.is_some_and(|will| model.allowed(conn, Action::Publish, &will.topic) != Some(true));
        refused && (withheld || of_another())
    })
}

fn unfinished_client(model: &Model<'_>, end: RecordIndex, client: ClientIndex, count: usize) -> Violation {
    let (client_id, waits_for) = last_connection(model, client);
    let clients = if count == 1 { "client" } else { "clients" };
    let is_bridge =
        |kind: &FaultKind| matches!(kind, FaultKind::BridgedSites { client: own, .. } if *own == client);
    let what = match model.scenario.faults.iter().any(|fault| is_bridge(&fault.kind)) {
        true => {
            "at the end, a bridge was not connected at exactly one node, or still held messages".to_owned()
        }
        false => format!(
            "{count} {clients} had unfinished work at the end of the run, first {client} ('{client_id}'), \
             {waits_for}"
        ),
    };
    let mut violation = Violation::at(model, end, what);
    violation.client = Some(client);
    let own =
        model.history.records.iter().enumerate().filter(|(_, record)| record.kind.client() == Some(client));
    let last: Vec<RecordIndex> = own.map(|(index, _)| index).collect();
    violation.after(last.iter().rev().take(8).copied())
}

/// The MQTT client identifier of `client`, and what became of its last connection.
fn last_connection(model: &Model<'_>, client: ClientIndex) -> (String, String) {
    let Some(conn) = model.conns.values().rfind(|conn| conn.client == client) else {
        return (String::new(), "which never connected".to_owned());
    };
    let state = match (conn.closed, conn.connack) {
        (Some((_, _, ClosedBy::Broker)), _) => "whose last connection was closed by the broker".to_owned(),
        (Some(_), _) => "whose last connection is closed".to_owned(),
        (None, None) => "whose last CONNECT was not answered".to_owned(),
        (None, Some(_)) => match unanswered(model, client) {
            Some((name, id)) => format!("which is connected and waits for {name} {id}"),
            None => "whose last connection is open".to_owned(),
        },
    };
    (conn.client_id().unwrap_or_default().to_owned(), state)
}

/// The packet that `client` has been waiting for longest, with its identifier.
fn unanswered(model: &Model<'_>, client: ClientIndex) -> Option<(&'static str, u16)> {
    let mut waits: Vec<(&'static str, u16)> = Vec::new();
    for record in model.history.of_client(client) {
        let (answered, awaited) = match &record.kind {
            EventKind::Sent { packet, .. } => match packet {
                Packet::Publish(publish) if publish.qos == QoS::AtLeastOnce => {
                    (None, Some(("PUBACK", publish.id)))
                }
                Packet::Publish(publish) if publish.qos == QoS::ExactlyOnce => {
                    (None, Some(("PUBREC", publish.id)))
                }
                Packet::PubRec(ack) if ack.reason < 0x80 => (None, Some(("PUBREL", ack.id))),
                Packet::PubRel(ack) => (Some(("PUBREC", ack.id)), Some(("PUBCOMP", ack.id))),
                Packet::Subscribe(subscribe) => (None, Some(("SUBACK", subscribe.id))),
                Packet::Unsubscribe(unsubscribe) => (None, Some(("UNSUBACK", unsubscribe.id))),
                _ => continue,
            },
            EventKind::Received { packet, .. } => match packet {
                Packet::ConnAck(connack) if !connack.session_present => {
                    waits.clear();
                    continue;
                }
                Packet::PubAck(ack) => (Some(("PUBACK", ack.id)), None),
                Packet::PubRec(ack) => (Some(("PUBREC", ack.id)), None),
                Packet::PubRel(ack) => (Some(("PUBREL", ack.id)), None),
                Packet::PubComp(ack) => (Some(("PUBCOMP", ack.id)), None),
                Packet::SubAck(granted) => (Some(("SUBACK", granted.id)), None),
                Packet::UnsubAck(granted) => (Some(("UNSUBACK", granted.id)), None),
                _ => continue,
            },
            _ => continue,
        };
        waits.retain(|wait| Some(*wait) != answered && Some(*wait) != awaited);
        waits.extend(awaited);
    }
    waits.first().copied()
}
