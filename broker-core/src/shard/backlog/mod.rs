//! The parts of a shard that keep long queues out of memory. See `docs/internals/backlog.md`.
//!
//! Sealing messages into a segment is deterministic, and applying an entry never needs the content
//! of a sealed message. So replicas agree, whichever segments they have written or cached.

mod expiries;
mod index;
mod page_cache;
pub(crate) mod probe;
pub(crate) mod segment;
pub(crate) mod segments;
#[cfg(test)]
mod tests;

use crate::base::backlog_policy::BacklogPolicy;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Offset, QueuePos, SessionId};
use crate::message::Message;
use crate::wal::message_files::SegmentId;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// A message in memory, with the number of queues and retained topics that refer to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredMessage {
    pub(super) message: Rc<Message>,
    pub(super) references: u32,
}

/// Messages with their offsets, in ascending order.
pub(crate) type MessagesByOffset = Vec<(Offset, Rc<Message>)>;

/// An operation that a shard's leader proposes. The variant order is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum BacklogOp {
    /// Sets the policy for subsequent entries. The first such entry enables segments.
    SetPolicy(BacklogPolicy),
    /// Replaces a sparse segment by a segment of its remaining messages.
    Compact(SegmentId, MessagesByOffset),
    /// Replaces the sorted list of sessions whose queues, summed over all shards, have reached their limit.
    SetFullSessions(Vec<SessionId>),
    /// Raises a federated node to feature level 4 without enabling a queue for each shared subscription. Such
    /// a node forwards shared messages to its peers and migrates them with sessions, so the messages must
    /// stay assigned to a member and in memory.
    ForgoGroupQueues,
    /// Drops the expired messages in these parts of queues, unless they may have been sent.
    DropExpired(Vec<QueueRange>),
}

impl BacklogOp {
    /// The feature level required to apply this operation.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            BacklogOp::SetPolicy(policy) => policy.level(),
            BacklogOp::Compact(..) => FeatureLevel::MESSAGE_SEGMENTS,
            BacklogOp::SetFullSessions(_) => FeatureLevel::DISK_BUDGET,
            BacklogOp::ForgoGroupQueues => FeatureLevel::GROUP_QUEUES,
            BacklogOp::DropExpired(_) => FeatureLevel::EAGER_EXPIRY,
        }
    }
}

/// The positions `from..to` of a session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRange {
    pub(super) session: SessionId,
    pub(super) from: QueuePos,
    pub(super) to: QueuePos,
}

/// The result of looking up a message that may be sealed.
pub(crate) enum MessageLookup {
    Found(Rc<Message>),
    /// The message's page has been requested.
    Loading,
    /// The message is not stored any more.
    Gone,
}

/// The message's `size` plus a fixed overhead, as counted against the byte limits of a [`BacklogPolicy`].
pub(crate) fn weight(size: u64) -> u64 {
    size + 64
}
