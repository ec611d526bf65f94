//! The requests of one connection, paired with their responses, and the protocol violations of its
//! client.

use crate::model::{Conn, Model, RecordIndex};
use broker_core::TopicFilter;
use bytestring::ByteString;
use sim::history::{EventKind, Packet, Publish, QoS};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(super) const QUOTA_EXCEEDED: u8 = 0x97;

/// A PUBLISH, PUBREL, SUBSCRIBE or UNSUBSCRIBE of the client.
pub(super) struct RequestExchange<'a> {
    pub(super) sent: RecordIndex,
    pub(super) request: &'a Packet,
    /// The PUBACK, PUBREC, PUBCOMP, SUBACK or UNSUBACK. A QoS 0 publish never has one.
    pub(super) response: Option<(RecordIndex, &'a Packet)>,
}

impl<'a> RequestExchange<'a> {
    pub(super) fn publish(&self) -> Option<&'a Publish> {
        match self.request {
            Packet::Publish(publish) => Some(publish),
            _ => None,
        }
    }

    /// Whether the response refused a publish.
    pub(super) fn is_refused(&self) -> bool {
        matches!(self.response, Some((_, Packet::PubAck(ack) | Packet::PubRec(ack))) if ack.is_error())
    }
}

/// The packet type that must be sent in response to a request or a delivery.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ExpectedResponse {
    PubAck,
    PubRec,
    PubComp,
    SubAck,
    UnsubAck,
}

/// The traffic of one connection.
#[derive(Default)]
pub(super) struct ConnectionExchanges<'a> {
    /// The client's requests with their responses, in the order of sending.
    pub(super) list: Vec<RequestExchange<'a>>,
    /// The packet identifiers that the client acknowledged although the broker awaited no such
    /// acknowledgement.
    pub(super) unsolicited: BTreeSet<u16>,
    /// The largest number of QoS 1 and 2 publishes that the client had in flight.
    pub(super) in_flight_max: usize,
    /// Whether the client sent a second CONNECT, or an AUTH that answered no challenge from the broker.
    pub(super) has_misplaced_packet: bool,
}

impl<'a> ConnectionExchanges<'a> {
    pub(super) fn of(model: &Model<'a>, conn: &Conn<'a>) -> Self {
        let mut exchanges = ConnectionExchanges::default();
        let mut requests: BTreeMap<(ExpectedResponse, u16), VecDeque<usize>> = BTreeMap::new();
        let mut deliveries: BTreeMap<(ExpectedResponse, u16), usize> = BTreeMap::new();
        let mut in_flight: Vec<u16> = Vec::new();
        let (mut was_challenged, mut awaits_auth) = (false, false);
        for &index in &conn.indexes {
            match &model.record(index).kind {
                EventKind::Sent { packet, .. } => {
                    if let Some(key) = awaited(packet) {
                        requests.entry(key).or_default().push_back(exchanges.list.len());
                    }
                    if awaited(packet).is_some() || matches!(packet, Packet::Publish(_)) {
                        exchanges.list.push(RequestExchange { sent: index, request: packet, response: None });
                    }
                    if let Some(key) = answered(packet) {
                        match deliveries.get_mut(&key).filter(|count| **count > 0) {
                            Some(count) => *count -= 1,
                            None => _ = exchanges.unsolicited.insert(key.1),
                        }
                    }
                    match packet {
                        Packet::Publish(publish) if publish.qos != QoS::AtMostOnce => {
                            in_flight.push(publish.id);
                        }
                        Packet::Connect(_) if conn.connect.is_some_and(|(first, ..)| first == index) => {}
                        Packet::Auth { .. } if was_challenged && !awaits_auth => awaits_auth = true,
                        Packet::Connect(_) | Packet::Auth { .. } => exchanges.has_misplaced_packet = true,
                        _ => {}
                    }
                    exchanges.in_flight_max = exchanges.in_flight_max.max(in_flight.len());
                }
                EventKind::Received { packet, .. } => {
                    was_challenged |= matches!(packet, Packet::Auth { .. });
                    awaits_auth &= !matches!(packet, Packet::Auth { .. } | Packet::ConnAck(_));
                    if let Some(key) = awaited(packet) {
                        *deliveries.entry(key).or_default() += 1;
                    }
                    let Some(key) = answered(packet) else { continue };
                    let Some(nth) = requests.get_mut(&key).and_then(VecDeque::pop_front) else { continue };
                    exchanges.list[nth].response = Some((index, packet));
                    let frees_quota = matches!(key.0, ExpectedResponse::PubAck | ExpectedResponse::PubComp)
                        || exchanges.list[nth].is_refused();
                    if let Some(position) = in_flight.iter().position(|id| frees_quota && *id == key.1) {
                        in_flight.swap_remove(position);
                    }
                }
                _ => {}
            }
        }
        exchanges
    }

    /// The publishes without a response.
    pub(super) fn unanswered_publishes(&self) -> impl Iterator<Item = (RecordIndex, &'a Publish)> {
        let unanswered = self.list.iter().filter(|exchange| exchange.response.is_none());
        unanswered.filter_map(|exchange| Some((exchange.sent, exchange.publish()?)))
    }

    /// The filters of the SUBSCRIBE and UNSUBSCRIBE requests without a response.
    pub(super) fn unanswered_filters(&self) -> impl Iterator<Item = &'a ByteString> {
        let unanswered = self.list.iter().filter(|exchange| exchange.response.is_none());
        unanswered.flat_map(|exchange| match exchange.request {
            Packet::Subscribe(subscribe) => subscribe.filters.iter().map(|options| &options.filter).collect(),
            Packet::Unsubscribe(unsubscribe) => unsubscribe.filters.iter().collect(),
            _ => Vec::new(),
        })
    }
}

/// Parses a filter. `$queue/FILTER` is a shared subscription.
pub(super) fn parse_filter(text: &ByteString) -> Option<TopicFilter> {
    let shared =
        text.strip_prefix("$queue/").map(|filter| ByteString::from(format!("$share/$queue/{filter}")));
    TopicFilter::parse(shared.as_ref().unwrap_or(text)).ok()
}

/// An upper bound on the size of a PUBLISH packet without subscription identifiers.
pub(super) fn packet_bytes(publish: &Publish) -> u64 {
    // The bytes for the fixed header, the topic and property lengths, the packet identifier, the expiry
    // interval and a topic alias.
    const FRAMING: usize = 4 + 2 + 2 + 2 + 5 + 3;
    let user = publish.user_properties.iter().map(|(name, value)| 5 + name.len() + value.len());
    let response = publish.response_topic.as_ref().map_or(0, |topic| 3 + topic.len());
    let correlation = publish.correlation.as_ref().map_or(0, |data| 3 + data.len());
    let content_type = publish.content_type.as_ref().map_or(0, |text| 3 + text.len());
    let format = publish.payload_is_utf8.map_or(0, |_| 2);
    let properties = user.sum::<usize>() + response + correlation + content_type + format;
    (FRAMING + publish.topic.len() + publish.payload.len() + properties) as u64
}

/// The type and packet identifier of the response that `packet` requires, if any.
fn awaited(packet: &Packet) -> Option<(ExpectedResponse, u16)> {
    match packet {
        Packet::Publish(publish) if publish.qos == QoS::AtLeastOnce => {
            Some((ExpectedResponse::PubAck, publish.id))
        }
        Packet::Publish(publish) if publish.qos == QoS::ExactlyOnce => {
            Some((ExpectedResponse::PubRec, publish.id))
        }
        Packet::PubRel(ack) => Some((ExpectedResponse::PubComp, ack.id)),
        Packet::Subscribe(subscribe) => Some((ExpectedResponse::SubAck, subscribe.id)),
        Packet::Unsubscribe(unsubscribe) => Some((ExpectedResponse::UnsubAck, unsubscribe.id)),
        _ => None,
    }
}

/// The type and packet identifier of `packet`, if it is a response.
fn answered(packet: &Packet) -> Option<(ExpectedResponse, u16)> {
    match packet {
        Packet::PubAck(ack) => Some((ExpectedResponse::PubAck, ack.id)),
        Packet::PubRec(ack) => Some((ExpectedResponse::PubRec, ack.id)),
        Packet::PubComp(ack) => Some((ExpectedResponse::PubComp, ack.id)),
        Packet::SubAck(granted) => Some((ExpectedResponse::SubAck, granted.id)),
        Packet::UnsubAck(granted) => Some((ExpectedResponse::UnsubAck, granted.id)),
        _ => None,
    }
}
