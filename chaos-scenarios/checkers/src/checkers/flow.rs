//! Checks the packet identifiers of deliveries, and the client's Receive Maximum (checkers 13 and 33).

use super::{Checker, Verdict, Violation, if_durable};
use crate::model::{Conn, Model, RecordIndex, SessionLifetime};
use bytestring::ByteString;
use sim::history::{EventKind, MessageId, Packet, QoS};
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - Two messages on one topic count as the same message if neither has a test identifier in its payload.
pub(super) const PACKET_ID_UNIQUE: Checker = Checker {
    number: 13,
    name: "PacketIdUnique",
    statement: "an in-flight packet identifier refers to one message, across reconnects and wraparounds",
    clause: "MQTT-2.2.1-4",
    check: |model| {
        if_durable(model, || model.lifetimes.iter().find_map(|lifetime| id_unique(model, lifetime)))
    },
};

/// Exemptions:
/// - A PUBREL that is sent again on a new connection does not count as a message in flight.
pub(super) const RECEIVE_MAXIMUM: Checker = Checker {
    number: 33,
    name: "ReceiveMaximum",
    statement: "unacknowledged QoS 1 and 2 deliveries never exceed the client's Receive Maximum, even after \
                a resume",
    clause: "MQTT-3.3.4-9, MQTT-4.9.0-2",
    check: |model| Verdict::first(model.conns.values().find_map(|conn| receive_maximum(model, conn))),
};

fn id_unique(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> Option<Violation> {
    // For each in-flight packet identifier: the message's test identifier (if any), topic and history record.
    let mut open: BTreeMap<u16, (Option<MessageId>, &ByteString, RecordIndex)> = BTreeMap::new();
    for index in model.indexes_of(lifetime) {
        match &model.record(index).kind {
            EventKind::Received { packet: Packet::Publish(publish), .. }
                if publish.qos != QoS::AtMostOnce =>
            {
                model.cases.judged("QoS 1 and 2 deliveries");
                if publish.id == 0 {
                    let what = "a PUBLISH with QoS 1 or 2 has identifier 0".to_owned();
                    return Some(Violation::at(model, index, what).about(publish.tag()));
                }
                let same = |known: &(Option<MessageId>, &ByteString, RecordIndex)| {
                    known.0 == publish.tag() && *known.1 == publish.topic
                };
                if let Some(known) = open.get(&publish.id).filter(|known| !same(known)) {
                    let what = format!("PUBLISH {} was sent for another message while in flight", publish.id);
                    return Some(Violation::at(model, index, what).about(publish.tag()).after([known.2]));
                }
                open.entry(publish.id).or_insert((publish.tag(), &publish.topic, index));
            }
            EventKind::Sent { packet: Packet::PubAck(ack) | Packet::PubComp(ack), .. } => {
                open.remove(&ack.id);
            }
            EventKind::Sent { packet: Packet::PubRec(ack), .. } if ack.is_error() => {
                open.remove(&ack.id);
            }
            _ => {}
        }
    }
    None
}

fn receive_maximum(model: &Model<'_>, conn: &Conn<'_>) -> Option<Violation> {
    let (index, tag, count) = beyond(model, conn, conn.receive_max())?;
    let what =
        format!("{count} messages are in flight, but the client's Receive Maximum is {}", conn.receive_max());
    let violation = Violation::at(model, index, what).about(tag);
    Some(violation.after(conn.connect.map(|(index, _, _)| index)))
}

/// The first PUBLISH that brings more than `most` QoS 1 and 2 messages in flight towards a client,
/// and how many are in flight then.
pub(super) fn beyond(
    model: &Model<'_>,
    conn: &Conn<'_>,
    most: u16,
) -> Option<(RecordIndex, Option<MessageId>, usize)> {
    let mut in_flight: BTreeSet<u16> = BTreeSet::new();
    for &index in &conn.indexes {
        match &model.record(index).kind {
            EventKind::Received { packet: Packet::Publish(publish), .. }
                if publish.qos != QoS::AtMostOnce =>
            {
                in_flight.insert(publish.id);
                model.cases.count(
                    "deliveries that reach Receive Maximum",
                    None,
                    (in_flight.len() >= most.into()).into(),
                );
                if in_flight.len() > usize::from(most) {
                    return Some((index, publish.tag(), in_flight.len()));
                }
            }
            EventKind::Sent { packet: Packet::PubAck(ack) | Packet::PubComp(ack), .. } => {
                in_flight.remove(&ack.id);
            }
            EventKind::Sent { packet: Packet::PubRec(ack), .. } if ack.is_error() => {
                in_flight.remove(&ack.id);
            }
            _ => {}
        }
    }
    None
}
