//! A replica's state for deferring syncs. `deferred_sync` has the decisions.

use super::message::RaftMessage;
use crate::base::ids::NodeId;
use crate::base::time::Instant;
use raft::eraftpb::Message;

#[derive(Debug, Default)]
pub(super) struct DeferredSyncs {
    pub(super) is_enabled: bool,
    /// Whether the message that is being handled allows this replica to defer its sync.
    pub(super) is_message_deferrable: bool,
    /// Whether a peer has begun to wait for this replica's sync since the last advance.
    pub(super) is_requested: bool,
    pub(super) leader: LeaderSyncs,
}

/// The state of a leader. It is reset when the replica steps down.
#[derive(Debug, Default)]
pub(super) struct LeaderSyncs {
    /// The latest run of entries that nobody waits for: the index before it, and its last index.
    pub(super) unawaited: (u64, u64),
    /// The followers that complete the majority. While this is empty, all followers sync.
    pub(super) chosen: Vec<NodeId>,
    /// The followers that acknowledge this index first are chosen.
    pub(super) choice_index: u64,
    /// The followers whose last append was deferrable.
    pub(super) deferring: Vec<NodeId>,
    pub(super) held: Option<HeldAppend>,
    /// An awaited index, and the time by which the chosen followers must have acknowledged it.
    pub(super) deadline: Option<(u64, Instant)>,
}

/// The merged appends for a standby that a leader has not sent yet.
#[derive(Debug)]
pub(super) struct HeldAppend {
    pub(super) message: Message,
    /// The size of the entries.
    pub(super) bytes: u64,
}

impl DeferredSyncs {
    pub(super) fn on_message(&mut self, wire: &RaftMessage) {
        let is_routine = matches!(
            wire,
            RaftMessage::Heartbeat { .. }
                | RaftMessage::HeartbeatResponse { .. }
                | RaftMessage::Appended { .. }
        );
        self.is_requested |= !is_routine && !self.is_message_deferrable;
    }
}
