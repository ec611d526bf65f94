//! The output of the internal connection that feeds this node's copy of the archive. See `docs/internals/archive.md`.

use crate::base::ids::{ConnId, Offset, PacketId, QueuePos, ShardId};
use crate::base::limits::Limits;
use crate::codec::ReasonCode;
use crate::message::Message;
use crate::message::recording::BARRIER_TOPIC;

/// No further message is delivered while this many are unacknowledged, or this many bytes. A commit is due at half of
/// either, so that the other half arrives during its sync.
pub(super) const WINDOW_MESSAGES: u16 = 1_024;
const WINDOW_BYTES: u64 = 4 << 20;

/// A queued message of the archive's session.
#[derive(Clone, Debug)]
pub(crate) struct ArchiveDelivery {
    /// The identifier for the acknowledgement.
    pub(crate) id: PacketId,
    /// The shard of the queue.
    pub(crate) shard: ShardId,
    /// The position in the queue.
    pub(crate) position: QueuePos,
    /// The message's number in its shard, which is the same in all queues.
    pub(crate) offset: Offset,
    /// A reading, the notice of a gap, or the marker of a barrier.
    pub(crate) message: Message,
}

impl ArchiveDelivery {
    /// The token of the barrier, if this is a marker.
    pub(crate) fn barrier_token(&self) -> Option<u64> {
        let token =
            self.message.payload[..].try_into().ok().filter(|_| self.message.topic.as_str() == BARRIER_TOPIC);
        token.map(u64::from_le_bytes)
    }
}

/// The output of the latest archive connection.
#[derive(Debug, Default)]
pub(crate) struct ArchiveOutbox {
    conn: Option<ConnId>,
    /// The reason codes of each SUBACK and UNSUBACK.
    responses: Vec<Vec<ReasonCode>>,
    deliveries: Vec<ArchiveDelivery>,
    /// The size of `deliveries`.
    bytes: u64,
    pub(super) unacknowledged_bytes: u64,
    is_urgent: bool,
    has_news: bool,
}

impl ArchiveOutbox {
    /// Drops the output of the previous connection, which may still be closing.
    pub(super) fn reset(&mut self, conn: ConnId) {
        *self = ArchiveOutbox { conn: Some(conn), ..ArchiveOutbox::default() };
    }

    pub(super) fn has_space(&self, conn: ConnId) -> bool {
        self.conn != Some(conn) || self.unacknowledged_bytes < WINDOW_BYTES
    }

    /// Adds a message, without the properties that no subscriber gets.
    pub(super) fn push(&mut self, conn: ConnId, mut delivery: ArchiveDelivery, limits: &Limits) {
        if self.conn != Some(conn) {
            return;
        }
        if let Some(message) = delivery.message.without_reserved(true, false) {
            delivery.message = message;
        }
        self.bytes += delivery.message.size();
        self.unacknowledged_bytes += delivery.message.size();
        let is_urgent = delivery.barrier_token().is_some()
            || self.deliveries.len() + 1
                >= limits.queue_messages_max.min(WINDOW_MESSAGES.into()) as usize / 2
            || self.bytes >= limits.queue_bytes_max.min(WINDOW_BYTES) / 2;
        self.has_news |= self.deliveries.is_empty() || (is_urgent && !self.is_urgent);
        self.is_urgent |= is_urgent;
        self.deliveries.push(delivery);
    }

    pub(super) fn push_response(&mut self, conn: ConnId, reasons: Vec<ReasonCode>) {
        if self.conn == Some(conn) {
            self.responses.push(reasons);
            self.has_news = true;
        }
    }

    /// Whether a response or a first delivery has arrived since the last call, or the deliveries have become urgent.
    pub(crate) fn take_has_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    pub(crate) fn take_responses(&mut self) -> Vec<Vec<ReasonCode>> {
        std::mem::take(&mut self.responses)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.deliveries.is_empty()
    }

    /// Whether a barrier waits for the deliveries, or they take half of the window or of the queue.
    pub(crate) fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Takes the deliveries, with their size.
    pub(crate) fn take_deliveries(&mut self) -> (Vec<ArchiveDelivery>, u64) {
        self.is_urgent = false;
        (std::mem::take(&mut self.deliveries), std::mem::take(&mut self.bytes))
    }
}
