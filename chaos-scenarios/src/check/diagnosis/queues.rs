//! Follows a message from a session queue or a hub queue to the subscriber's connection.

use super::describe::{Time, carrier};
use super::evidence::{Applied, Connection, Evidence, Hop, is};
use broker_core::ids::{Incarnation, NodeId, Position, ShardId};
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::queue::Slot;
use broker_core::internal::shard::{Effect, GatewayId, Op, ShardState};
use sim::history::Tag;
use std::cmp::Ordering;

/// The place of `tag` in the queue of the client `owner`, or without an owner in the queue of any member of
/// a shared subscription.
pub(super) fn session_slot(
    state: &ShardState,
    tag: Tag,
    owner: Option<&str>,
) -> Option<(Incarnation, Position)> {
    state.participants().find_map(|(session, participant)| {
        participant.queue.iter().find_map(|(position, slot)| {
            let Slot::Waiting(queued) = slot else { return None };
            let is_wanted = owner.map_or(queued.group.is_some(), |owner| participant.client_id == owner);
            (is_wanted && state.message_in_memory(queued.offset).is_some_and(|message| is(&message, tag)))
                .then_some((session, position))
        })
    })
}

/// The place of `tag` in the hub queue of `node`.
pub(super) fn hub_slot(state: &ShardState, tag: Tag, node: NodeId) -> Option<(GatewayId, Position)> {
    let gateway = state.gateways().find(|gateway| gateway.node == node)?;
    let hub = state.hub(gateway)?;
    let mut positions = (hub.base().0..hub.tail().0).map(Position);
    let position =
        positions.rfind(|at| hub.get(*at).is_some_and(|entry| is(state.message(entry.offset), tag)))?;
    Some((gateway, position))
}

/// Explains why a message that `queued` has put into a session's queue was not delivered.
pub(super) fn in_session_queue(
    evidence: &Evidence<'_>,
    tag: Tag,
    queued: &Applied,
    (session, position): (Incarnation, Position),
) -> Option<String> {
    let shard = queued.shard;
    let is_waiting = |state: &ShardState| {
        matches!(state.participant(session).and_then(|it| it.queue.get(position)), Some(Slot::Waiting(_)))
    };
    if let Some(removal) = evidence.end_of(shard, queued.order, is_waiting) {
        return removed(evidence, tag, removal, (session, position));
    }
    let connection = evidence.last_connection(session)?;
    let (client, node, conn) = (connection.client_id, connection.node, connection.conn);
    let head = format!("{tag} waits at position {position} of the queue of '{client}' in shard {shard}");
    let is_own =
        |hop: &&Hop<'_>| hop.frame.shard == Some(shard) && hop.frame.session == Some(connection.session);
    let state = evidence.state_before(shard, usize::MAX);
    let participant = state.participant(session)?;
    let feed = evidence.sent.iter().filter(is_own).rfind(|hop| hop.frame.kind == "Feed");
    let push = evidence.sent.iter().filter(is_own).rfind(|hop| hop.item(tag).is_some());
    let stage = if let Some(write) = evidence.writes_of(tag).find(|write| write.conn == conn) {
        format!("node {node} wrote it to connection {conn} at {}", Time(write.at))
    } else if let Some(stall) = stalled_cache(evidence, shard, connection) {
        stall
    } else if !participant.is_bound(connection.session) {
        let members = other_members(&state, session, position);
        format!(
            "the shard has not bound that queue to the client's latest connection {conn} at node \
             {node}{members}"
        )
    } else if evidence.received.iter().filter(is_own).any(|hop| hop.item(tag).is_some()) {
        format!(
            "the gateway on node {node} received it, but its delivery cursor or flow control never wrote it \
             to connection {conn}"
        )
    } else if let Some(push) = push {
        format!(
            "the Push frame of {} never reached node {node}, and {}",
            Time(push.at),
            feed_status(evidence, shard, node, feed)
        )
    } else if position >= participant.send_end() {
        format!(
            "the send window ends at position {}, because the gateway on node {node} has committed delivery \
             progress only below position {}",
            participant.send_end(),
            participant.queue.base()
        )
    } else {
        format!("no leader pushed it; {}", feed_status(evidence, shard, node, feed))
    };
    Some(format!("{head}: {stage}"))
}

/// Describes the gateway's last request `feed` for a queue, in relation to the shard's current leader.
fn feed_status(evidence: &Evidence<'_>, shard: ShardId, node: NodeId, feed: Option<&Hop<'_>>) -> String {
    let Some(feed) = feed else {
        return format!("the gateway on node {node} never requested this queue");
    };
    let from = feed.frame.number.map(|next| format!(" from position {next}")).unwrap_or_default();
    let later = evidence
        .received
        .iter()
        .rfind(|hop| hop.node == node && hop.is("LeaderAnnouncement", shard) && hop.order > feed.order);
    let later = later.map(|hop| {
        format!(", and not after node {} announced itself as the leader at {}", hop.peer, Time(hop.at))
    });
    format!(
        "the gateway on node {node} last requested this queue{from} at {} from node {}{}",
        Time(feed.at),
        feed.peer,
        later.unwrap_or_default()
    )
}

/// The first push that the gateway's cache of a queue did not take, if the cache has not advanced since.
fn stalled_cache(evidence: &Evidence<'_>, shard: ShardId, connection: &Connection<'_>) -> Option<String> {
    let pushes = evidence.probes_of(connection.node).filter_map(|(_, record)| match record.probe {
        Probe::QueueCached { shard: from, session, first, count, next }
            if from == shard && session == connection.session =>
        {
            Some((record.at, first.0..first.0 + count, next.0))
        }
        _ => None,
    });
    let pushes: Vec<_> = pushes.collect();
    let last = pushes.last()?.2;
    let (at, range, next) =
        pushes.iter().find(|(_, range, next)| *next == last && range.end > last && !range.is_empty())?;
    let relation = match range.start.cmp(next) {
        Ordering::Less => "overlap the cached items",
        Ordering::Equal => "continue the cached items",
        Ordering::Greater => "follow a gap that no leader filled",
    };
    Some(format!(
        "at {} the queue cache of the gateway on node {} discarded a Push of positions {} to {}, which \
         {relation}, and it has been waiting for position {next} since",
        Time(*at),
        connection.node,
        range.start,
        range.end - 1
    ))
}

/// A clause that names the other members of the shared subscription through which a message was queued.
fn other_members(state: &ShardState, session: Incarnation, position: Position) -> String {
    let slot = state.participant(session).and_then(|participant| participant.queue.get(position));
    let Some(Slot::Waiting(queued)) = slot else { return String::new() };
    let Some(group) = &queued.group else { return String::new() };
    let members =
        state.participants().filter(|(other, it)| *other != session && it.routes.contains_key(&**group));
    let members: Vec<String> = members
        .map(|(_, it)| {
            format!("'{}' ({})", it.client_id, if it.bound.is_some() { "connected" } else { "offline" })
        })
        .collect();
    match members.is_empty() {
        true => format!("; the shared subscription to '{}' had no other member", group.as_str()),
        false => format!(
            "; the other members of the shared subscription to '{}' were {}",
            group.as_str(),
            members.join(", ")
        ),
    }
}

/// Explains the entry that took an undelivered message out of a session's queue.
fn removed(
    evidence: &Evidence<'_>,
    tag: Tag,
    removal: &Applied,
    (session, position): (Incarnation, Position),
) -> Option<String> {
    let before = evidence.state_before(removal.shard, removal.order);
    let participant = before.participant(session)?;
    let Slot::Waiting(queued) = participant.queue.get(position)? else { return None };
    let next = session_slot(&evidence.state_after(removal), tag, None).filter(|_| queued.group.is_some());
    if let Some(slot) = next {
        return in_session_queue(evidence, tag, removal, slot);
    }
    let is_own = |conn| evidence.connection(conn).is_some_and(|it| it.session.incarnation == session);
    let sent = match evidence.writes_of(tag).rfind(|write| is_own(write.conn)) {
        Some(write) => format!("last written to connection {} at {}", write.conn, Time(write.at)),
        None if position < participant.queue.sent() => {
            "never written, but marked as possibly sent".to_owned()
        }
        None => "never sent".to_owned(),
    };
    let node = evidence.probes[removal.order].node;
    let during = evidence.probes[removal.order + 1..].iter();
    let mut during =
        during.take_while(|record| record.node == node && !matches!(record.probe, Probe::Applied { .. }));
    let reassigned = during.find_map(|record| match &record.probe {
        Probe::Reassigned { message, to } if is(message, tag) => Some(*to),
        _ => None,
    });
    let reassignment = match reassigned {
        Some(Some(to)) if to == session => "; the reassignment chose that same session as the new recipient",
        Some(Some(_)) => "; the reassignment chose a member that did not queue it",
        Some(None) => "; the reassignment found no eligible member",
        None if queued.group.is_some() => "; the shard did not try to reassign it",
        None => "",
    };
    let ended =
        evidence.entries.iter().flat_map(|applied| &applied.effects).find_map(|effect| match effect {
            Effect::Ended { session: ended, why, .. } if *ended == session => Some(why),
            _ => None,
        });
    let reason = match (&removal.entry.op, ended) {
        (op @ (Op::Progress { .. } | Op::ProgressBatch(_)), _) => {
            let mut steps =
                op.progress().filter(|(from, _)| from.incarnation == session).flat_map(|(_, steps)| steps);
            let step = steps.find(|(at, _)| *at == position).map(|(_, step)| format!("{step:?}"));
            let drops = evidence.model.drops.get(&(Some(&*participant.client_id), tag));
            let drop = drops
                .and_then(|drops| drops.last())
                .map(|(_, reason)| format!(" after a drop ({})", reason.name()));
            format!(
                ", because the gateway reported it as {}{}",
                step.unwrap_or_default(),
                drop.unwrap_or_default()
            )
        }
        (_, Some(why)) => format!(", because the session ended ({why:?})"),
        _ => String::new(),
    };
    Some(format!(
        "{removal} removed {tag} (QoS {}, {sent}) from the queue of '{}'{reason}{reassignment}{}",
        queued.qos as u8,
        participant.client_id,
        other_members(&before, session, position)
    ))
}

/// Explains why a message that `queued` has put into a hub queue did not reach a clean session.
pub(super) fn in_hub_queue(
    evidence: &Evidence<'_>,
    tag: Tag,
    queued: &Applied,
    (gateway, position): (GatewayId, Position),
    subscriber: &Connection<'_>,
) -> Option<String> {
    let (shard, node) = (queued.shard, gateway.node);
    let is_own = |hop: &&Hop<'_>| hop.frame.shard == Some(shard) && hop.frame.gateway == Some(gateway);
    let is_push = |hop: &&Hop<'_>| hop.is_push() && hop.item(tag).is_some();
    let feed = evidence.sent.iter().filter(is_own).rfind(|hop| hop.frame.kind == "HubFeed");
    let stage = if let Some(arrival) = evidence.received.iter().filter(is_own).find(is_push) {
        after_arrival(evidence, tag, subscriber).or_else(|| skipped(evidence, tag, arrival))?
    } else if let Some(push) = evidence.sent.iter().filter(is_own).rfind(is_push) {
        format!(
            "the push of {} never reached node {node}, and {}",
            Time(push.at),
            feed_status(evidence, shard, node, feed)
        )
    } else {
        let first = evidence.sent.iter().filter(is_own).find(|hop| hop.frame.kind == "HubFeed");
        let start = first.and_then(|hop| hop.frame.number).filter(|start| *start > 0);
        let requests = match start {
            Some(start) => {
                format!("the gateway's first request for this queue started at position {start} instead of 0")
            }
            None => feed_status(evidence, shard, node, feed),
        };
        let lease = evidence.probes_of(node).rev().find(|(order, record)| {
            *order < queued.order
                && matches!(record.probe, Probe::LeaseLost { shard: lost, .. } if lost == shard)
        });
        let lease = lease.filter(|_| gateway.generation > 0 && (first.is_none() || start.is_some())).map(
            |(_, record)| {
                format!(
                    "; the queue is new since the gateway's stream restarted after a lost lease at {}",
                    Time(record.at)
                )
            },
        );
        let is_queued =
            |state: &ShardState| state.hub(gateway).is_some_and(|hub| hub.get(position).is_some());
        let removal = evidence
            .end_of(shard, queued.order, is_queued)
            .map(|removal| format!("; {removal} discarded it"));
        format!("no leader pushed it; {requests}{}{}", lease.unwrap_or_default(), removal.unwrap_or_default())
    };
    Some(format!(
        "shard {shard} queued {tag} at position {position} of the hub queue of gateway {gateway}, but {stage}"
    ))
}

/// A hub queue item that arrived and was not matched.
fn skipped(evidence: &Evidence<'_>, tag: Tag, arrival: &Hop<'_>) -> Option<String> {
    let (gateway, next) = evidence.probes[arrival.order..].iter().find_map(|record| match record.probe {
        Probe::HubCursor { gateway, next, .. } => Some((gateway, next)),
        _ => None,
    })?;
    let cursor = match next {
        _ if arrival.frame.gateway != Some(gateway) => format!("its ID had changed to {gateway}"),
        Some(next) if arrival.frame.kind == "HubPushRetry" && arrival.item(tag)?.position == Some(next) => {
            "its deduplication counted the unlogged publish as delivered".to_owned()
        }
        Some(next) => format!("its hub cursor was at position {next}"),
        None => "it had no hub cursor".to_owned(),
    };
    Some(format!(
        "the gateway skipped it in {} at {}, when {cursor}",
        carrier(arrival, tag),
        Time(arrival.at)
    ))
}

/// The fate of a message that the subscriber's gateway has matched against its clean sessions.
pub(super) fn after_arrival(
    evidence: &Evidence<'_>,
    tag: Tag,
    subscriber: &Connection<'_>,
) -> Option<String> {
    let Connection { client_id, conn, node, .. } = *subscriber;
    if let Some(write) = evidence.writes_of(tag).find(|write| write.conn == conn) {
        return Some(format!(
            "node {node} wrote {tag} to connection {conn} at {}, and it did not arrive in time",
            Time(write.at)
        ));
    }
    let matches = evidence.probes_of(node).filter_map(|(_, record)| match &record.probe {
        Probe::Matched { message, conns } if is(message, tag) => Some((conns.contains(&conn), record.at)),
        _ => None,
    });
    let (is_recipient, at) = matches.max().filter(|_| !subscriber.is_durable)?;
    let drop = evidence.model.drops.get(&(Some(client_id), tag)).and_then(|drops| drops.last());
    let stage = match (is_recipient, drop) {
        (false, _) => {
            "the subscription was not active there for this shard and path, although it was acknowledged"
                .to_owned()
        }
        (true, Some((_, reason))) => format!("dropped it for the reason {}", reason.name()),
        (true, None) => format!(
            "left it in the local queue of connection {conn}, behind flow control or retained messages"
        ),
    };
    Some(format!(
        "the gateway on node {node} fanned {tag} out at {}, and for '{client_id}' {stage}",
        Time(at)
    ))
}
