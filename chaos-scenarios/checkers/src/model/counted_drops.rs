//! Names the messages that `drop_oldest` removed while they were on disk.
//!
//! The broker reports only their number. Each report therefore stands for at most that many earlier messages
//! that its queue did not deliver. Those that were certainly queued come first, and the oldest among them.

use super::bridges::Bridges;
use super::{Delivery, Missing, Model, RecordIndex, owed};
use broker_core::TopicName;
use broker_core::event::{DropReason, Event};
use sim::history::{Packet, Qos, Tag, What};
use sim::scenario::BrokerOption;
use std::collections::{BTreeMap, BTreeSet};

/// How certain it is that a message was in a queue, and needs a drop to explain its absence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Certainty {
    /// The message is owed, or was in flight.
    Certain,
    /// The broker accepted the message, which cannot expire, for a session that lasts to the end.
    Likely,
    Possible,
}

/// A missing message, with the record after which it can have been dropped.
type Candidate = (Certainty, RecordIndex, Tag);

/// Adds the counted drops to `model.drops`, and updates `model.owed`.
pub(super) fn attribute(model: &mut Model<'_>) {
    if !model.scenario.has_option(BrokerOption::DropOldest) {
        return;
    }
    let mut reports: BTreeMap<&str, Vec<(RecordIndex, u64)>> = BTreeMap::new();
    for (place, record) in model.history.records.iter().enumerate() {
        if let What::Broker {
            event: Event::BacklogDropped { client_id, count, reason: DropReason::QueueFull },
            ..
        } = &record.what
        {
            reports.entry(client_id).or_default().push((place, *count));
        }
    }
    for (name, mut reports) in reports {
        for (_, since, tag) in candidates(model, name) {
            let Some((place, count)) = reports.iter_mut().find(|(place, count)| since < *place && *count > 0)
            else {
                continue;
            };
            model.drops.entry((Some(name), tag)).or_insert_with(|| {
                *count -= 1;
                vec![(*place, DropReason::QueueFull)]
            });
        }
    }
    model.owed = owed::read(model);
}

/// The messages that are missing from the queue of the client, group or bridge `name`.
fn candidates(model: &Model<'_>, name: &str) -> BTreeSet<Candidate> {
    let bridges = Bridges::of(model).filter(|bridges| bridges.is_session(name));
    let owed = model.owed.iter().filter(|owed| {
        let life = model.life(owed.life);
        owed.missing == Missing::Silently
            && (life.client_id == name
                || owed.group.as_deref() == Some(name)
                || bridges
                    .as_ref()
                    .is_some_and(|it| it.crosses(&model.published[&owed.tag], model.client_of(life))))
    });
    let mut found: BTreeSet<Candidate> = owed.map(|owed| (Certainty::Certain, owed.sent, owed.tag)).collect();
    let delivered: BTreeSet<Tag> = model.deliveries.iter().flatten().filter_map(|it| it.tag).collect();
    let published = model.published.values().filter(|it| it.refused.is_none()).map(|it| {
        let is_due_will = it.will_of.map(|conn| &model.conns[&conn]).is_some_and(|conn| {
            conn.accepted().is_some()
                && conn.closed.is_some()
                && conn.left.is_none_or(|(_, it)| it.reason != 0)
        });
        let is_kept = it.expiry_s.is_none() && (it.qos != Qos::AtMostOnce || model.queues_qos0(it));
        (
            it.tag,
            it.topic.clone(),
            it.first().place,
            is_kept && (it.acknowledged.is_some() || is_due_will || delivered.contains(&it.tag)),
        )
    });
    let commands = model.ground.admin.messages().filter_map(|(request, it)| {
        Some((it.tag?, TopicName::parse(it.topic.into()).ok()?, request.submitted, true))
    });
    let messages: Vec<_> = published.chain(commands).collect();
    let sessions = || {
        model.sessions().filter(|(life, subs, _)| {
            life.client_id == name || subs.iter().any(|sub| sub.options.filter == name)
        })
    };
    let latest: BTreeMap<_, _> =
        sessions().flat_map(|it| it.2).filter_map(|it| Some(((it.tag?, it.retained), it))).collect();
    let in_flight = latest.iter().filter(|(_, delivery)| is_unacknowledged(model, delivery));
    found.extend(in_flight.map(|((tag, _), _)| {
        (Certainty::Certain, messages.iter().find(|it| it.0 == *tag).map_or(0, |it| it.2), *tag)
    }));
    for (life, subs, _) in sessions() {
        for (tag, topic, sent, is_stored) in &messages {
            let own = subs.iter().filter(|sub| life.client_id == name || sub.options.filter == name);
            let mut own =
                own.filter(|sub| sub.matches(topic) && sub.perhaps(*sent, RecordIndex::MAX)).peekable();
            if !latest.contains_key(&(*tag, false)) && own.peek().is_some() {
                let is_likely = *is_stored
                    && life.at_rest
                    && !latest.contains_key(&(*tag, true))
                    && own.any(|sub| !sub.is_shared() || sub.options.filter == name);
                found.insert((if is_likely { Certainty::Likely } else { Certainty::Possible }, *sent, *tag));
            }
        }
    }
    found
}

/// Whether `delivery` has QoS 1 and no PUBACK. `drop_oldest` never removes a QoS 2 message in flight.
fn is_unacknowledged(model: &Model<'_>, delivery: &Delivery<'_>) -> bool {
    let mut later = model.conns[&delivery.conn].places.iter().filter(|place| **place > delivery.place);
    delivery.publish.qos == Qos::AtLeastOnce
        && !later.any(|place| {
            let what = &model.record(*place).what;
            matches!(what, What::Sent { packet: Packet::PubAck(ack), .. } if ack.id == delivery.publish.id)
        })
}
