//! The internal connection through which this node's copy of the archive reads its queue.

use super::{Node, SharedNode};
use crate::transport::Stream;
use broker_core::codec::packet::Ack;
use broker_core::codec::{self, Framer, PACKET_BYTES_MAX, Packet, ReasonCode, Version};
use broker_core::ids::{ConnId, NodeId, PacketId, SessionId, ShardId};
use broker_core::internal::archive::{ArchiveDelivery, ArchiveHandle};
use broker_core::{Input, TopicFilter};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};

/// The output of the core for the open connection.
#[derive(Debug)]
pub(super) struct ArchiveInbox {
    conn: ConnId,
    bytes: Vec<Bytes>,
    deliveries: Vec<ArchiveDelivery>,
    is_closed: bool,
    waker: Waker,
}

/// The events since the last poll. The packets precede the deliveries.
#[derive(Debug, Default)]
pub struct ReceivedEvents {
    pub packets: Vec<Packet>,
    pub deliveries: Vec<ArchiveDelivery>,
    pub is_closed: bool,
}

/// The connection, which ends when it is dropped. A node has at most one.
pub struct ArchiveConnection<S: Stream> {
    node: SharedNode<S>,
    conn: ConnId,
    framer: Framer,
}

impl<S: Stream> ArchiveConnection<S> {
    /// Attaches to this node's session. Returns `None` if the node is stopping.
    pub fn open(shared: &SharedNode<S>) -> Option<Self> {
        let node = &mut *shared.borrow_mut();
        assert!(node.archive.is_none(), "the previous connection has been dropped");
        node.last_conn = node.last_conn.next();
        let conn = node.last_conn;
        ArchiveHandle::of(&mut *node.broker)?.open(node.clock.now(), conn).then_some(())?;
        let (bytes, deliveries, waker) = (Vec::new(), Vec::new(), Waker::noop().clone());
        node.archive = Some(ArchiveInbox { conn, bytes, deliveries, is_closed: false, waker });
        node.schedule_turn();
        Some(ArchiveConnection { node: shared.clone(), conn, framer: Framer::new(PACKET_BYTES_MAX) })
    }

    /// The session, from the CONNACK on.
    pub fn session(&self) -> Option<SessionId> {
        ArchiveHandle::of(&mut *self.node.borrow_mut().broker)?.session(self.conn)
    }

    pub fn poll(&mut self, context: &Context<'_>) -> Poll<ReceivedEvents> {
        let mut node = self.node.borrow_mut();
        let inbox = node.archive.as_mut().expect("only the connection removes its inbox");
        if inbox.bytes.is_empty() && inbox.deliveries.is_empty() && !inbox.is_closed {
            inbox.waker.clone_from(context.waker());
            return Poll::Pending;
        }
        let deliveries = std::mem::take(&mut inbox.deliveries);
        let mut received = ReceivedEvents { packets: Vec::new(), deliveries, is_closed: inbox.is_closed };
        for bytes in std::mem::take(&mut inbox.bytes) {
            node.on_sent(self.conn, bytes.len());
            self.framer.push(bytes);
        }
        while let Some(frame) = self.framer.next_frame().expect("the core sends valid frames") {
            received.packets.push(codec::decode(Version::V5, frame).expect("the core sends valid packets"));
        }
        Poll::Ready(received)
    }

    pub fn send(&self, packets: impl IntoIterator<Item = Packet>) {
        let mut bytes = BytesMut::new();
        packets.into_iter().for_each(|packet| codec::encode(Version::V5, &packet, &mut bytes));
        self.node.borrow_mut().on_received(self.conn, bytes.freeze());
    }

    /// Acknowledges the deliveries `ids`, whose messages have a total size of `bytes`.
    pub fn acknowledge(&self, ids: Vec<PacketId>, bytes: u64) {
        if let Some(port) = ArchiveHandle::of(&mut *self.node.borrow_mut().broker) {
            port.release(self.conn, bytes);
        }
        self.send(ids.into_iter().map(|id| Packet::PubAck(Ack::new(id, ReasonCode::Success))));
    }
}

impl<S: Stream> Drop for ArchiveConnection<S> {
    fn drop(&mut self) {
        // This fails only while the whole runtime is being dropped.
        if let Ok(mut node) = self.node.try_borrow_mut()
            && node.archive.take().is_some_and(|inbox| !inbox.is_closed)
        {
            node.handle(Input::ClientClosed { conn: self.conn });
        }
    }
}

impl<S: Stream> Node<S> {
    /// The shards in which any of `filters` can match.
    pub fn shards_of(&mut self, filters: &[TopicFilter]) -> Vec<ShardId> {
        ArchiveHandle::of(&mut *self.broker).map(|port| port.shards_of(filters)).unwrap_or_default()
    }

    /// See [`ArchiveHandle::queues`].
    pub fn archive_queues(&mut self) -> BTreeMap<NodeId, (u64, u64)> {
        ArchiveHandle::of(&mut *self.broker).map(ArchiveHandle::queues).unwrap_or_default()
    }

    /// The space that the log has for new messages.
    pub fn unreserved_disk_bytes(&self) -> u64 {
        self.disk_space.bytes.saturating_sub(self.disk_space.reserve)
    }

    /// Passes bytes, or else the end of the connection, to the archive if `conn` is its connection.
    pub(super) fn send_to_archive(&mut self, conn: ConnId, bytes: Option<Bytes>) {
        if let Some(inbox) = self.archive.as_mut().filter(|inbox| inbox.conn == conn) {
            inbox.is_closed |= bytes.is_none();
            inbox.bytes.extend(bytes);
            inbox.waker.wake_by_ref();
        }
    }

    pub(super) fn collect_archive_deliveries(&mut self) {
        if let Some(inbox) = &mut self.archive
            && let Some(port) = ArchiveHandle::of(&mut *self.broker)
        {
            inbox.deliveries.append(&mut port.take_deliveries());
            if !inbox.deliveries.is_empty() {
                inbox.waker.wake_by_ref();
            }
        }
    }
}
