//! Exactly-once delivery (checkers 3, 6 and 7).

use super::{Checker, NOT_AT_REST, Violation, if_durable};
use crate::checkers::cases::is_judged;
use crate::model::bridges::BridgeHistory;
use crate::model::{Delivery, Model, Publication, RecordIndex, SessionLifetime, SubscribedFilter};
use broker_core::ids::ConnId;
use sim::history::{EventKind, MessageId, Packet, QoS};
use std::collections::BTreeMap;

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - A message that its publisher sent in more than one session, or repeated after a connection that was not
///   accepted: packet identifiers end with their session.
/// - A message that is delivered with QoS 1, and was locked after its first copy.
/// - One further copy for each matching shared subscription, which MQTT requires. Copies with RETAIN, which
///   `RetainHandling` (checker 28) counts.
/// - At another site: a message that the bridge forwards with a lower QoS, a resent dead letter, and a
///   retained message that a new filter copies, or that an MQTT 3 bridge fetches from the remote broker.
pub(super) const QOS2_NO_DUPLICATE: Checker = Checker {
    number: 3,
    name: "Qos2NoDuplicate",
    statement: "a QoS 2 message is delivered to a session at most once, however often it is retransmitted",
    clause: "MQTT-4.3.3-10",
    check: |model| if_durable(model, || no_duplicate(model)),
};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - A PUBLISH without DUP, which may be a new copy. `Qos2NoDuplicate` (checker 3) counts such copies.
pub(super) const NO_PUBLISH_AFTER_REL: Checker = Checker {
    number: 6,
    name: "NoPublishAfterRel",
    statement: "once PUBREL was sent for an identifier, its PUBLISH is not sent again",
    clause: "MQTT-4.3.3-6",
    check: |model| if_durable(model, || no_publish_after_rel(model)),
};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - Sessions that are not connected and idle at the end: the PUBREL may still come.
/// - Exchanges that the client refused or completed, or whose identifier was used again.
pub(super) const PUBREL_RESENT: Checker = Checker {
    number: 7,
    name: "PubrelResent",
    statement: "an outstanding PUBREL is sent after a reconnect, with its packet identifier",
    clause: "MQTT-4.4.0-1",
    check: |model| if_durable(model, || unfinished(model, |_| true)),
};

fn no_duplicate(model: &Model<'_>) -> Option<Violation> {
    let bridges = BridgeHistory::of(model);
    for (lifetime, subs, _) in model.sessions() {
        let mut live: BTreeMap<MessageId, Vec<&Delivery<'_>>> = BTreeMap::new();
        for delivery in model.distinct_deliveries(lifetime).filter(|delivery| !delivery.retained) {
            if let Some(tag) = delivery.tag {
                live.entry(tag).or_default().push(delivery);
            }
        }
        for (tag, copies) in live {
            let Some(message) = model.published.get(&tag) else { continue };
            let bridge =
                bridges.as_ref().filter(|bridges| bridges.crosses(message, model.client_of(lifetime)));
            let exact = message.qos == QoS::ExactlyOnce
                && is_judged!(model, "received QoS 2 messages",
                    !model.sent_in_one_session(message) => "the message may have been sent in several sessions",
                    bridge.is_some_and(|it| it.may_repeat(message)) => "a bridge may repeat the message",
                );
            let (Some(first), Some(last)) = (copies.first(), copies.last()) else { continue };
            if exact && copies.len() > routes(lifetime, subs, message, last.index).max(1) {
                let what = format!(
                    "{tag} on '{}', published with QoS 2, was delivered {} times to '{}'",
                    message.topic,
                    copies.len(),
                    lifetime.client_id
                );
                return Some(
                    Violation::at(model, last.index, what)
                        .about(tag)
                        .after([first.index])
                        .after(message.sent.iter().map(|sending| sending.index))
                        .after(message.acknowledged),
                );
            }
        }
    }
    None
}

/// How many copies of a live message may reach a session: one for all its non-shared subscriptions together,
/// and one for each shared subscription.
fn routes(
    lifetime: &SessionLifetime<'_>,
    subs: &[SubscribedFilter<'_>],
    message: &Publication<'_>,
    until: RecordIndex,
) -> usize {
    let is_own = message.client_id == Some(lifetime.client_id);
    let matching = subs.iter().filter(|sub| {
        sub.perhaps(message.first().index, until)
            && !(is_own && sub.options.no_local)
            && sub.matches(&message.topic)
    });
    let (shared, own): (Vec<_>, Vec<_>) = matching.partition(|sub| sub.is_shared());
    let mut groups: Vec<&str> = shared.iter().map(|sub| &sub.options.filter[..]).collect();
    groups.sort_unstable();
    groups.dedup();
    groups.len() + usize::from(!own.is_empty())
}

fn no_publish_after_rel(model: &Model<'_>) -> Option<Violation> {
    for (lifetime, _, _) in model.sessions() {
        // The last PUBLISH of an identifier, and its PUBREL.
        let mut published: BTreeMap<u16, (Option<MessageId>, RecordIndex)> = BTreeMap::new();
        let mut released: BTreeMap<u16, RecordIndex> = BTreeMap::new();
        for (index, packet) in received_in(model, lifetime) {
            match packet {
                Packet::PubRel(rel) => {
                    model.cases.judged("PUBREL packets");
                    released.insert(rel.id, index);
                }
                Packet::Publish(publish) if publish.qos == QoS::ExactlyOnce => {
                    let (before, rel) = (published.get(&publish.id), released.remove(&publish.id));
                    if let (Some((tag, sent)), Some(rel)) = (before, rel)
                        && *tag == publish.tag()
                        && tag.is_some()
                        && publish.dup
                    {
                        let what = format!("PUBLISH {} was sent again after its PUBREL", publish.id);
                        let violation = Violation::at(model, index, what).about(publish.tag());
                        return Some(violation.after([*sent, rel]));
                    }
                    published.insert(publish.id, (publish.tag(), index));
                }
                _ => {}
            }
        }
    }
    None
}

/// The packets that the client received on all connections of one session, in order.
fn received_in<'a>(
    model: &Model<'a>,
    lifetime: &SessionLifetime<'_>,
) -> impl Iterator<Item = (RecordIndex, &'a Packet)> {
    packets(model, lifetime).filter_map(|(index, sent, _, packet)| (!sent).then_some((index, packet)))
}

/// The packets on all connections of one session, in order. Each item is: record index, whether the client
/// sent it, connection, packet.
fn packets<'a>(
    model: &Model<'a>,
    lifetime: &SessionLifetime<'_>,
) -> impl Iterator<Item = (RecordIndex, bool, ConnId, &'a Packet)> {
    model.indexes_of(lifetime).into_iter().filter_map(|index| match &model.record(index).kind {
        EventKind::Sent { conn, packet, .. } => Some((index, true, *conn, packet)),
        EventKind::Received { conn, packet, .. } => Some((index, false, *conn, packet)),
        _ => None,
    })
}

/// A QoS 2 exchange that a client takes part in.
#[derive(Clone, Copy)]
struct Qos2Exchange {
    tag: Option<MessageId>,
    published: RecordIndex,
    /// The record of the client's PUBREC.
    received: Option<RecordIndex>,
    /// The record and the connection of the PUBREL.
    released: Option<(RecordIndex, ConnId)>,
    /// Whether the client sent PUBCOMP.
    completed: bool,
}

/// The first QoS 2 exchange that the broker left unfinished with an idle client, among the messages that
/// `concerned` picks.
pub(super) fn unfinished(model: &Model<'_>, concerned: impl Fn(MessageId) -> bool) -> Option<Violation> {
    for lifetime in &model.lifetimes {
        let last = model.last_conn(lifetime);
        let accepted = last.accepted().expect("each connection of a session lifetime was accepted");
        for (id, exchange) in exchanges(model, lifetime) {
            let silent = exchange.received.is_some() && exchange.released.is_none();
            let again = exchange.released.is_some_and(|(_, conn)| conn != last.id) && !exchange.completed;
            let is_judged = exchange.tag.is_none_or(&concerned)
                && is_judged!(model, "QoS 2 exchanges", !lifetime.at_rest => NOT_AT_REST);
            if is_judged && (silent || again) {
                let what = match silent {
                    true => format!("PUBREC {id} was sent, but PUBREL never arrived"),
                    false => format!(
                        "PUBREL {id} was not resent after the reconnect, although the client had not sent \
                         PUBCOMP"
                    ),
                };
                let mut violation = Violation::at(model, exchange.published, what).about(exchange.tag);
                violation =
                    violation.after(exchange.received).after(exchange.released.map(|(index, _)| index));
                return Some(violation.after([accepted]));
            }
        }
    }
    None
}

fn exchanges(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> BTreeMap<u16, Qos2Exchange> {
    let mut open: BTreeMap<u16, Qos2Exchange> = BTreeMap::new();
    for (index, sent, conn, packet) in packets(model, lifetime) {
        match (sent, packet) {
            (false, Packet::Publish(publish)) if publish.qos == QoS::ExactlyOnce => {
                let tag = publish.tag();
                if open.get(&publish.id).is_none_or(|exchange| exchange.tag != tag) {
                    let fresh = Qos2Exchange {
                        tag,
                        published: index,
                        received: None,
                        released: None,
                        completed: false,
                    };
                    open.insert(publish.id, fresh);
                }
            }
            (true, Packet::PubRec(ack)) if ack.is_error() => {
                open.remove(&ack.id);
            }
            (true, Packet::PubRec(ack)) => {
                if let Some(exchange) = open.get_mut(&ack.id) {
                    exchange.received.get_or_insert(index);
                }
            }
            (false, Packet::PubRel(ack)) => {
                if let Some(exchange) = open.get_mut(&ack.id) {
                    exchange.released = Some((index, conn));
                }
            }
            (true, Packet::PubComp(ack)) => {
                if let Some(exchange) = open.get_mut(&ack.id) {
                    exchange.completed = true;
                }
            }
            _ => {}
        }
    }
    open
}
