//! Tells whether a withdrawal of access has locked the queue of a group.

use super::SharedSubscriptions;
use super::queues::GroupSubqueue;
use crate::base::ids::SessionId;
use crate::shard::message_store::MessageStore;
use crate::shard::queue::QueueSlot;
use crate::shard::session_state::SessionShardStates;
use crate::topic::{TopicFilter, TopicName};

impl SharedSubscriptions {
    /// Whether the stored rules allow no member of `group` to read `topic`. Always false below feature level 7.
    pub(in crate::shard) fn denies(&self, group: &TopicFilter, topic: &TopicName) -> bool {
        self.locks_backlogs && self.members_of(group).all(|session| !self.may_read(session, topic))
    }

    /// Whether a part of the queue of `group` begins with a message that no member may read any more.
    pub(in crate::shard) fn is_locked(
        &self,
        group: &TopicFilter,
        session_states: &SessionShardStates,
        messages: &MessageStore,
    ) -> bool {
        let is_locked = |subqueue: &GroupSubqueue| {
            let queue = &session_states.by_session()[&subqueue.id].queue;
            let Some(QueueSlot::Waiting(head)) = queue.get(queue.base()) else { return false };
            // The topic of a message on disk is unknown, so the filter stands in for it.
            let is_denied = |session| match messages.resident(head.offset) {
                Some(message) => !self.may_read(session, &message.topic),
                None => self.read_rules.get(&session).is_some_and(|rules| !rules.allow_most_of(group)),
            };
            !head.was_denied()
                && self.members_of(group).all(|it| subqueue.excluded.contains(&it) || is_denied(it))
        };
        self.locks_backlogs && self.queues.subqueues_of(group).iter().any(is_locked)
    }

    /// The groups whose queue is locked.
    pub(in crate::shard) fn locked_groups(
        &self,
        session_states: &SessionShardStates,
        messages: &MessageStore,
    ) -> impl Iterator<Item = &TopicFilter> {
        let groups = self.queues.subqueues.iter().map(|(group, _)| group);
        groups.filter(|group| self.is_locked(group, session_states, messages))
    }

    pub(super) fn members_of(&self, group: &TopicFilter) -> impl Iterator<Item = SessionId> {
        let members = self.groups.groups.get(group).into_iter().flat_map(|group| group.clients());
        members.map(|member| member.session)
    }
}
