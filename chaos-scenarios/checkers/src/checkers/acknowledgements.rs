//! Every acknowledgement is well-formed and matches a request (checkers 12, 14 and 40).

use super::{Checker, Verdict, Violation};
use crate::checkers::cases::is_judged;
use crate::model::{Conn, Model, RecordIndex, SessionLifetime};
use broker_core::event::DropReason;
use sim::history::{EventKind, Packet, Publish, QoS};
use std::collections::BTreeMap;

/// Exemptions:
/// - Refusals other than a client's PUBREC with an error code. A later PUBLISH or successful PUBREC with the
///   same packet identifier begins a new exchange.
/// - A PUBREL on a later connection, for a message that the broker recorded as unauthorized or too large for
///   the client. The client's refusal may have been lost, and MQTT treats such a message as sent
///   (MQTT-3.1.2-25).
pub(super) const NACK_FINAL: Checker = Checker {
    number: 12,
    name: "NackFinal",
    statement: "a PUBACK or PUBREC with a reason of 0x80 or more ends the exchange",
    clause: "MQTT-4.4.0-2",
    check: |model| Verdict::first(model.lifetimes.iter().find_map(|lifetime| nack_final(model, lifetime))),
};

/// Exemptions:
/// - The number of reason codes in an UNSUBACK of MQTT 3.1.1, which has none.
/// - Missing acknowledgements, which `Converges` and `AnsweredInTime` report.
pub(super) const ACK_ID_MATCHES: Checker = Checker {
    number: 14,
    name: "AckIdMatches",
    statement: "an acknowledgement has the packet type and the identifier that its request requires",
    clause: "MQTT-2.2.1-5, MQTT-2.2.1-6",
    check: |model| Verdict::first(model.conns.values().find_map(|conn| ack_id_matches(model, conn))),
};

/// Exemptions:
/// - Packets that a simulated client ignores, on a connection that was taken over, need only be
///   decodable.
pub(super) const WELL_FORMED: Checker = Checker {
    number: 40,
    name: "WellFormed",
    statement: "the broker sends only well-formed packets, whose topic aliases can be resolved",
    clause: "ours",
    check: well_formed,
};

/// The first PUBREL for an exchange that the client had refused.
fn nack_final(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> Option<Violation> {
    let mut refused: BTreeMap<u16, RecordIndex> = BTreeMap::new();
    let mut delivered: BTreeMap<u16, &Publish> = BTreeMap::new();
    for index in model.indexes_of(lifetime) {
        match &model.record(index).kind {
            EventKind::Sent { packet: Packet::PubRec(ack), .. } if ack.is_error() => {
                model.cases.judged("refused deliveries");
                refused.insert(ack.id, index);
            }
            EventKind::Sent { packet: Packet::PubRec(ack), .. } => {
                refused.remove(&ack.id);
            }
            EventKind::Received { packet: Packet::Publish(publish), .. }
                if publish.qos != QoS::AtMostOnce =>
            {
                refused.remove(&publish.id);
                delivered.insert(publish.id, publish);
            }
            EventKind::Received { conn, packet: Packet::PubRel(ack), .. } => {
                let is_withheld = |tag| {
                    let mut reasons = model.reasons(lifetime.client_id, tag).filter(|(at, _)| *at < index);
                    reasons
                        .any(|(_, why)| matches!(why, DropReason::NotAuthorized | DropReason::PacketTooLarge))
                };
                if let Some(refusal) = refused.get(&ack.id)
                    && is_judged!(model, "refused deliveries",
                        model.record(*refusal).kind.conn() != Some(*conn)
                            && delivered.get(&ack.id).and_then(|it| it.tag()).is_some_and(is_withheld)
                            => "the refusal may have been lost, and the broker dropped the message",
                    )
                {
                    let what = format!("PUBREL {} arrived although PUBREC had refused the message", ack.id);
                    return Some(Violation::at(model, index, what).after([*refusal]));
                }
            }
            _ => {}
        }
    }
    None
}

/// The acknowledgement that a client waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AwaitedAck {
    PubAck,
    PubRec,
    PubComp,
    SubAck,
    UnsubAck,
}

fn ack_id_matches(model: &Model<'_>, conn: &Conn<'_>) -> Option<Violation> {
    // For each acknowledgement type and packet identifier: how many may still arrive, and how many topic
    // filters the request had.
    let mut awaited: BTreeMap<(AwaitedAck, u16), (u32, usize)> = BTreeMap::new();
    for &index in &conn.indexes {
        match &model.record(index).kind {
            EventKind::Sent { packet, .. } => {
                let request = match packet {
                    Packet::Publish(publish) if publish.qos == QoS::AtLeastOnce => {
                        (AwaitedAck::PubAck, publish.id, 0)
                    }
                    Packet::Publish(publish) if publish.qos == QoS::ExactlyOnce => {
                        (AwaitedAck::PubRec, publish.id, 0)
                    }
                    Packet::PubRel(ack) => (AwaitedAck::PubComp, ack.id, 0),
                    Packet::Subscribe(subscribe) => {
                        (AwaitedAck::SubAck, subscribe.id, subscribe.filters.len())
                    }
                    Packet::Unsubscribe(unsubscribe) => {
                        (AwaitedAck::UnsubAck, unsubscribe.id, unsubscribe.filters.len())
                    }
                    _ => continue,
                };
                let (kind, id, filters) = request;
                let entry = awaited.entry((kind, id)).or_default();
                *entry = (entry.0 + 1, filters);
            }
            EventKind::Received { packet, .. } => {
                let (name, kind, id, reasons) = match packet {
                    Packet::PubAck(ack) => ("PUBACK", AwaitedAck::PubAck, ack.id, None),
                    Packet::PubRec(ack) => ("PUBREC", AwaitedAck::PubRec, ack.id, None),
                    Packet::PubComp(ack) => ("PUBCOMP", AwaitedAck::PubComp, ack.id, None),
                    Packet::SubAck(granted) => {
                        ("SUBACK", AwaitedAck::SubAck, granted.id, Some(granted.reasons.len()))
                    }
                    Packet::UnsubAck(granted) => {
                        let reasons = conn.is_v5().then_some(granted.reasons.len());
                        ("UNSUBACK", AwaitedAck::UnsubAck, granted.id, reasons)
                    }
                    _ => continue,
                };
                let Some((count, filters)) = awaited.get_mut(&(kind, id)).filter(|(count, _)| *count > 0)
                else {
                    let what = format!("{name} {id} arrived, but matches no request on its connection");
                    return Some(Violation::at(model, index, what).after(conn.accepted()));
                };
                if reasons.is_some_and(|reasons| reasons != *filters) {
                    let what =
                        format!("{name} {id} has {} reasons for {filters} filters", reasons.unwrap_or(0));
                    return Some(Violation::at(model, index, what));
                }
                model.cases.judged("acknowledgements");
                *count -= 1;
            }
            _ => {}
        }
    }
    None
}

fn well_formed(model: &Model<'_>) -> Verdict {
    let found = model.history.records.iter().enumerate().find_map(|(index, record)| match &record.kind {
        EventKind::Undecodable { why, .. } => {
            Some(Violation::at(model, index, format!("the broker sent a malformed packet: {why}")))
        }
        EventKind::Received { packet: Packet::Publish(publish), .. } if publish.topic.is_empty() => Some(
            Violation::at(model, index, "a PUBLISH has a topic alias that was never set".to_owned())
                .about(publish.tag()),
        ),
        EventKind::Received { .. } => {
            model.cases.judged("packets");
            None
        }
        _ => None,
    });
    Verdict::first(found)
}
