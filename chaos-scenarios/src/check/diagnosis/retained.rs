//! Explains the retained message that a new subscription got, or did not get.

use super::evidence::{Applied, Connection, Evidence};
use super::queues;
use broker_core::internal::shard::{Op, PeerOp, ShardState};
use broker_core::time::{Instant, WallTime};
use broker_core::{TopicFilter, TopicName};
use sim::history::Tag;

/// The retained message of `topic`, even if it has expired.
pub(super) fn stored(state: &ShardState, topic: &TopicName) -> Option<Tag> {
    let mut found = None;
    let filter = TopicFilter::parse(topic.text()).ok()?;
    state.retained(&filter, WallTime::default(), |message| found = Tag::parse(&message.payload));
    found
}

/// Explains the fate of the retained message `tag` for the last subscription of `subscriber` before `at`.
pub(super) fn explain(
    evidence: &Evidence<'_>,
    tag: Tag,
    subscriber: &Connection<'_>,
    at: Instant,
) -> Option<String> {
    let topic = &evidence.model.published.get(&tag)?.topic;
    let (shard, client) = (evidence.placement.topic_shard(topic), subscriber.client_id);
    let mut entries =
        evidence.log(shard).filter(|applied| applied.is_executed && applied.order > subscriber.order);
    let Some(subscription) =
        entries.rfind(|applied| applied.at <= at && subscribes(applied, subscriber, topic))
    else {
        return Some(format!(
            "the topic's shard {shard} had not applied a subscription of '{client}' to '{topic}' by then"
        ));
    };
    let changes = evidence.changes(shard, |state| stored(state, topic));
    let (earlier, later) =
        changes.split_at(changes.partition_point(|(applied, _)| applied.order < subscription.order));
    let change = |(applied, value): &(&Applied, Option<Tag>)| match value {
        Some(value) => format!("{applied} stored {value}"),
        None => format!("{applied} removed it"),
    };
    let is_written = evidence
        .writes_of(tag)
        .any(|write| write.conn == subscriber.conn && write.order > subscription.order);
    if !is_written && earlier.last().is_some_and(|(_, value)| *value == Some(tag)) {
        let state = evidence.state_after(subscription);
        let hub = queues::hub_slot(&state, tag, subscriber.node).filter(|_| !subscriber.is_durable);
        return match (hub, queues::session_slot(&state, tag, Some(client))) {
            (Some(slot), _) => queues::in_hub_queue(evidence, tag, subscription, slot, subscriber),
            (None, Some(slot)) => queues::in_session_queue(evidence, tag, subscription, slot),
            (None, None) => {
                Some(format!("{subscription} did not queue the stored retained message {tag} for '{client}'"))
            }
        };
    }
    Some(format!(
        "{subscription} read the retained message of '{topic}' after {}, and {}",
        earlier.last().map_or("no entry had stored one".to_owned(), change),
        later
            .first()
            .map_or("no later entry changed it".to_owned(), |next| format!("before {}", change(next)))
    ))
}

/// Whether the entry adds a subscription to `topic` for the connection, or for its gateway.
fn subscribes(applied: &Applied, subscriber: &Connection<'_>, topic: &TopicName) -> bool {
    match &applied.entry.op {
        Op::Hear { filter, .. } => {
            let is_own = applied.request().is_some_and(|(gateway, _)| gateway.node == subscriber.node);
            is_own && !subscriber.is_durable && filter.matches(topic)
        }
        Op::Subscribe { session, filters, .. } => {
            *session == subscriber.session && filters.iter().any(|(filter, _)| filter.matches(topic))
        }
        Op::Peer(PeerOp::Route { attachment, filter, .. }) => {
            *attachment == subscriber.session && filter.matches(topic)
        }
        _ => false,
    }
}
