//! Checks whether a publish can bypass the log, because no session queue needs to store it.

use super::{GatewayId, ShardState};
use crate::shard::entry::Attachment;
use crate::topic::TopicName;

impl ShardState {
    /// Whether requests from this connection are accepted: it is not fenced by a newer epoch, and
    /// its session has not ended.
    pub fn admits(&self, session: Attachment) -> bool {
        if session.incarnation.shard() == self.shard {
            let record = self.sessions.get(&session.incarnation);
            return record.is_some_and(|record| record.epoch == session.epoch);
        }
        match self.participants.get(&session.incarnation) {
            Some(held) => session.epoch >= held.epoch,
            None => !self.retired.contains_key(&session.incarnation),
        }
    }

    /// The gateways whose clean sessions subscribe to `topic`, in ascending order. `None` if a
    /// durable session or a shared subscription also matches.
    pub fn only_hearers(&self, topic: &TopicName) -> Option<Vec<GatewayId>> {
        let mut alone = true;
        if !self.routes.is_empty() {
            self.routes.for_each_match(topic, |_, _| alone = false);
        }
        if alone && !self.group_routes.is_empty() {
            self.group_routes.for_each_match(topic, |_, ()| alone = false);
        }
        alone.then(|| self.hearers(topic))
    }
}
