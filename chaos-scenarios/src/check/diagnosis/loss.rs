//! Finds the stage at which a message stopped: the publisher's gateway, the shard, or the routing.

use super::describe::{Time, carrier, operation, variant};
use super::evidence::{Applied, Connection, Evidence, Hop, Routing, is};
use super::gateways::admission;
use super::{queues, requests, routes, sessions};
use broker_core::ids::{ConnId, NodeId, PacketId};
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::{Effect, Op, Verdict};
use sim::history::{Packet, Tag, What};

/// Explains why `tag` has not reached `client_id`, or any member of its group if `is_shared`.
pub(super) fn explain(evidence: &Evidence<'_>, tag: Tag, client_id: &str, is_shared: bool) -> Option<String> {
    let published = evidence.model.published.get(&tag)?;
    let routings = evidence.routings(tag);
    let Some(routing) = routings.iter().find(|routing| routing.entry.is_some()).or(routings.last()) else {
        return match published.will_of {
            Some(conn) => sessions::unpublished_will(evidence, tag, conn),
            None => not_routed(evidence, tag),
        };
    };
    let subscriber = evidence.connection_at(client_id, routing.order)?;
    let uses_hub = !subscriber.is_durable && !is_shared;
    if let Some(applied) = routing.entry {
        let state = evidence.state_after(applied);
        let hub = queues::hub_slot(&state, tag, subscriber.node).filter(|_| uses_hub);
        if let Some(slot) = hub {
            return queues::in_hub_queue(evidence, tag, applied, slot, subscriber);
        }
        let owner = (!is_shared).then_some(client_id);
        if let Some(slot) = queues::session_slot(&state, tag, owner) {
            return queues::in_session_queue(evidence, tag, applied, slot);
        }
        if let Some(reason) = dropped_by(applied, tag, client_id) {
            return Some(format!("{applied} dropped {tag} instead of queueing it, for the reason {reason}"));
        }
    }
    routes::missing(evidence, tag, *routing, subscriber, uses_hub)
        .or_else(|| not_queued(evidence, tag, *routing, subscriber))
}

fn dropped_by(applied: &Applied, tag: Tag, subscriber: &str) -> Option<&'static str> {
    applied.effects.iter().find_map(|effect| match effect {
        Effect::Dropped { client_id, message, reason } if is(message, tag) => {
            client_id.as_deref().is_none_or(|id| id == subscriber).then(|| reason.name())
        }
        _ => None,
    })
}

/// A message that no shard has accepted.
fn not_routed(evidence: &Evidence<'_>, tag: Tag) -> Option<String> {
    let mut requests = evidence
        .entries
        .iter()
        .filter(|applied| applied.entry.op.publish().is_some_and(|it| is(&it.message, tag)));
    if let Some(applied) = requests.clone().find(|applied| applied.is_executed).or_else(|| requests.next()) {
        return match applied.verdict {
            _ if !applied.is_executed => Some(format!(
                "request deduplication skipped {tag} in {applied} with the verdict {}, although no earlier \
                 entry carried the message",
                variant(&applied.verdict)
            )),
            Verdict::Duplicate => held_identifier(evidence, tag, applied),
            _ => {
                let (verdict, answer) = (variant(&applied.verdict), admission::answer(evidence, tag));
                Some(format!("{applied} did not accept {tag}: its verdict is {verdict}{answer}"))
            }
        };
    }
    if let Some(hop) = evidence.sent.iter().rfind(|hop| hop.item(tag).is_some()) {
        let request = requests::of_frame(evidence, hop);
        return Some(format!(
            "no shard has accepted {tag}: {}",
            request.unwrap_or_else(|| format!(
                "node {} sent it to node {} in {} at {}, which never arrived and was not retried",
                hop.node,
                hop.peer,
                carrier(hop, tag),
                Time(hop.at)
            ))
        ));
    }
    if let Some(cause) = admission::stopped(evidence, tag) {
        return Some(cause);
    }
    if let Some(accepted) = evidence.accepted.iter().rfind(|accepted| is(accepted.message, tag)) {
        return Some(format!(
            "the publisher's gateway on node {} accepted {tag} on connection {} at {}, but sent it to no \
             shard{}",
            accepted.node,
            accepted.conn,
            Time(accepted.at),
            admission::answer(evidence, tag)
        ));
    }
    evidence.probes.iter().find_map(|record| match &record.probe {
        Probe::PublishRepeated { conn, id, payload } if Tag::parse(payload) == Some(tag) => {
            Some(repeated_at_gateway(evidence, tag, record.node, *conn, *id))
        }
        _ => None,
    })
}

/// A new QoS 2 message that the gateway of a clean session took for a retransmission.
fn repeated_at_gateway(
    evidence: &Evidence<'_>,
    tag: Tag,
    node: NodeId,
    conn: ConnId,
    id: PacketId,
) -> String {
    let mut earlier = evidence.model.published.range(..tag).rev().map(|(_, other)| other);
    let previous =
        earlier.find(|other| other.sent.iter().any(|sent| sent.conn == conn && sent.id == id.get()));
    let since = previous.map(|previous| {
        let end = match (previous.refused, previous.completed) {
            (Some((_, reason)), _) => format!("had ended with a PUBREC with the error {reason:#04x}"),
            (None, Some(_)) => "had ended with PUBCOMP".to_owned(),
            (None, None) => "was incomplete".to_owned(),
        };
        format!(" from {}, whose exchange {end}", previous.tag)
    });
    format!(
        "the publisher's gateway on node {node} acknowledged {tag} as a QoS 2 retransmission and did not \
         route it, because connection {conn} still held packet identifier {id}{}",
        since.unwrap_or_default()
    )
}

/// A new QoS 2 message that the shard took for a retransmission.
fn held_identifier(evidence: &Evidence<'_>, tag: Tag, duplicate: &Applied) -> Option<String> {
    let (publish, shard) = (duplicate.entry.op.publish()?, duplicate.shard);
    let (session, id) = (publish.session.incarnation, publish.inbound?);
    let changes = evidence
        .changes(shard, |state| state.participant(session).is_some_and(|it| it.inbound.contains(&id)));
    let (stored, _) = changes.into_iter().rfind(|(applied, _)| applied.order < duplicate.order)?;
    let first = stored.entry.op.publish()?;
    let previous = evidence.model.published.get(&Tag::parse(&first.message.payload)?)?;
    let pubrel = evidence.model.history.records.iter().rev().find_map(|record| match &record.what {
        What::Sent { client, conn, packet: Packet::PubRel(ack) }
            if *client == tag.publisher
                && ack.id == id.get()
                && (stored.at..duplicate.at).contains(&record.at) =>
        {
            evidence.connection(*conn).map(|connection| (record.at, connection))
        }
        _ => None,
    });
    let release = match (pubrel, previous.refused) {
        (Some((at, connection)), _) => {
            let releases = evidence.sent.iter().filter(|hop| {
                let is_release = hop.frame.op == Some(Op::Release { session: connection.session, id });
                is_release && (at..duplicate.at).contains(&hop.at)
            });
            let releases: Vec<_> = releases.collect();
            let sent = match releases.iter().find(|hop| hop.frame.shard == Some(shard)) {
                Some(hop) => {
                    format!("the Release request of {} was not applied before the new publish", Time(hop.at))
                }
                None if !releases.is_empty() => "the gateway sent Release only to other shards".to_owned(),
                None => "the gateway sent no Release to any shard".to_owned(),
            };
            let which = if connection.session == first.session { "the same" } else { "a later" };
            format!(
                "its PUBREL came at {} on {which} connection, at node {}, and {sent}",
                Time(at),
                connection.node
            )
        }
        (None, Some((_, reason))) => {
            format!("that publish was refused with {reason:#04x}, so no PUBREL followed")
        }
        (None, None) => "the client sent no PUBREL in between".to_owned(),
    };
    Some(format!(
        "{duplicate} took {tag} for a QoS 2 duplicate, because the shard still held packet identifier {id} \
         from {} (entry {}); {release}",
        previous.tag, stored.index
    ))
}

/// A message that had a route to the subscriber, and entered no queue.
fn not_queued(
    evidence: &Evidence<'_>,
    tag: Tag,
    routing: Routing<'_>,
    subscriber: &Connection<'_>,
) -> Option<String> {
    let (client, node) = (subscriber.client_id, subscriber.node);
    let is_push = |hop: &&Hop<'_>| hop.is_push() && hop.item(tag).is_some();
    let Some(push) = evidence.sent.iter().filter(is_push).rfind(|hop| hop.peer == node) else {
        let answer = evidence.sent.iter().find(|hop| hop.item(tag).is_some() && hop.frame.op.is_some());
        let retry = answer.filter(|_| routing.entry.is_none()).and_then(|hop| {
            let op = operation(hop.frame.op.as_ref()?);
            Some(format!("; the publisher's gateway then sent {op}: {}", requests::of_frame(evidence, hop)?))
        });
        return Some(format!(
            "{tag} took {routing} while the shard had a route for '{client}', but the leader neither queued \
             it for that session nor pushed it to node {node}{}",
            retry.unwrap_or_default()
        ));
    };
    let frame = carrier(push, tag);
    let Some(arrival) = evidence.received.iter().filter(is_push).rfind(|hop| hop.node == node) else {
        return Some(format!(
            "{tag} took {routing}; node {} sent it to node {node} in {frame} at {}, which never arrived, \
             and the message was not retried through the log",
            push.node,
            Time(push.at)
        ));
    };
    queues::after_arrival(evidence, tag, subscriber).or_else(|| {
        Some(format!(
            "the subscriber's gateway on node {node} received {tag} from node {} in {frame} at {}, and \
             discarded it before matching: as a duplicate, as coming from a deposed leader, or as addressed \
             to another connection",
            arrival.peer,
            Time(arrival.at)
        ))
    })
}
