//! The log operations with which a backup is loaded into a shard.
//!
//! ```text
//!   Empty ──Begin──► Loading ──Finish──► Finished
//!     ▲               │   ▲
//!     └─────Abort─────┘   └── Load
//! ```
//!
//! A loading shard refuses clients, and counts the items that it has applied. Every operation is
//! idempotent, so an interrupted restore continues after the counted items.

use super::record::{DeliveryBackup, ITEM_BYTES, SessionBackup, WillBackup, subscription_bytes};
use crate::base::ids::{QueuePos, SessionId};
use crate::message::Message;
use crate::shard::session::read_rules::ReadRules;
use crate::shard::session::subscription::Subscription;
use crate::shard::shard_set::ShardSet;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// A step of a restore. `backup` is the ID of the backup. The variant order is part of the on-disk
/// format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are described with their variants")]
pub enum RestoreOp {
    /// Changes nothing, and reports the status.
    Query,
    /// Starts loading if the shard has no durable sessions and no retained messages. Closes its
    /// clean sessions.
    Begin { backup: u64 },
    /// Undoes `Begin`, unless items have been loaded.
    Abort { backup: u64 },
    /// Applies the items that the shard has not applied yet. `first` is the number of items that
    /// precede them.
    Load { backup: u64, first: u64, items: Vec<RestoreItem> },
    /// Accepts clients again.
    Finish { backup: u64 },
}

/// One change that a restore makes to a shard. Sessions are named by their new IDs. A message's
/// `expires_at` is its remaining lifetime in milliseconds, because the clocks of shards differ. The
/// variant order is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are described with their variants")]
pub enum RestoreItem {
    /// Creates a disconnected session on its home shard; `Timers` adds its will message and expiry later. The
    /// shards in `consuming` have a queue for the session.
    Session { session: Box<SessionBackup>, consuming: ShardSet },
    /// Creates the queue and routes of a session whose home is another shard.
    SessionState {
        session: SessionId,
        client_id: ByteString,
        routes: Vec<(TopicFilter, Subscription)>,
        read_rules: Option<Rc<ReadRules>>,
    },
    /// Appends a message to queues. If `keeps_positions` is set, each delivery keeps its position,
    /// and therefore its packet identifier.
    Queued { message: Rc<Message>, deliveries: Vec<DeliveryBackup>, keeps_positions: bool },
    /// Appends a QoS 2 delivery that awaits only PUBREL and PUBCOMP.
    Release { session: SessionId, position: QueuePos },
    /// Stores a retained message without delivering it.
    Retained(Rc<Message>),
    /// Assigns a message to a member of the shared subscription `group`.
    Reassigned { message: Rc<Message>, group: Rc<TopicFilter> },
    /// Starts a session's expiry interval, and the delay of its will.
    Timers { session: SessionId, expires_in_ms: Option<u64>, will: Option<(WillBackup, u64)> },
    /// Publishes a will.
    Will(WillBackup),
}

/// The progress of a restore in one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreProgress {
    /// The ID of the backup.
    pub backup: u64,
    /// The ID of the first restored session. Later ones have consecutive IDs.
    pub first_session: SessionId,
    /// The number of items applied.
    pub items: u64,
    /// Whether the shard accepts clients again.
    pub is_finished: bool,
}

/// A shard's state after a [`RestoreOp`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreStatus {
    /// The latest restore, if there was one.
    pub progress: Option<RestoreProgress>,
    /// The number of durable sessions. Counted only for `Query` and `Begin`.
    pub sessions: u64,
    /// The number of retained messages outside `$SYS`. Counted only for `Query` and `Begin`.
    pub retained: u64,
}

impl RestoreItem {
    /// The approximate encoded size.
    pub(crate) fn bytes(&self) -> u64 {
        ITEM_BYTES
            + match self {
                RestoreItem::Session { session, .. } => session.bytes(),
                RestoreItem::SessionState { client_id, routes, .. } => {
                    client_id.len() as u64 + subscription_bytes(routes)
                }
                RestoreItem::Queued { message, deliveries, .. } => {
                    message.size() + ITEM_BYTES * deliveries.len() as u64
                }
                RestoreItem::Retained(message)
                | RestoreItem::Reassigned { message, .. }
                | RestoreItem::Will(WillBackup { message, .. })
                | RestoreItem::Timers { will: Some((WillBackup { message, .. }, _)), .. } => message.size(),
                RestoreItem::Release { .. } | RestoreItem::Timers { will: None, .. } => 0,
            }
    }
}
