//! Explains deliveries that violate access rules, message expiry or flow control.

use super::describe::{Time, carrier, millis_between, seconds};
use super::evidence::{Applied, Evidence, Transfer, is};
use super::sessions;
use broker_core::auth::Action;
use broker_core::ids::{ConnId, ShardId};
use broker_core::internal::gateway::outbound::window::PacketIdRange;
use broker_core::internal::message::Message;
use broker_core::internal::probe::Probe;
use broker_core::time::{Instant, WallTime};
use chaos_checkers::checkers::Violation;
use sim::history::{Packet, Tag, What};
use std::collections::{BTreeMap, BTreeSet};

/// A shift of a message's deadline below this many milliseconds is explained by transit time.
const SHIFT_MS_MIN: i64 = 100;

/// Explains why the access rules did not stop `tag` at its publisher or at the connection `conn`.
pub(super) fn forbidden(evidence: &Evidence<'_>, tag: Tag, conn: ConnId) -> Option<String> {
    let write = evidence.writes_of(tag).find(|write| write.conn == conn)?;
    let mut publishes = evidence.accepted.iter().filter(|accepted| is(accepted.message, tag));
    unchecked(evidence, tag, write, Action::Subscribe)
        .or_else(|| publishes.find_map(|accepted| unchecked(evidence, tag, accepted, Action::Publish)))
}

/// Explains a transfer that the current access rules forbid. `None` if they allow it.
fn unchecked(evidence: &Evidence<'_>, tag: Tag, transfer: &Transfer<'_>, action: Action) -> Option<String> {
    let (model, topic) = (evidence.model, &transfer.message.topic);
    let (connection, conn) = (evidence.connection(transfer.conn)?, model.conns.get(&transfer.conn)?);
    if model.scenario.permissions(conn.client, transfer.at).allows(action, topic) {
        return None;
    }
    let mut earlier = evidence.probes[connection.order..transfer.order].iter().rev();
    let updated = earlier.find_map(|record| match &record.probe {
        Probe::PermissionsChanged { conn, permissions } if *conn == transfer.conn => Some(&**permissions),
        _ => None,
    });
    let verb = if action == Action::Publish { "accepted it from" } else { "wrote it to" };
    let head = format!(
        "{tag} passed the gateway on node {}, which {verb} connection {} at {}",
        transfer.node,
        conn.id,
        Time(transfer.at)
    );
    if !updated.unwrap_or(connection.permissions).allows(action, topic) {
        let path = match evidence.source_of(transfer).filter(|_| action == Action::Subscribe) {
            Some(_) if transfer.is_resend => " for the resend of a possibly sent message".to_owned(),
            Some(hop) => format!(" for a message from {}", carrier(hop, tag)),
            None => String::new(),
        };
        return Some(format!(
            "{head}: the connection's permissions already forbade the topic, so the check was skipped{path}"
        ));
    }
    let reload = model.scenario.acl.iter().rfind(|list| list.from <= transfer.at)?.from;
    let phase = match reload {
        _ if reload < conn.opened_at => "before the connection was opened".to_owned(),
        _ if reload < connection.at => {
            format!("while the connection was between CONNECT and CONNACK ({})", Time(connection.at))
        }
        _ => "while the connection was established".to_owned(),
    };
    Some(format!(
        "{head} under outdated permissions: the access rules were reloaded at {}, {phase}, and the reload \
         was never applied to this connection",
        Time(reload)
    ))
}

/// Finds the stage at which the deadline of `tag` moved on its way to the connection `conn`.
pub(super) fn expiry(evidence: &Evidence<'_>, tag: Tag, conn: ConnId) -> Option<String> {
    let write = evidence.writes_of(tag).find(|write| write.conn == conn)?;
    let push = evidence.source_of(write)?;
    let accepted = evidence.accepted.iter().rfind(|it| it.order < push.order && is(it.message, tag));
    let entry = evidence.entries.iter().rfind(|applied| applied.order < push.order && applied.publishes(tag));
    // The deadline in world time, according to the clock that the message's expiry refers to at each stage.
    let deadline = |message: &Message, clock: WallTime, at: Instant| {
        Some(at.as_millis().cast_signed() + millis_between(clock, message.expires_at?))
    };
    let mut stages: Vec<(Option<i64>, String)> = Vec::new();
    stages.extend(accepted.map(|it| {
        (deadline(it.message, it.wall, it.at), format!("the publisher's gateway on node {}", it.node))
    }));
    if let Some(applied) = entry
        && let (Some(publish), Some((leader, at))) = (applied.entry.op.publish(), applied.proposed)
    {
        if let Some(cause) = unconverted(evidence, tag, applied) {
            return Some(cause);
        }
        let stage = format!("the conversion to shard time when node {leader} proposed {applied}");
        stages.push((deadline(&publish.message, applied.entry.at, at), stage));
    }
    let sent = evidence.sent.iter().rfind(|hop| {
        hop.order < push.order
            && hop.node == push.peer
            && hop.frame.wall == push.frame.wall
            && hop.item(tag).is_some()
    })?;
    let stage = format!("the leader's clock when node {} sent {}", sent.node, carrier(sent, tag));
    stages.push((deadline(&sent.item(tag)?.message, sent.frame.wall?, sent.at), stage));
    let transit = push.at.saturating_since(sent.at).as_millis() as i64;
    let stage = format!("the clock of the subscriber's gateway on node {}", write.node);
    stages.push((deadline(write.message, write.wall, write.at).map(|at| at - transit), stage));
    if let Some(pair) = stages.windows(2).find(|pair| pair[0].0.is_some() && pair[1].0.is_none()) {
        return Some(format!("{tag} lost its expiry between {} and {}", pair[0].1, pair[1].1));
    }
    let shifts = stages.windows(2).filter_map(|pair| Some((pair[1].0? - pair[0].0?, &pair[0].1, &pair[1].1)));
    let Some((shift, from, to)) =
        shifts.max_by_key(|(shift, ..)| shift.abs()).filter(|(shift, ..)| shift.abs() >= SHIFT_MS_MIN)
    else {
        return Some(format!(
            "the deadline of {tag} was intact until node {} wrote it with {} left",
            write.node,
            seconds(millis_between(write.wall, write.message.expires_at?))
        ));
    };
    let jump = entry
        .filter(|_| to.starts_with("the leader's"))
        .and_then(|applied| sessions::clock_jump(evidence, applied.shard, applied.at..write.at));
    Some(match jump {
        Some(jump) => {
            format!("the deadline of {tag} moved by {} while it was queued, because {jump}", seconds(shift))
        }
        None => format!("the deadline of {tag} moved by {} between {from} and {to}", seconds(shift)),
    })
}

/// A request whose remaining lifetime the leader has changed while converting it to shard time.
fn unconverted(evidence: &Evidence<'_>, tag: Tag, applied: &Applied) -> Option<String> {
    let (leader, proposed_at) = applied.proposed?;
    let request = evidence.received.iter().rfind(|hop| {
        (hop.node, hop.at) == (leader, proposed_at)
            && hop.frame.gateway.zip(hop.frame.number) == applied.request()
            && hop.frame.op.is_some()
    })?;
    let before = millis_between(request.frame.wall?, request.item(tag)?.message.expires_at?).max(0);
    let after = millis_between(applied.entry.at, applied.entry.op.publish()?.message.expires_at?);
    (before != after).then(|| {
        format!(
            "the leader on node {leader} did not convert the expiry of {tag} correctly from the gateway's \
             clock to shard time in {applied}: the request had {before} ms left and the entry {after} ms, \
             and shard time was {} ms ahead of the gateway's clock",
            request.frame.wall.map_or(0, |wall| millis_between(wall, applied.entry.at))
        )
    })
}

/// Lists the sources of the deliveries that were in flight at the time of `violation`.
pub(super) fn window(evidence: &Evidence<'_>, violation: &Violation) -> Option<String> {
    let (model, conn, place) = (evidence.model, violation.conn?, *violation.causes.last()?);
    let What::Received { packet: Packet::Publish(last), .. } = &model.record(place).what else { return None };
    let mut in_flight = BTreeSet::new();
    for record in model.history.records[..=place].iter().filter(|record| record.what.conn() == Some(conn)) {
        match &record.what {
            What::Received { packet: Packet::Publish(publish), .. } if publish.id != 0 => {
                _ = in_flight.insert(publish.id);
            }
            What::Sent { packet: Packet::PubAck(ack) | Packet::PubComp(ack), .. } => {
                _ = in_flight.remove(&ack.id);
            }
            What::Sent { packet: Packet::PubRec(ack), .. } if ack.is_error() => _ = in_flight.remove(&ack.id),
            _ => {}
        }
    }
    let write = |id: u16| {
        evidence
            .written
            .iter()
            .rfind(|it| it.conn == conn && it.at <= violation.at && it.id.is_some_and(|it| it.get() == id))
    };
    let mut sources = BTreeMap::<String, usize>::new();
    for write in in_flight.into_iter().filter_map(write) {
        // Each queue has its own range of packet identifiers, and the local window has the first.
        let ranges = evidence.placement.shards() + 1;
        let has_id =
            |shard: &ShardId| write.id.is_some_and(|id| PacketIdRange::of(shard.0 + 1, ranges).has(id));
        let source = match evidence.placement.all().find(has_id) {
            Some(shard) if write.is_resend => {
                format!("as resends of possibly sent messages from the session queue of shard {shard}")
            }
            Some(shard) => format!("from the session queue of shard {shard}"),
            None => "from the clean session's local window".to_owned(),
        };
        *sources.entry(source).or_default() += 1;
    }
    let sources: Vec<String> = sources.iter().map(|(source, count)| format!("{count} {source}")).collect();
    let excess = write(last.id)?;
    Some(format!(
        "the send quota of the gateway on node {} admitted {} at {}, with these deliveries in flight: {}",
        excess.node,
        if excess.is_resend { "a resend" } else { "a first transmission" },
        Time(excess.at),
        sources.join(", ")
    ))
}
