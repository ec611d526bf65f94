//! Records, lists and removes the messages on which sessions are [stuck](crate::shard::stuck_messages).

use super::ShardState;
use super::topics::TopicState;
use crate::base::ids::{QueuePos, SessionId};
use crate::shard::apply_result::SideEffect;
use crate::shard::entry::{DeliveryStep, QueueLimits};
use crate::shard::queue::QueueSlot;
use crate::shard::stuck_messages::{QueuedMessageId, StuckMessage, StuckMessageRecord};

impl ShardState {
    /// The unacknowledged messages at which connections have ended. Requests those that are only on disk for
    /// the next call.
    pub(crate) fn stuck_messages(&self) -> impl Iterator<Item = StuckMessage<'_>> {
        self.topics.stuck.iter().filter_map(
            |(&session, &StuckMessageRecord { position, closes, is_skipped })| {
                let session_state = self.session_state(session)?;
                let QueueSlot::Waiting(queued) = session_state.queue.get(position)? else { return None };
                self.request_if_uncached(session, position);
                Some(StuckMessage {
                    client: &session_state.client_id,
                    id: QueuedMessageId { shard: self.context.shard, session, position },
                    closes,
                    is_skipped,
                    message: self.topics.messages.loaded(queued.offset).map(|message| &**message),
                })
            },
        )
    }
}

impl TopicState {
    /// Counts a connection that has ended at the message at `position`.
    pub(super) fn on_stuck(&mut self, session: SessionId, position: QueuePos) {
        let Some(session_state) = self.session_states.get(session) else { return };
        match self.stuck.get_mut(&session).filter(|record| record.is_current(&session_state.queue)) {
            Some(record) if record.position == position => record.closes = record.closes.saturating_add(1),
            Some(record) if record.is_skipped => {}
            _ => {
                _ = self.stuck.insert(session, StuckMessageRecord { position, closes: 1, is_skipped: false });
            }
        }
    }

    /// Removes the message at `position`: at once, or else when the session's connection ends. Its packet
    /// identifier is in use until then, so the front of the queue must not pass it.
    pub(super) fn skip(
        &mut self,
        session: SessionId,
        position: QueuePos,
        limits: &QueueLimits,
        effects: &mut Vec<SideEffect>,
    ) {
        if self.session_states.get(session).is_some() {
            self.stuck.insert(session, StuckMessageRecord { position, closes: 0, is_skipped: true });
            self.settle_stuck(session, limits, effects);
        }
    }

    /// Removes the skipped message of a disconnected session, and a record that is out of date.
    pub(super) fn settle_stuck(
        &mut self,
        session: SessionId,
        limits: &QueueLimits,
        effects: &mut Vec<SideEffect>,
    ) {
        let Some(&record) = self.stuck.get(&session) else { return };
        let Some(session_state) = self.session_states.get(session).filter(|it| it.bound.is_none()) else {
            return;
        };
        let queue = &session_state.queue;
        if let Some(QueueSlot::Waiting(skipped)) = queue.get(record.position) {
            if !record.is_skipped {
                return;
            }
            // A client that subscribes on each connection has been queued a retained message each time.
            let slots = queue.scan(record.position).take(if skipped.retain { usize::MAX } else { 1 });
            let steps = slots.filter_map(|(position, slot)| match slot {
                QueueSlot::Waiting(queued) if queued.offset == skipped.offset => {
                    Some((position, DeliveryStep::of_drop(queued.qos, position < queue.sent())))
                }
                _ => None,
            });
            let steps: Vec<_> = steps.collect();
            self.record_progress(session, &steps, limits, effects);
        }
        self.stuck.remove(&session);
    }
}
