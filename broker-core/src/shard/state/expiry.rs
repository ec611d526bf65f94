//! Drops expired messages before they reach the front of a session's queue. See `docs/internals/backlog.md`.
//!
//! A leader searches the queues, and logs the ranges in which it has found expired messages. Each replica
//! judges those ranges again, so a stale or repeated entry drops nothing that must stay.

use super::ShardState;
use super::context::ShardContext;
use super::topics::TopicState;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{QueuePos, SessionId};
use crate::base::time::WallTime;
use crate::event::DropReason;
use crate::message::recording::is_recorded;
use crate::shard::apply_result::SideEffect;
use crate::shard::backlog::{BacklogOp, QueueRange};
use crate::shard::message_store::MessageStore;
use crate::shard::queue::QueueSlot;
use crate::shard::session_state::{SessionShardState, overflow};

/// Every `GAP_MAX`th position keeps its expired message until it reaches the front of the queue. Dropped
/// messages leave empty slots, so this bounds the slots that one acknowledgement skips and that a full queue
/// holds.
const GAP_MAX: u64 = 4_096;

/// The place at which the search for expired messages continues.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpiryCursor(SessionId, QueuePos);

impl Default for ExpiryCursor {
    fn default() -> Self {
        ExpiryCursor(SessionId(0), QueuePos(0))
    }
}

impl ShardState {
    /// No queued message can be dropped as expired before this time.
    pub(crate) fn earliest_expiry(&self) -> Option<WallTime> {
        // Drop nothing during a restore: each loaded chunk must continue at the position where the last
        // ended.
        let is_enabled = self.level() >= FeatureLevel::EAGER_EXPIRY && !self.is_restoring();
        self.topics.messages.earliest_expiry().filter(|_| is_enabled)
    }

    /// Searches about `work` sessions and positions, and returns the entry for the messages that have expired
    /// by `now`. After the last session, `cursor` returns to the first.
    pub(crate) fn find_expired(
        &self,
        cursor: &mut ExpiryCursor,
        mut work: u64,
        now: WallTime,
    ) -> Option<BacklogOp> {
        let (ExpiryCursor(first, resume_at), mut ranges) = (std::mem::take(cursor), Vec::new());
        for (&session, session_state) in self.topics.session_states.by_session().iter_from(first) {
            let tail = session_state.queue.tail();
            // A recorder's queue can be long, and its messages stay.
            let is_recording = self.topics.session_states.recordings.contains(session);
            let start = if is_recording { tail } else { first_unsent(session_state) };
            let from = if session == first { start.max(resume_at) } else { start };
            let to = QueuePos(from.0 + work).min(tail).max(from);
            let mut found = expired(session_state, from, to, &self.topics.messages, now, self.level());
            if let Some(from) = found.next() {
                ranges.push(QueueRange { session, from, to: found.last().unwrap_or(from).next() });
            }
            work = work.saturating_sub(1 + to.0 - from.0);
            if work == 0 {
                *cursor = if to < tail {
                    ExpiryCursor(session, to)
                } else {
                    ExpiryCursor(session.next(), QueuePos(0))
                };
                break;
            }
        }
        (!ranges.is_empty()).then_some(BacklogOp::DropExpired(ranges))
    }
}

impl TopicState {
    /// Drops the messages in `range` that have expired by `now`, with a recorded reason.
    pub(super) fn drop_expired(
        &mut self,
        range: QueueRange,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) {
        let Some(session_state) = self.session_states.get_mut(range.session) else { return };
        let positions: Vec<_> =
            expired(session_state, range.from, range.to, &self.messages, context.time, context.level)
                .collect();
        let mut group = None;
        for queued in session_state.queue.discard(&positions, |queued| self.messages.size_of(queued.offset)) {
            marker!(SealedMessageExpired, if self.messages.resident(queued.offset).is_none());
            overflow::record_drop(
                &session_state.client_id,
                &queued,
                DropReason::Expired,
                &self.messages,
                effects,
            );
            self.messages.release(queued.offset);
            group = queued.group.or(group);
        }
        let mut dispatcher = self.dispatcher(&context.limits, effects);
        if let Some(group) = group {
            dispatcher.on_expired(range.session, &positions, &group);
        }
        dispatcher.refill(range.session);
    }
}

/// The first queue position that cannot have been sent. A message does not expire once its delivery has
/// begun, and a gateway may send anything in its send window without telling the shard. \[MQTT-4.3.3-7\]
fn first_unsent(session_state: &SessionShardState) -> QueuePos {
    let queue = &session_state.queue;
    queue.sent().max(if session_state.bound.is_some() { session_state.send_end() } else { queue.base() })
}

/// The positions in `from..to` whose messages can be dropped as expired.
fn expired(
    session_state: &SessionShardState,
    from: QueuePos,
    to: QueuePos,
    messages: &MessageStore,
    now: WallTime,
    level: FeatureLevel,
) -> impl Iterator<Item = QueuePos> {
    let from = from.max(first_unsent(session_state));
    let mut is_front = from == session_state.queue.base();
    let slots = session_state.queue.scan(from).take_while(move |(position, _)| *position < to);
    slots.filter(|(_, slot)| *slot != QueueSlot::Done).filter_map(move |(position, slot)| {
        let QueueSlot::Waiting(queued) = slot else {
            is_front = false;
            return None;
        };
        let is_dropped = messages.expires_at(queued.offset).is_some_and(|at| at <= now)
            && !(is_recorded(&queued.subscription_ids) && level >= FeatureLevel::RECORDING)
            && (is_front || !position.next().0.is_multiple_of(threshold!(ExpiryGap, GAP_MAX)));
        is_front &= is_dropped;
        is_dropped.then_some(position)
    })
}
