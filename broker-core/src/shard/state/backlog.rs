//! Applies backlog operations, and gives the node access to sealed messages.

use super::ShardState;
use super::context::ShardContext;
use super::topics::TopicState;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{Offset, QueuePos, SessionId};
use crate::message::Message;
use crate::shard::apply_result::SideEffect;
use crate::shard::backlog::BacklogOp;
use crate::shard::backlog::segment::decode_page;
use crate::shard::backlog::segments::{BacklogSegments, READ_AHEAD};
use crate::shard::entry::QueueLimits;
use crate::shard::queue::QueueSlot;
use std::rc::Rc;

impl ShardState {
    pub(crate) fn segments(&self) -> &BacklogSegments {
        &self.topics.messages.segments
    }

    /// The message segments, for cache and disk operations that do not change the replicated state.
    pub(crate) fn segments_mut(&mut self) -> &mut BacklogSegments {
        &mut self.topics.messages.segments
    }

    /// The sessions at their queue limit over all shards, as set by [`BacklogOp::SetFullSessions`].
    pub(crate) fn full_sessions(&self) -> &[SessionId] {
        &self.topics.session_states.full_sessions
    }

    /// The limits that the last leader has logged.
    pub(crate) fn queue_limits(&self) -> QueueLimits {
        self.context.limits
    }

    /// The disk space needed for queued messages: the segment files, plus the messages not yet moved into
    /// one.
    pub(crate) fn backlog_bytes(&self) -> u64 {
        self.segments().file_bytes() + self.topics.messages.unsealed_weight()
    }

    /// The offset that the next stored message will get.
    pub(crate) fn next_offset(&self) -> Offset {
        self.topics.messages.parts().0
    }

    /// The approximate disk space of a snapshot and its segments.
    pub(crate) fn disk_bytes(&self) -> u64 {
        let unwritten: u64 = self.segments().unwritten().map(|(id, _)| u64::from(id.len)).sum();
        self.size() + self.segments().file_bytes() - unwritten
    }

    /// The message at `offset`, unless it has to be read from disk.
    pub fn message_in_memory(&self, offset: Offset) -> Option<Rc<Message>> {
        self.topics.messages.loaded(offset).cloned().or_else(|| {
            let page = self.segments().read_unwritten(self.segments().page_of(offset)?.extent)?;
            decode_page(&page)?.into_iter().find(|(at, _)| *at == offset).map(|(_, message)| message)
        })
    }

    /// If the message at `position` of a session's queue is not loaded, requests it and its successors, and
    /// returns true. The session is woken when the message arrives.
    pub(crate) fn request_if_uncached(&self, session: SessionId, position: QueuePos) -> bool {
        if self.segments().is_empty() {
            return false;
        }
        let Some(session_state) = self.session_state(session) else { return false };
        let is_missing =
            position < session_state.queue.tail() && self.pending(session_state, position).is_none();
        if is_missing {
            let offsets = session_state
                .queue
                .scan(position)
                .take(threshold!(ReadAheadMessages, READ_AHEAD))
                .filter_map(|(_, slot)| match slot {
                    QueueSlot::Waiting(queued) => Some(queued.offset),
                    QueueSlot::Received | QueueSlot::Done => None,
                });
            self.segments().request(offsets, Some(session));
        }
        is_missing
    }
}

impl TopicState {
    pub(super) fn apply_backlog_op(
        &mut self,
        op: &BacklogOp,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) {
        match op {
            BacklogOp::SetPolicy(policy) => {
                if !self.messages.seals() {
                    self.messages.unpin_except(&self.pinned_offsets().collect_btree());
                }
                self.messages.segments.policy = Some(*policy);
            }
            BacklogOp::Compact(segment, messages) => {
                self.messages.segments.compact(*segment, messages, context.level);
            }
            BacklogOp::SetFullSessions(sessions) => self.session_states.full_sessions.clone_from(sessions),
            BacklogOp::ForgoGroupQueues => {}
            BacklogOp::DropExpired(ranges) => {
                ranges.iter().for_each(|range| self.drop_expired(*range, context, effects));
            }
        }
    }

    /// The messages whose content a later entry may need.
    pub(super) fn pinned_offsets(&self) -> impl Iterator<Item = Offset> {
        let queues = self.session_states.by_session().values().map(|session_state| &session_state.queue);
        let queues = queues.filter(|_| !self.shared.has_queues());
        let shared = queues.flat_map(|queue| queue.slots().shared()).map(|(_, queued)| queued.offset);
        let clean_queues = self
            .clean_queues
            .by_gateway()
            .values()
            .flat_map(|clean_queue| clean_queue.iter().map(|entry| entry.offset));
        shared.chain(clean_queues).chain(self.retained.by_topic().iter().map(|(_, offset)| *offset))
    }
}
