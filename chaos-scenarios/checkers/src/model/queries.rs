//! Look-ups in the history that many checkers need.

use super::{Conn, Model, RecordIndex, SessionLifetime};
use broker_core::event::Event;
use broker_core::ids::NodeId;
use sim::history::{EventKind, MessageId, Packet};
use std::ops::Range;

impl<'a> Model<'a> {
    /// The packets that the client sent on `conn`, in order.
    pub(crate) fn sent_on(&self, conn: &Conn<'_>) -> impl Iterator<Item = (RecordIndex, &'a Packet)> {
        conn.indexes.iter().filter_map(move |&index| match &self.record(index).kind {
            EventKind::Sent { packet, .. } => Some((index, packet)),
            _ => None,
        })
    }

    /// The packets that the client received on `conn`, in order.
    pub(crate) fn received_on(
        &self,
        conn: &Conn<'_>,
    ) -> impl DoubleEndedIterator<Item = (RecordIndex, &'a Packet)> {
        conn.indexes.iter().filter_map(move |&index| match &self.record(index).kind {
            EventKind::Received { packet, .. } => Some((index, packet)),
            _ => None,
        })
    }

    /// The events that the nodes recorded, in order.
    pub(crate) fn events(
        &self,
    ) -> impl DoubleEndedIterator<Item = (RecordIndex, NodeId, &'a Event)> + use<'a> {
        self.history.records.iter().enumerate().filter_map(|(index, record)| match &record.kind {
            EventKind::Broker { node, event } => Some((index, *node, event)),
            _ => None,
        })
    }

    /// The connections with `client_id`, in the order of their CONNECT.
    pub(crate) fn conns_of<'m>(
        &'m self,
        client_id: &str,
    ) -> impl DoubleEndedIterator<Item = &'m Conn<'a>> + Clone + use<'m, 'a> {
        self.by_client_id.get(client_id).into_iter().flatten().map(move |id| &self.conns[id])
    }

    /// The connections with the client identifier of `conn`, itself included, in the order of their CONNECT.
    pub(crate) fn namesakes<'m>(
        &'m self,
        conn: &Conn<'_>,
    ) -> impl DoubleEndedIterator<Item = &'m Conn<'a>> + Clone + use<'m, 'a> {
        let list = conn.client_id().and_then(|client_id| self.by_client_id.get(client_id));
        list.into_iter().flatten().map(move |id| &self.conns[id])
    }

    /// The other connections with the client identifier of `conn`, in the order of their CONNECT.
    pub(crate) fn rivals<'m>(&'m self, conn: &Conn<'_>) -> impl Iterator<Item = &'m Conn<'a>> + use<'m, 'a> {
        let own = conn.id;
        self.namesakes(conn).filter(move |other| other.id != own)
    }

    /// Whether a node recorded, within `indexes`, the end of a session with the client identifier of `conn`.
    pub(crate) fn session_ended_within(&self, conn: &Conn<'_>, indexes: Range<RecordIndex>) -> bool {
        self.history.records[indexes].iter().any(|record| match &record.kind {
            EventKind::Broker { event: Event::SessionEnded { client_id, .. }, .. } => {
                conn.client_id() == Some(client_id.as_ref())
            }
            _ => false,
        })
    }

    /// The last connection of a session lifetime.
    pub(crate) fn last_conn(&self, lifetime: &SessionLifetime<'_>) -> &Conn<'a> {
        &self.conns[lifetime.conns.last().expect("a session lifetime has a connection")]
    }

    /// The record at which any client first received the message `tag`.
    pub(crate) fn first_delivery(&self, tag: MessageId) -> Option<RecordIndex> {
        self.deliveries.iter().flatten().filter(|it| it.tag == Some(tag)).map(|it| it.index).min()
    }
}
