//! Explains why a shard lacked the route of a subscription, or still had it.

use super::describe::{Time, operation, variant};
use super::evidence::{Applied, Connection, Evidence, Routing};
use broker_core::TopicName;
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::{Op, PeerOp, ShardState};
use sim::history::Tag;

/// Whether the shard routes `topic` to the subscriber's session, or to the hub queue of its gateway.
fn has_route(state: &ShardState, topic: &TopicName, subscriber: &Connection<'_>, uses_hub: bool) -> bool {
    if uses_hub {
        return state.subscriber_gateways(topic).iter().any(|gateway| gateway.node == subscriber.node);
    }
    let participant = state.participant(subscriber.session.incarnation);
    participant.is_some_and(|participant| participant.routes.keys().any(|filter| filter.matches(topic)))
}

/// Explains the lack of a route for `tag`. `None` if the shard had a route.
pub(super) fn missing(
    evidence: &Evidence<'_>,
    tag: Tag,
    routing: Routing<'_>,
    subscriber: &Connection<'_>,
    uses_hub: bool,
) -> Option<String> {
    let topic = &evidence.model.published.get(&tag)?.topic;
    let changes = evidence.changes(routing.shard, |state| has_route(state, topic, subscriber, uses_hub));
    let (earlier, later) =
        changes.split_at(changes.partition_point(|(applied, _)| applied.order < routing.order));
    if earlier.last().is_some_and(|(_, is_routed)| *is_routed) {
        return None;
    }
    let removal = earlier.last().filter(|(applied, _)| !uses_hub || applied.order > subscriber.order);
    let history = early_answer(evidence, routing, subscriber, topic).unwrap_or_else(|| {
        match (removal, later.first()) {
            (Some((removal, _)), _) => {
                format!("{removal} had removed it{}", kept_open(evidence, routing, subscriber))
            }
            (None, Some((addition, _))) => format!("only the later {addition} added it"),
            (None, None) => "no entry of that shard ever added it".to_owned(),
        }
    });
    let route = match uses_hub {
        true => format!("hub subscription of node {} for the clean session", subscriber.node),
        false => "route for the session".to_owned(),
    };
    Some(format!(
        "when {tag} took {routing}, the shard had no {route} of '{}': {history}",
        subscriber.client_id
    ))
}

/// Explains the route through which `tag` reached a client that had no subscription.
pub(super) fn stale(
    evidence: &Evidence<'_>,
    tag: Tag,
    routing: Routing<'_>,
    subscriber: &Connection<'_>,
) -> Option<String> {
    let (topic, client) = (&evidence.model.published.get(&tag)?.topic, subscriber.client_id);
    let changes = evidence.changes(routing.shard, |state| has_route(state, topic, subscriber, false));
    let (earlier, later) =
        changes.split_at(changes.partition_point(|(applied, _)| applied.order < routing.order));
    let Some((addition, true)) = earlier.last() else {
        return (!subscriber.is_durable).then(|| {
            format!(
                "{tag} took {routing}, and the gateway on node {} matched it to the clean session of \
                 '{client}' in its own subscription index",
                subscriber.node
            )
        });
    };
    let history = early_answer(evidence, routing, subscriber, topic).unwrap_or_else(|| match later.first() {
        Some((removal, _)) => format!("{addition} had added it, and only {removal} removed it"),
        None => format!("{addition} had added it, and no entry removed it"),
    });
    Some(format!("when {tag} took {routing}, the shard still had a route for '{client}': {history}"))
}

/// A SUBSCRIBE or UNSUBSCRIBE that the home shard answered while its outbox operation was in transit.
fn early_answer(
    evidence: &Evidence<'_>,
    routing: Routing<'_>,
    subscriber: &Connection<'_>,
    topic: &TopicName,
) -> Option<String> {
    let session = subscriber.session.incarnation;
    let is_relevant = |op: &PeerOp| match op {
        PeerOp::Route { attachment, filter, .. } | PeerOp::Unroute { attachment, filter } => {
            attachment.incarnation == session && filter.matches(topic)
        }
        _ => false,
    };
    let requests = evidence.log(session.shard()).rev().filter(|applied| applied.order < routing.order);
    let mut requests =
        requests.filter(|applied| matches!(applied.entry.op, Op::Subscribe { .. } | Op::Unsubscribe { .. }));
    requests.find_map(|request| {
        let (_, sequence, op) =
            request.forwarded.iter().rfind(|(to, _, op)| *to == routing.shard && is_relevant(op))?;
        let executed = evidence.outbox_entry(request.shard, routing.shard, *sequence);
        let answer = evidence.answer_to(request).filter(|answer| answer.order < routing.order)?;
        executed.is_none_or(|executed| executed.order > routing.order).then(|| {
            let status =
                executed.map_or("never applied".to_owned(), |it| format!("applied only at {}", Time(it.at)));
            format!(
                "the leader of the home shard {} answered the {} at {}, before the outbox operation \
                 {sequence} ({}) was confirmed, which shard {} {status}; {}",
                request.shard,
                operation(&request.entry.op),
                Time(answer.at),
                variant(op),
                routing.shard,
                awaited(request, routing, *sequence)
            )
        })
    })
}

fn awaited(request: &Applied, routing: Routing<'_>, sequence: u64) -> &'static str {
    match request.awaits.iter().any(|(shard, upto)| *shard == routing.shard && *upto >= sequence) {
        true => {
            "the answer had to wait for that confirmation, so the leader counted the operation as confirmed \
             too early"
        }
        false => "the shard did not list that confirmation as a condition of the answer",
    }
}

/// A clause about a lost lease after which the gateway did not close the subscriber's connection.
fn kept_open(evidence: &Evidence<'_>, routing: Routing<'_>, subscriber: &Connection<'_>) -> String {
    let mut later = evidence.probes_of(subscriber.node).filter(|(order, _)| *order > subscriber.order);
    let clause = later.find_map(|(_, record)| match &record.probe {
        Probe::LeaseLost { shard, closed }
            if *shard == routing.shard && !closed.contains(&subscriber.conn) =>
        {
            Some(format!(
                "; the gateway lost its lease with the shard at {}, but did not count connection {} as \
             dependent on the shard and left it open",
                Time(record.at),
                subscriber.conn
            ))
        }
        _ => None,
    });
    clause.unwrap_or_default()
}
