//! The guarantees of bridges (checkers 86 to 88). The checkers of loss, QoS 2 duplicates and order also apply
//! across sites.

pub(super) mod retained;
#[cfg(test)]
mod tests;

use super::{Checker, Verdict, Violation};
use crate::checkers::cases::is_judged;
use crate::checkers::messages::{have_equal_properties, without_measured_time, without_timestamp};
use crate::model::bridges::{BridgeHistory, Connection};
use crate::model::{Delivery, Model, Publication, RetainedWrite, SubscribedFilter};
use broker_core::TopicName;
use sim::history::{EventKind, Packet, Publish, QoS};

/// Exemptions:
/// - Will messages, of which only the topic is compared. `$SYS` messages.
/// - Properties, if the subscriber or the bridge uses MQTT 3.1.1.
/// - The expiry interval need not shrink. It may shrink by the time since the message was first sent, plus
///   2 s and twice the clock error.
pub(super) const BRIDGE_MAPPING: Checker = Checker {
    number: 86,
    name: "BridgeMapping",
    statement: "a message reaches another site only if a rule of the bridge selects it, with the rule's topic and QoS, and with its own payload, properties and remaining expiry interval",
    clause: "ours",
    check: |model| judge(model, mapping),
};

/// Exemptions:
/// - The cause may have applied at any time since the publish. A packet may be 60 bytes below a limit.
/// - Dead letters that expire before the operator lists them.
pub(super) const DEAD_LETTER_JUSTIFIED: Checker = Checker {
    number: 87,
    name: "DeadLetterJustified",
    statement: "a bridge dead-letters only a message that is too large, that the remote broker forbids, or whose filter was removed",
    clause: "ours",
    check: |model| judge(model, dead_letters),
};

/// Exemptions:
/// - Changes of state before the last disturbance of a node, or within 2 s of it, and runs with a small disk:
///   the state is published with QoS 0.
/// - Subscribers whose connection ends afterwards.
pub(super) const BRIDGE_STATE: Checker = Checker {
    number: 88,
    name: "BridgeState",
    statement: "the state topics of a bridge report 0 after its connection has failed, and retain 1 while it is connected",
    clause: "ours",
    check: |model| judge(model, state),
};

fn judge(model: &Model<'_>, check: fn(&Model<'_>, &BridgeHistory<'_, '_>) -> Option<Violation>) -> Verdict {
    Verdict::first(BridgeHistory::of(model).and_then(|bridges| check(model, &bridges)))
}

fn mapping(model: &Model<'_>, bridges: &BridgeHistory<'_, '_>) -> Option<Violation> {
    for (_, subs, deliveries) in model.sessions() {
        for delivery in deliveries {
            let message = delivery.tag.and_then(|tag| model.published.get(&tag));
            let is_remote = message.is_some_and(|message| bridges.crosses(message, delivery.client));
            model.cases.judged(if is_remote { "deliveries at another site" } else { "other deliveries" });
            let problem = match message {
                Some(message) => alteration(model, bridges, subs, message, delivery),
                None if is_from_operator(model, bridges, delivery) => None,
                None => {
                    (!is_deletion(model, bridges, delivery)).then_some("a payload that no client published")
                }
            };
            if let Some(problem) = problem {
                let what = format!("a delivery on '{}' has {problem}", delivery.publish.topic);
                let sent = message.map(|message| message.first().index);
                return Some(Violation::at(model, delivery.index, what).about(delivery.tag).after(sent));
            }
        }
    }
    None
}

/// Whether `delivery` is the copy of a message that the operator published.
fn is_from_operator(model: &Model<'_>, bridges: &BridgeHistory<'_, '_>, delivery: &Delivery<'_>) -> bool {
    let messages = model.faults.admin.messages().map(|(_, message)| message);
    messages.filter(|message| message.tag == delivery.tag).any(|message| {
        let mapped = bridges.map(message.topic, 0, bridges.site(delivery.client));
        mapped.is_some_and(|mapped| *mapped.text() == delivery.publish.topic)
    })
}

/// Whether `delivery` is the copy of a publish that deletes a retained message, or stands for an expired
/// message of another site that has replaced one with a longer lifetime.
fn is_deletion(model: &Model<'_>, bridges: &BridgeHistory<'_, '_>, delivery: &Delivery<'_>) -> bool {
    let maps = |topic, from| {
        let mapped = bridges.map(topic, bridges.site(from), bridges.site(delivery.client));
        mapped.is_some_and(|mapped| *mapped.text() == delivery.publish.topic)
    };
    let deletes = |write: &RetainedWrite, all: &[RetainedWrite]| {
        let Some(tag) = write.tag else { return true };
        let outlives = |other: &RetainedWrite| {
            other.tag != write.tag
                && !write.surely_before(other)
                && other.expiry_s.is_none_or(|other_s| Some(other_s) >= write.expiry_s)
        };
        model.published.get(&tag).is_some_and(|message| {
            bridges.crosses(message, delivery.client)
                && model.may_have_expired(message, model.at(delivery.index))
                && all.iter().any(outlives)
        })
    };
    delivery.publish.payload.is_empty()
        && model
            .writes
            .iter()
            .any(|(topic, all)| all.iter().any(|it| deletes(it, all) && maps(topic, it.client)))
}

/// Describes how `delivery` differs from the required copy of `message`.
fn alteration(
    model: &Model<'_>,
    bridges: &BridgeHistory<'_, '_>,
    subs: &[SubscribedFilter<'_>],
    message: &Publication<'_>,
    delivery: &Delivery<'_>,
) -> Option<&'static str> {
    let (copy, is_remote) = (delivery.publish, bridges.crosses(message, delivery.client));
    let Some(topic) = bridges.topic_at(message, delivery.client).filter(|it| *it.text() == copy.topic) else {
        return Some("a topic to which no rule of the bridge maps the message");
    };
    let original = bridges.original(message)?;
    let qos = if is_remote { message.qos.min(bridges.qos) } else { message.qos };
    // A bridge forwards queued QoS 0 with QoS 1.
    let may_be_raised = is_remote && message.qos == QoS::AtMostOnce && model.scenario.annotates_messages();
    let highest = if may_be_raised { bridges.qos.min(QoS::AtLeastOnce) } else { qos };
    let has_qos = |sub: &SubscribedFilter<'_>| {
        (qos.min(sub.options.qos)..=highest.min(sub.options.qos)).contains(&copy.qos)
    };
    let has_properties = model.conns[&delivery.conn].is_v5() && (bridges.is_v5 || !is_remote);
    let keeps_properties = || match model.scenario.annotates_messages() {
        true => have_equal_properties(
            &without_timestamp(original),
            &without_timestamp(&without_measured_time(model, message, delivery)),
        ),
        false => have_equal_properties(original, copy),
    };
    let keeps_expiry = match (original.expiry_s, copy.expiry_s) {
        (Some(sent_s), Some(left_s)) => sent_s.checked_sub(left_s).is_some_and(|passed_s| {
            u64::from(passed_s) <= model.greatest_age(message, model.at(delivery.index)).as_secs()
        }),
        (sent_s, left_s) => sent_s == left_s,
    };
    match () {
        () if copy.payload != original.payload => Some("an altered payload"),
        () if !subs.iter().any(|sub| sub.matches(&topic) && has_qos(sub)) => {
            Some("another QoS than the lowest of the publish, the bridge and the subscription")
        }
        () if has_properties && !keeps_properties() => Some("altered properties"),
        () if has_properties && !keeps_expiry => Some("a wrong expiry interval"),
        () => None,
    }
}

fn dead_letters(model: &Model<'_>, bridges: &BridgeHistory<'_, '_>) -> Option<Violation> {
    let unjustified = bridges.letters.iter().find(|letter| {
        model.cases.judged("dead letters");
        let is_operators = model.faults.admin.messages().any(|(request, message)| {
            let publish = Publish { topic: message.topic.into(), ..Publish::default() };
            (message.topic, message.tag) == (letter.topic, letter.tag)
                && bridges.may_reject(&publish, 0, request.submitted_at)
        });
        !is_operators
            && !model.history.records.iter().any(|record| match &record.kind {
                EventKind::Sent { client, packet: Packet::Publish(publish), .. } => {
                    publish.topic == letter.topic
                        && publish.tag() == letter.tag
                        && bridges.may_reject(publish, bridges.site(*client), record.at)
                }
                EventKind::Sent { packet: Packet::Connect(connect), .. } => {
                    connect.will.as_ref().is_some_and(|will| will.topic == letter.topic)
                }
                _ => false,
            })
    })?;
    let what = format!(
        "a message on '{}' is dead-lettered because \"{}\", but the bridge could forward it",
        unjustified.topic, unjustified.reason
    );
    Some(Violation::at(model, unjustified.index, what).about(unjustified.tag))
}

fn state(model: &Model<'_>, bridges: &BridgeHistory<'_, '_>) -> Option<Violation> {
    const DISTURBED: &str = "a node was disturbed";
    let undisturbed_from = bridges.undisturbed_from();
    let is_disturbed = |index| undisturbed_from.is_none_or(|from| model.at(index) < from);
    for (nth, connection) in bridges.connections.iter().enumerate() {
        let is_last = bridges.connections[nth + 1..].iter().all(|later| later.bridge != connection.bridge);
        for is_local in [true, false].into_iter().filter(|is_local| *is_local || bridges.has_remote_state) {
            let end = if is_local { "" } else { "-remote" };
            let topic = format!("$SYS/broker/connection/{}{end}/state", connection.bridge);
            let topic = TopicName::parse(topic.into()).expect("a bridge's name is a topic level");
            let is_at_end = |site| (site == connection.site) == is_local;
            if let Some(failed) = connection.failed
                && is_judged!(model, "failed connections", is_disturbed(failed) => DISTURBED)
                && let Some(client_id) = uninformed(model, bridges, connection, &topic, is_at_end)
            {
                let what =
                    format!("a bridge's connection failed, but '{client_id}' received no 0 on '{topic}'");
                return Some(Violation::at(model, failed, what).after([connection.connected]));
            }
            let mut retained = bridges.retained.iter().filter(|(site, _)| is_at_end(**site));
            if is_last
                && !bridges.retained.is_empty()
                && is_judged!(model, "final states", is_disturbed(connection.connected) => DISTURBED)
                && !retained.any(|(_, messages)| messages.get(topic.text()).is_some_and(|state| state == "1"))
            {
                let what = format!("a bridge is connected at the end, but '{topic}' does not retain 1");
                return Some(Violation::at(model, connection.connected, what));
            }
        }
    }
    None
}

/// A session that stayed connected and subscribed to `topic` at one of the selected sites, and that did not
/// learn of the failure of `connection`.
fn uninformed<'a>(
    model: &Model<'a>,
    bridges: &BridgeHistory<'_, '_>,
    connection: &Connection<'_>,
    topic: &TopicName,
    is_selected: impl Fn(usize) -> bool,
) -> Option<&'a str> {
    let (lifetime, ..) = model.sessions().find(|(lifetime, subs, _)| {
        let Some(conn) = model.conn_before(lifetime, connection.connected) else { return false };
        let is_subscribed = subs.iter().any(|sub| {
            sub.matches(topic) && model.surely(lifetime.no, sub, connection.connected, usize::MAX).is_some()
        });
        let is_informed = conn.indexes.iter().filter(|index| **index > connection.connected).any(|index| {
            matches!(&model.record(*index).kind, EventKind::Received { packet: Packet::Publish(publish), .. }
                if publish.topic == *topic.text() && publish.payload == "0")
        });
        is_selected(bridges.site(conn.client))
            && lifetime.at_rest
            && conn.closed.is_none()
            && is_subscribed
            && !is_informed
    })?;
    Some(lifetime.client_id)
}
