//! The internal connection that feeds this node's copy of the archive. See `docs/internals/archive.md`.
//!
//! The driver subscribes and acknowledges with MQTT packets. It gets the messages as [`ArchiveDelivery`] values,
//! because a PUBLISH has no place for their offsets.

use super::Gateway;
use crate::base::ids::{ConnId, Offset, PacketId, QueuePos, ShardId};
use crate::message::Message;

/// No further message is delivered while this many bytes are unacknowledged.
const UNACKNOWLEDGED_BYTES_MAX: u64 = 4 << 20;

/// A queued message of the archive's session.
#[derive(Clone, Debug)]
pub struct ArchiveDelivery {
    /// The identifier for the PUBACK.
    pub id: PacketId,
    /// The shard of the queue.
    pub shard: ShardId,
    /// The position in the queue.
    pub position: QueuePos,
    /// The message's number in its shard, which is the same in all queues.
    pub offset: Offset,
    /// A reading, the notice of a gap, or the marker of a barrier.
    pub message: Message,
}

/// The deliveries of the latest archive connection.
#[derive(Debug, Default)]
pub(super) struct ArchiveOutbox {
    deliveries: Vec<ArchiveDelivery>,
    unacknowledged_bytes: u64,
}

impl ArchiveOutbox {
    pub(super) fn has_space(&self) -> bool {
        self.unacknowledged_bytes < UNACKNOWLEDGED_BYTES_MAX
    }

    /// Hands a message to the driver, without the properties that no subscriber gets.
    pub(super) fn push(&mut self, mut delivery: ArchiveDelivery) {
        if let Some(message) = delivery.message.without_reserved(true, false) {
            delivery.message = message;
        }
        self.unacknowledged_bytes += delivery.message.size();
        self.deliveries.push(delivery);
    }
}

impl Gateway {
    pub(crate) fn take_archive_deliveries(&mut self) -> Vec<ArchiveDelivery> {
        std::mem::take(&mut self.shared.archive.deliveries)
    }

    /// Frees the space of stored messages with a total [size](Message::size) of `bytes`.
    pub(crate) fn release_archive_bytes(&mut self, id: ConnId, bytes: u64) {
        if let Some(client) = self.client(id) {
            client.shared.archive.unacknowledged_bytes -= bytes;
        }
    }
}
