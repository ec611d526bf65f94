//! Applies a [corrected downtime](crate::shard::downtime) to the stored messages.
//!
//! Pinned messages are changed in place. The others are, or may come to be, in immutable segment files, so
//! their expiry times are corrected whenever they leave the shard.

use super::ShardState;
use super::topics::TopicState;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::Offset;
use crate::base::time::{Duration, WallTime};
use crate::message::Message;
use crate::shard::apply_result::SideEffect;
use crate::shard::downtime::{DowntimeOp, aged};
use std::rc::Rc;

impl ShardState {
    /// The correction of the last outage so far. `None` if it can no longer be corrected at shard time `now`.
    pub(crate) fn downtime_corrected_by(&self, now: WallTime) -> Option<Duration> {
        self.context.downtimes.corrected_by(now)
    }

    /// The message to send in place of the queued `message` at `offset`, if its expiry time was corrected.
    #[inline]
    pub(crate) fn corrected_message(&self, offset: Offset, message: &Message) -> Option<Rc<Message>> {
        message.expires_at?;
        self.context.downtimes.corrected(offset, message).filter(|_| !self.topics.messages.is_pinned(offset))
    }

    pub(super) fn apply_downtime_op(&mut self, op: DowntimeOp, effects: &mut Vec<SideEffect>) {
        let (now, next_offset) = (self.context.time, self.next_offset());
        match op {
            DowntimeOp::Resume if self.level() >= FeatureLevel::REPEATED_OUTAGES => {
                self.context.downtimes.resume_or_extend(now, next_offset);
            }
            DowntimeOp::Resume => self.context.downtimes.resume(now, next_offset),
            DowntimeOp::Correct { total_ms } => {
                if let Some((end, age)) = self.context.downtimes.correct(now, Duration::from_millis(total_ms))
                {
                    self.age_pinned_messages(end, age);
                    self.process_deadlines(effects);
                }
            }
        }
    }

    fn age_pinned_messages(&mut self, end: Offset, age: Duration) {
        let TopicState { messages, retained, .. } = &mut self.topics;
        let pinned = messages.parts().1.clone();
        for (&offset, stored) in pinned.iter().take_while(|(offset, _)| **offset < end) {
            let Some(message) = aged(&stored.message, age) else { continue };
            retained.reschedule(offset, &stored.message, message.expires_at, &mut self.context.deadlines);
            messages.replace_pinned(offset, message);
        }
    }
}
