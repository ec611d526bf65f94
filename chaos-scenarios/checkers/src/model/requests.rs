//! The requests on a connection, paired with their answers.

use super::{Conn, Model, RecordIndex};
use sim::history::{EventKind, Packet, QoS};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A packet that the broker must answer, with its packet identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequestKind {
    Connect,
    Publish(u16),
    Release(u16),
    /// A PUBREC, which the broker answers with PUBREL.
    Receipt(u16),
    Subscribe(u16),
    Unsubscribe(u16),
    Ping,
}

impl RequestKind {
    /// The kind of request, if a client's `packet` requires a response.
    pub(crate) fn sent(packet: &Packet) -> Option<Self> {
        match packet {
            Packet::Connect(_) => Some(RequestKind::Connect),
            Packet::Publish(publish) if publish.id != 0 => Some(RequestKind::Publish(publish.id)),
            Packet::PubRel(release) => Some(RequestKind::Release(release.id)),
            Packet::PubRec(ack) if !ack.is_error() => Some(RequestKind::Receipt(ack.id)),
            Packet::Subscribe(subscribe) => Some(RequestKind::Subscribe(subscribe.id)),
            Packet::Unsubscribe(unsubscribe) => Some(RequestKind::Unsubscribe(unsubscribe.id)),
            Packet::PingReq => Some(RequestKind::Ping),
            _ => None,
        }
    }

    /// The kind of request that the broker's `packet` responds to.
    pub(crate) fn answered_by(packet: &Packet) -> Option<Self> {
        match packet {
            Packet::ConnAck(_) => Some(RequestKind::Connect),
            Packet::PubAck(ack) | Packet::PubRec(ack) => Some(RequestKind::Publish(ack.id)),
            Packet::PubComp(ack) => Some(RequestKind::Release(ack.id)),
            Packet::PubRel(release) => Some(RequestKind::Receipt(release.id)),
            Packet::SubAck(granted) => Some(RequestKind::Subscribe(granted.id)),
            Packet::UnsubAck(granted) => Some(RequestKind::Unsubscribe(granted.id)),
            Packet::PingResp => Some(RequestKind::Ping),
            _ => None,
        }
    }
}

impl fmt::Display for RequestKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RequestKind::Connect => write!(f, "CONNECT"),
            RequestKind::Publish(id) => write!(f, "PUBLISH {id}"),
            RequestKind::Release(id) => write!(f, "PUBREL {id}"),
            RequestKind::Receipt(id) => write!(f, "PUBREC {id}"),
            RequestKind::Subscribe(id) => write!(f, "SUBSCRIBE {id}"),
            RequestKind::Unsubscribe(id) => write!(f, "UNSUBSCRIBE {id}"),
            RequestKind::Ping => write!(f, "PINGREQ"),
        }
    }
}

/// A request and its answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(crate) kind: RequestKind,
    pub(crate) sent: RecordIndex,
    pub(crate) answered: Option<RecordIndex>,
}

/// The requests on `conn`, in the order of sending. A repeated request counts once until it is answered.
/// A PUBREC counts only if it answers a PUBLISH on this connection.
pub(crate) fn of(model: &Model<'_>, conn: &Conn<'_>) -> Vec<Request> {
    let mut requests: Vec<Request> = Vec::new();
    let mut pending: BTreeMap<RequestKind, usize> = BTreeMap::new();
    let mut delivered: BTreeSet<u16> = BTreeSet::new();
    for &index in &conn.indexes {
        match &model.record(index).kind {
            EventKind::Sent { packet, .. } => match RequestKind::sent(packet) {
                Some(RequestKind::Receipt(id)) if !delivered.remove(&id) => {}
                Some(kind) => {
                    pending.entry(kind).or_insert_with(|| {
                        requests.push(Request { kind, sent: index, answered: None });
                        requests.len() - 1
                    });
                }
                None => {}
            },
            EventKind::Received { packet: Packet::Publish(publish), .. }
                if publish.qos == QoS::ExactlyOnce =>
            {
                delivered.insert(publish.id);
            }
            EventKind::Received { packet, .. } => {
                if let Some(nth) = RequestKind::answered_by(packet).and_then(|kind| pending.remove(&kind)) {
                    requests[nth].answered = Some(index);
                }
            }
            _ => {}
        }
    }
    requests
}
