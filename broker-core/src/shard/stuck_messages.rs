//! The messages on which sessions are stuck.
//!
//! A client that closes its connection on a message gets that message first on its next connection, so
//! nothing behind it is ever delivered. Only the gateway knows the order in which it has sent the messages of
//! several shards. It names the message, and the message's shard counts the reports of all gateways.

use super::queue::{Queue, QueueSlot};
use crate::base::ids::{QueuePos, SessionId, ShardId};
use crate::message::Message;
use serde::{Deserialize, Serialize};

/// The last message of a queue at which a connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StuckMessageRecord {
    pub(super) position: QueuePos,
    pub(super) closes: u32,
    /// Whether the message is to be removed when the current connection ends.
    pub(super) is_skipped: bool,
}

impl StuckMessageRecord {
    /// Whether the message is still unacknowledged. Delivery does not update the records.
    pub(super) fn is_current(&self, queue: &Queue) -> bool {
        matches!(queue.get(self.position), Some(QueueSlot::Waiting(_)))
    }
}

/// Identifies a message in a session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedMessageId {
    pub(crate) shard: ShardId,
    pub(crate) session: SessionId,
    pub(crate) position: QueuePos,
}

/// A retransmitted message at which a client's connection has ended.
#[derive(Clone, Copy, Debug)]
pub struct StuckMessage<'s> {
    /// The client identifier.
    pub client: &'s str,
    /// The place of the message.
    pub id: QueuedMessageId,
    /// The number of connections that have ended at a retransmission of the message.
    pub closes: u32,
    /// Whether an administrator has skipped the message, which takes effect when the connection ends.
    pub is_skipped: bool,
    /// The message; `None` while it is being read from disk.
    pub message: Option<&'s Message>,
}

impl StuckMessage<'_> {
    /// Whether the message is taken to block its session. One close can be a coincidence.
    pub fn is_blocking(&self) -> bool {
        self.closes >= 2 && !self.is_skipped
    }
}
