//! Names the messages that `drop_oldest` removed while they were on disk.
//!
//! The broker reports only their number. Each report therefore stands for at most that many earlier messages
//! that its queue did not deliver. Those that were certainly queued come first, and the oldest among them.
//! Every replica repeats the report, so the numbers are only upper bounds. However, a report never stands for
//! a message that was queued behind one that the broker kept.

use super::bridges::BridgeHistory;
use super::{Delivery, DeliveryStatus, Model, RecordIndex, expected_deliveries};
use broker_core::TopicName;
use broker_core::event::{DropReason, Event};
use broker_core::ids::ConnId;
use broker_core::internal::base::ids::is_archive;
use sim::history::{MessageId, Packet, QoS};
use sim::scenario::BrokerOption;
use std::collections::{BTreeMap, BTreeSet};

/// How certain it is that a message was in a queue, and needs a drop to explain its absence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EnqueueEvidence {
    /// The message is owed, or was in flight.
    Certain,
    /// The broker accepted the message, which cannot expire, for a session that had subscribed. That session
    /// lasts to the end, or was resumed afterwards.
    Likely,
    Possible,
}

/// A missing message, with the record after which it can have been dropped.
type DropCandidate = (EnqueueEvidence, RecordIndex, MessageId);

/// Adds the counted drops to `model.drops`, and updates `model.owed`.
pub(super) fn attribute(model: &mut Model<'_>) {
    if !model.scenario.has_option(BrokerOption::DropOldest) {
        return;
    }
    let mut reports: BTreeMap<&str, Vec<(RecordIndex, u64)>> = BTreeMap::new();
    for (index, _, event) in model.events() {
        if let Event::BacklogDropped { client_id, count, reason: DropReason::QueueFull } = event
            && !is_archive(client_id)
        {
            reports.entry(client_id).or_default().push((index, *count));
        }
    }
    for (name, mut reports) in reports {
        for (_, since, tag) in candidates(model, name) {
            let since = since.max(behind_older_until(model, name, tag).unwrap_or(0));
            let Some((index, count)) = reports.iter_mut().find(|(index, count)| since < *index && *count > 0)
            else {
                continue;
            };
            model.drops.entry((Some(name), tag)).or_insert_with(|| {
                *count -= 1;
                vec![(*index, DropReason::QueueFull)]
            });
        }
    }
    model.expected = expected_deliveries::read(model);
}

/// The messages that are missing from the queue of the client, group or bridge `name`.
fn candidates(model: &Model<'_>, name: &str) -> BTreeSet<DropCandidate> {
    let bridges = BridgeHistory::of(model).filter(|bridges| bridges.is_session(name));
    let expected = model.expected.iter().filter(|expected| {
        let lifetime = model.lifetime(expected.lifetime);
        // A message that its group's queue has dropped needs no report of a member's queue.
        let is_explained = |group: &str| model.drops.contains_key(&(Some(group), expected.tag));
        expected.missing == DeliveryStatus::Silently
            && !expected.group.as_deref().is_some_and(is_explained)
            && (lifetime.client_id == name
                || expected.group.as_deref() == Some(name)
                || bridges
                    .as_ref()
                    .is_some_and(|it| it.crosses(&model.published[&expected.tag], model.client_of(lifetime))))
    });
    let mut found: BTreeSet<DropCandidate> =
        expected.map(|expected| (EnqueueEvidence::Certain, expected.sent, expected.tag)).collect();
    let mut first_deliveries: BTreeMap<MessageId, RecordIndex> = BTreeMap::new();
    for (tag, index) in model.deliveries.iter().flatten().filter_map(|it| Some((it.tag?, it.index))) {
        first_deliveries.entry(tag).and_modify(|first| *first = index.min(*first)).or_insert(index);
    }
    let published = model.published.values().filter(|it| it.refused.is_none()).map(|it| {
        let is_due_will = it.will_of.map(|conn| &model.conns[&conn]).is_some_and(|conn| {
            conn.accepted().is_some()
                && conn.closed.is_some()
                && conn.left.is_none_or(|(_, it)| it.reason != 0)
        });
        let is_kept = it.expiry_s.is_none() && (it.qos != QoS::AtMostOnce || model.queues_qos0(it));
        let delivered = first_deliveries.get(&it.tag).copied();
        let is_stored = is_kept && (it.acknowledged.is_some() || is_due_will || delivered.is_some());
        let closed = it.will_of.and_then(|conn| model.conns[&conn].closed).map(|(index, ..)| index);
        let stored = it.acknowledged.or(closed).or(delivered).filter(|_| is_stored);
        (it.tag, it.topic.clone(), it.first().index, stored)
    });
    let commands = model.faults.admin.messages().filter_map(|(request, it)| {
        let stored = request.acknowledged().map_or(RecordIndex::MAX, |(index, _)| index);
        Some((it.tag?, TopicName::parse(it.topic.into()).ok()?, request.submitted, Some(stored)))
    });
    let messages: Vec<_> = published.chain(commands).collect();
    let sessions = || {
        model.sessions().filter(|(lifetime, subs, _)| {
            lifetime.client_id == name || subs.iter().any(|sub| sub.options.filter == name)
        })
    };
    let latest: BTreeMap<_, _> =
        sessions().flat_map(|it| it.2).filter_map(|it| Some(((it.tag?, it.retained), it))).collect();
    let in_flight = latest.iter().filter(|(_, delivery)| is_unacknowledged(model, delivery));
    found.extend(in_flight.map(|((tag, _), _)| {
        (EnqueueEvidence::Certain, messages.iter().find(|it| it.0 == *tag).map_or(0, |it| it.2), *tag)
    }));
    for (lifetime, subs, _) in sessions() {
        for (tag, topic, sent, stored) in &messages {
            let own = subs.iter().filter(|sub| lifetime.client_id == name || sub.options.filter == name);
            let mut own =
                own.filter(|sub| sub.matches(topic) && sub.perhaps(*sent, RecordIndex::MAX)).peekable();
            if !latest.contains_key(&(*tag, false)) && own.peek().is_some() {
                let is_likely = (lifetime.at_rest || *stored < Some(model.last_conn(lifetime).opened))
                    && !latest.contains_key(&(*tag, true))
                    && own.any(|sub| {
                        Some(sub.requested) < *stored && (!sub.is_shared() || sub.options.filter == name)
                    });
                found.insert((
                    if is_likely { EnqueueEvidence::Likely } else { EnqueueEvidence::Possible },
                    *sent,
                    *tag,
                ));
            }
        }
    }
    found
}

/// The record until which the message `tag` cannot have been the oldest in the queue of `client_id`. An older
/// message of its topic was still queued when the client opened the connection that received that message.
fn behind_older_until(model: &Model<'_>, client_id: &str, tag: MessageId) -> Option<RecordIndex> {
    let message = model.published.get(&tag).filter(|_| model.faults.has_single_session_store())?;
    let sessions = || model.sessions().filter(|(lifetime, ..)| lifetime.client_id == client_id);
    // Groups, retained messages, retransmissions and bridges can put an older message behind a newer one.
    if sessions().flat_map(|(_, subs, _)| subs).any(|sub| sub.is_shared() && sub.matches(&message.topic)) {
        return None;
    }
    let site = |conn: ConnId| model.scenario.site_of(model.conns[&conn].node);
    let is_ahead = |delivery: &&Delivery<'_>| {
        delivery.tag.and_then(|tag| model.published.get(&tag)).is_some_and(|older| {
            older.topic == message.topic
                && older.acknowledged.is_some_and(|index| index < message.first().index)
                && !older.retain
                && older.sent.len() == 1
                && [older.first().conn, message.first().conn].map(site) == [site(delivery.conn); 2]
        })
    };
    let deliveries = sessions().flat_map(|(.., deliveries)| deliveries);
    let queued =
        deliveries.filter(|it| it.copy == super::DeliveryKind::First && it.publish.qos != QoS::AtMostOnce);
    queued.filter(is_ahead).map(|delivery| model.conns[&delivery.conn].opened).max()
}

/// Whether `delivery` has QoS 1 and no PUBACK. `drop_oldest` never removes a QoS 2 message in flight.
fn is_unacknowledged(model: &Model<'_>, delivery: &Delivery<'_>) -> bool {
    let mut later = model.sent_on(&model.conns[&delivery.conn]).filter(|(index, _)| *index > delivery.index);
    delivery.publish.qos == QoS::AtLeastOnce
        && !later.any(|(_, packet)| matches!(packet, Packet::PubAck(ack) if ack.id == delivery.publish.id))
}
