//! The state of locked queues, which hold messages whose read permission was withdrawn after they were queued.
//! See `docs/internals/locked-queues.md`.

use super::{SessionShardState, SessionShardStates};
use crate::base::ids::{QueuePos, SessionEpoch, SessionId};
use crate::shard::queue::Queue;
use crate::shard::session::read_rules::ReadRules;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The bit that turns a session ID into the ID of its side queue. No cluster has that many shards. The IDs of the
/// groups' subqueues have the next bit set too.
const SIDE_QUEUE_BIT: u64 = 1 << 63;

/// A withdrawal of access that affects the backlog of a session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::shard) struct BacklogLock {
    /// The rules before the withdrawal. `None` allows every topic.
    pub(in crate::shard) earlier: Option<Rc<ReadRules>>,
    /// The position after the last message that the withdrawal can affect.
    pub(in crate::shard) until: QueuePos,
    /// Whether a denied message was seen. Otherwise the withdrawal only may affect the messages on disk.
    pub(in crate::shard) is_confirmed: bool,
}

/// The ID of the session state that holds the locked messages of `session` while its client is connected. As
/// a session state, this *side queue* is sealed, encoded, counted and expired like any other queue.
pub(in crate::shard) fn side_queue_of(session: SessionId) -> SessionId {
    SessionId(session.0 | SIDE_QUEUE_BIT)
}

/// Whether a session state is the side queue of a session.
pub(in crate::shard) fn is_side_queue(session_state: SessionId) -> bool {
    session_state.0.leading_ones() == 1
}

impl SessionShardStates {
    /// Whether `session` may have queued messages whose read permission has been withdrawn.
    pub(in crate::shard) fn is_locked(&self, session: SessionId) -> bool {
        let Some(lock) = self.locks.get(&session) else { return false };
        self.by_session[&session].queue.base() < lock.until
            || self.get(side_queue_of(session)).is_some_and(|side| side.queue.backlog().0 > 0)
    }

    /// Like [`Self::is_locked`], but false if only the unknown topics of messages on disk suggest a lock.
    pub(in crate::shard) fn is_surely_locked(&self, session: SessionId) -> bool {
        self.locks.get(&session).is_some_and(|lock| lock.is_confirmed) && self.is_locked(session)
    }

    /// The side queue of `session`, which is created if necessary.
    pub(in crate::shard) fn side_queue_mut(&mut self, session: SessionId) -> &mut Queue {
        let client_id = self.by_session[&session].client_id.clone();
        let new = || SessionShardState::new(client_id, SessionEpoch(0));
        &mut self.by_session.get_or_insert_with(side_queue_of(session), new).queue
    }

    /// Asserts that locks belong to sessions, and side queues to connected sessions.
    pub(super) fn check_locks(&self) {
        assert!(
            self.locks.iter().all(|(session, _)| self.get(*session).is_some()),
            "a lock outlived its queue"
        );
        for (id, side) in self.by_session.iter().filter(|(id, _)| is_side_queue(**id)) {
            let session = self.get(SessionId(id.0 & !SIDE_QUEUE_BIT));
            let is_bound = session.is_some_and(|session_state| session_state.bound.is_some());
            assert!(is_bound, "{}: a side queue outlived its connection", side.client_id);
        }
    }
}
