//! The PUBLISH packets that each session received, classified as first deliveries, retransmissions and
//! duplicates.

use super::{LifetimeId, Model, RecordIndex, SessionLifetime};
use broker_core::ids::ConnId;
use sim::history::{ClientIndex, EventKind, MessageId, Packet, Publish, QoS};
use std::collections::{BTreeMap, BTreeSet};

/// One PUBLISH that a client processed.
#[derive(Clone, Debug)]
pub struct Delivery<'a> {
    /// The index of the history record in which the client processed the PUBLISH.
    pub index: RecordIndex,
    /// The connection on which the PUBLISH arrived.
    pub conn: ConnId,
    /// The simulated client that received the PUBLISH.
    pub client: ClientIndex,
    /// The packet.
    pub publish: &'a Publish,
    /// The tag in the payload that identifies the message; `None` for an empty payload.
    pub tag: Option<MessageId>,
    /// Whether the PUBLISH is the message's first delivery, a retransmission or a duplicate.
    pub copy: DeliveryKind,
    /// Whether the PUBLISH has RETAIN set, and so may be a retained message that a SUBSCRIBE asked for.
    pub retained: bool,
}

/// The relation of a PUBLISH to the earlier deliveries of its session lifetime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryKind {
    /// The first delivery of the message to the session. Deliveries with and without RETAIN count separately.
    First,
    /// A retransmission of a QoS 1 or 2 PUBLISH to the same session, with the same packet identifier and
    /// message. The broker may not have seen the client's final acknowledgement.
    Resend {
        /// The index of the history record of the original PUBLISH.
        of: RecordIndex,
    },
    /// A duplicate: the session had already received the message, and this PUBLISH is not a retransmission of
    /// that delivery.
    Further {
        /// The record of the first copy.
        of: RecordIndex,
    },
}

impl Delivery<'_> {
    /// Whether the delivery is a new PUBLISH, rather than a retransmission.
    pub fn begins(&self) -> bool {
        !matches!(self.copy, DeliveryKind::Resend { .. })
    }
}

impl<'a> Model<'a> {
    /// The deliveries to a session lifetime.
    pub fn deliveries_of(&self, lifetime: LifetimeId) -> &[Delivery<'a>] {
        &self.deliveries[lifetime.0]
    }

    /// The deliveries to a session lifetime, without the repetitions that QoS 1 and 2 allow: retransmissions, and
    /// [unlocked copies](Self::is_unlocked_copy).
    pub(crate) fn distinct_deliveries<'m>(
        &'m self,
        lifetime: &'m SessionLifetime<'_>,
    ) -> impl Iterator<Item = &'m Delivery<'a>> {
        let deliveries = self.deliveries_of(lifetime.no).iter();
        deliveries.filter(|delivery| delivery.begins() && !self.is_unlocked_copy(lifetime, delivery))
    }

    /// Whether `delivery` repeats a QoS 1 message under a new packet identifier, because it was locked on another
    /// connection than that of its first copy.
    pub(crate) fn is_unlocked_copy(&self, lifetime: &SessionLifetime<'_>, delivery: &Delivery<'_>) -> bool {
        let (DeliveryKind::Further { of }, Some(tag)) = (delivery.copy, delivery.tag) else { return false };
        let first = self.record(of).kind.conn().filter(|conn| *conn != delivery.conn);
        delivery.publish.qos == QoS::AtLeastOnce
            && first.is_some_and(|conn| {
                self.was_withheld(lifetime, tag, self.conns[&conn].opened..delivery.index)
            })
    }
}

pub(super) fn read<'a>(model: &Model<'a>) -> Vec<Vec<Delivery<'a>>> {
    model.lifetimes.iter().map(|lifetime| read_lifetime(model, lifetime)).collect()
}

/// A QoS 1 or 2 delivery to a client, remembered in order to recognize its retransmissions.
struct DeliveryExchange {
    tag: Option<MessageId>,
    index: RecordIndex,
    /// The connection on which the client sent its final acknowledgement, if any. The broker may still resend
    /// the message on another connection.
    over_on: Option<ConnId>,
}

fn read_lifetime<'a>(model: &Model<'a>, lifetime: &SessionLifetime<'_>) -> Vec<Delivery<'a>> {
    let mut deliveries = Vec::new();
    let mut firsts: BTreeMap<(MessageId, bool), RecordIndex> = BTreeMap::new();
    let mut exchanges: BTreeMap<u16, DeliveryExchange> = BTreeMap::new();
    let mut seen_on: BTreeSet<(ConnId, u16, Option<MessageId>)> = BTreeSet::new();
    for index in model.indexes_of(lifetime) {
        match &model.record(index).kind {
            // Skip `$SYS` messages, which no client has published.
            EventKind::Received { packet: Packet::Publish(publish), .. } if publish.is_report() => {}
            EventKind::Received { client, conn, packet: Packet::Publish(publish) } => {
                let tag = publish.tag();
                let first = tag.map(|tag| *firsts.entry((tag, publish.retain)).or_insert(index));
                let open = exchanges.get(&publish.id).filter(|_| publish.qos != QoS::AtMostOnce);
                // A PUBLISH is a resend if it comes on a new connection, or if DUP says so.
                let resend = open.filter(|exchange| {
                    let elsewhere = !seen_on.contains(&(*conn, publish.id, tag));
                    exchange.tag == tag && (elsewhere || publish.dup) && exchange.over_on != Some(*conn)
                });
                let copy = match (resend, first) {
                    (Some(exchange), _) => DeliveryKind::Resend { of: exchange.index },
                    (None, Some(first)) if first != index => DeliveryKind::Further { of: first },
                    _ => DeliveryKind::First,
                };
                if publish.qos != QoS::AtMostOnce {
                    let began = match copy {
                        DeliveryKind::Resend { of } => of,
                        DeliveryKind::First | DeliveryKind::Further { .. } => index,
                    };
                    exchanges.insert(publish.id, DeliveryExchange { tag, index: began, over_on: None });
                    seen_on.insert((*conn, publish.id, tag));
                }
                let (conn, client, retained) = (*conn, *client, publish.retain);
                deliveries.push(Delivery { index, conn, client, publish, tag, copy, retained });
            }
            EventKind::Sent { conn, packet: Packet::PubAck(ack) | Packet::PubComp(ack), .. } => {
                if let Some(exchange) = exchanges.get_mut(&ack.id) {
                    exchange.over_on = Some(*conn);
                }
            }
            _ => {}
        }
    }
    deliveries
}
