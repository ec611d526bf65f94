//! Passes the messages of shared subscriptions from one member to another.

use super::topics::Topics;
use crate::base::ids::{Incarnation, Offset, Position};
use crate::codec::packet::QoS;
use crate::message::audience::GroupCopy;
use crate::shard::entry::QueueLimits;
use crate::shard::queue::Queued;
use crate::shard::shared_subscriptions::dispatch::Dispatcher;
use crate::shard::shared_subscriptions::peers::Target;
use crate::shard::verdict::Effect;
use crate::topic::TopicFilter;

impl Topics {
    pub(super) fn dispatcher<'a>(
        &'a mut self,
        limits: &'a QueueLimits,
        effects: &'a mut Vec<Effect>,
    ) -> Dispatcher<'a> {
        let Topics { shared, participants, messages, retired, .. } = self;
        Dispatcher { shared, participants, messages, retired, limits, effects }
    }

    /// Handles the shared messages that have left a session's queue, each with whether it was declined, and
    /// refills that queue. The gateway has already recorded the drop of a declined message that nobody takes.
    pub(super) fn finish_shared(
        &mut self,
        session: Incarnation,
        finished: Vec<(Position, Queued, bool)>,
        limits: &QueueLimits,
        effects: &mut Vec<Effect>,
    ) {
        for (position, queued, is_declined) in finished {
            if self.shared.has_queues() {
                self.dispatcher(limits, effects).finish((session, position), &queued, is_declined);
                continue;
            }
            if let Some(group) = queued.group.filter(|_| is_declined) {
                self.reassign(&group, queued.offset, Some(session), limits, effects);
            }
            self.messages.release(queued.offset);
        }
        self.dispatcher(limits, effects).refill(session);
    }

    /// Reassigns a message to another member, in a shard without group queues. Returns false if no member
    /// takes it. `declined_by` is the member that was not authorized to read it.
    pub(super) fn reassign(
        &mut self,
        group: &TopicFilter,
        offset: Offset,
        declined_by: Option<Incarnation>,
        limits: &QueueLimits,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let message = self.messages.get(offset).clone();
        // A declined message keeps its path, so that it cannot circle between nodes without a reader.
        let path = declined_by.and_then(|_| GroupCopy::of(&message)).map(|copy| copy.path);
        let target = Target { group: group.clone(), path: Some(path.unwrap_or_default()) };
        if let Some(peer) = self.shared.pick_peer(&target, &message, &self.participants) {
            return self.participants.enqueue(peer, offset, &mut self.messages, limits, effects);
        }
        let member = match declined_by {
            // The message was declined for lack of read permission. Choose only among authorized
            // members, or the message could be declined and reassigned forever.
            Some(_) => self.shared.pick_reader(group, &message.topic, declined_by, &self.participants),
            None => self.shared.pick_member(group, &message.topic, &self.participants),
        };
        let Some(member) = member else { return false };
        let recipient = member.recipient(&message, group);
        if recipient.qos == QoS::AtMostOnce {
            effects.push(recipient.volatile(&message));
            return true;
        }
        self.participants.enqueue(recipient, offset, &mut self.messages, limits, effects)
    }
}
