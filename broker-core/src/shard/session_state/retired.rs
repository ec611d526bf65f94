//! The long queues of ended sessions. Their messages are released in steps, so that no entry stalls the
//! replicas of a shard.

use super::{SessionShardState, overflow};
use crate::base::ids::{QueuePos, SessionId};
use crate::event::DropReason;
use crate::shard::apply_result::SideEffect;
use crate::shard::message_store::MessageStore;
use crate::shard::queue::Queue;
use crate::shard::session_map::SessionMap;

/// The number of queue positions that one entry releases.
pub(in crate::shard) const RELEASE_STEP: usize = 8_192;

/// Queues that still hold references to messages, but are never delivered.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::shard) struct RetiredQueues(pub(in crate::shard) SessionMap<SessionShardState>);

impl RetiredQueues {
    /// Whether `queue` should be released in steps.
    pub(in crate::shard) fn accepts(queue: &Queue) -> bool {
        queue.slots().len() > RELEASE_STEP
    }

    pub(in crate::shard) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    /// Takes over the queue of an ended session.
    pub(in crate::shard) fn insert(&mut self, session: SessionId, session_state: SessionShardState) {
        let SessionShardState { client_id, epoch, queue, .. } = session_state;
        self.0.insert(session, SessionShardState { queue, ..SessionShardState::new(client_id, epoch) });
    }

    /// Drops the next messages, with a recorded reason.
    pub(in crate::shard) fn release_step(
        &mut self,
        messages: &mut MessageStore,
        effects: &mut Vec<SideEffect>,
    ) {
        let Some((&session, _)) = self.0.iter().next() else { return };
        let SessionShardState { client_id, queue, .. } =
            self.0.get_mut(&session).expect("the key was just read");
        let end = QueuePos(queue.base().0 + RELEASE_STEP as u64).min(queue.tail());
        while queue.base() < end {
            if let Some(queued) = queue.finish(queue.base(), false, |queued| messages.size_of(queued.offset))
            {
                overflow::record_drop(client_id, &queued, DropReason::SessionEnded, messages, effects);
                messages.release(queued.offset);
            }
        }
        if queue.slots().is_empty() {
            self.0.remove(&session);
        }
    }
}
