//! The model of shared subscriptions: the choice of a member, and the queue of each group.

use super::{ModelSession, ModelSessions, copy_for, shared_filter};
use crate::check::fault_free::reference::choices::ChoicePath;
use crate::check::fault_free::reference::journal::JournalEntry;
use crate::check::fault_free::reference::queue::{ModelDelivery, ModelMessage};
use broker_core::codec::packet::QoS;
use bytestring::ByteString;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The fewest messages that can reach a member's send limit (span): `2 * window + 16` with a window of 1.
pub(super) const SPAN_MIN: usize = 18;

/// A message that must still be delivered to one member of a shared subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PendingGroupMessage {
    group: ByteString,
    message: Rc<ModelMessage>,
    /// Whether the message keeps its place among the messages of its topic, as in [`ModelDelivery`].
    ordered: bool,
    optional: bool,
}

impl PendingGroupMessage {
    pub(super) fn published(group: &ByteString, message: &Rc<ModelMessage>) -> Self {
        PendingGroupMessage {
            group: group.clone(),
            message: Rc::clone(message),
            ordered: true,
            optional: false,
        }
    }

    /// The message of `delivery`, returned to its shared subscription. `None` for a non-shared delivery.
    pub(super) fn returned(delivery: &ModelDelivery) -> Option<Self> {
        let (message, optional) = (Rc::clone(&delivery.message), delivery.optional);
        Some(PendingGroupMessage { group: delivery.group.clone()?, message, ordered: false, optional })
    }
}

impl ModelSession {
    fn is_online(&self) -> bool {
        self.offline_since_ms.is_none()
    }

    fn queues(&self, group: &ByteString) -> bool {
        self.subscriptions.get(group).is_some_and(|it| it.options.qos != QoS::AtMostOnce)
    }

    /// The number of the session's shared subscriptions.
    fn groups(&self) -> usize {
        self.subscriptions.keys().filter(|filter| shared_filter(filter).is_some()).count()
    }

    /// Whether the broker may consider this member too busy for another shared message. Acknowledgements free
    /// room only once they are committed, which clients cannot observe.
    fn may_be_busy(&self) -> bool {
        self.queued >= self.share.min(SPAN_MIN) && !self.queue.deliveries.is_empty()
    }
}

impl ModelSessions {
    /// Records the in-flight window of a session's new connection. A member holds twice that, in all shards.
    pub(in crate::check::fault_free::reference) fn set_window(
        &mut self,
        client_id: &ByteString,
        window: usize,
    ) {
        self.get(client_id).share = (2 * window / usize::from(self.differences.shards.max(1))).max(1);
    }

    /// Gives a message to any connected member, or else to the group's queue. A federation has no such queue,
    /// and uses any offline member with QoS 1 or 2. The session that set a will message may also get it.
    /// Returns `None` if nobody can take the message, and otherwise whether the broker must keep it.
    pub(super) fn dispatch(
        &mut self,
        expected: PendingGroupMessage,
        scope: usize,
        choices: &mut ChoicePath,
    ) -> Option<bool> {
        let (group, message) = (&expected.group, &expected.message);
        let is_in_scope = |session: &ModelSession| !self.differences.local_groups || session.scope == scope;
        let members =
            self.by_client.iter().filter(|(_, it)| is_in_scope(it) && it.subscriptions.contains_key(group));
        let mut online = members.clone().map(|(_, session)| session).filter(|session| session.is_online());
        let has_queue = !self.differences.separate_nodes && message.packet.qos != QoS::AtMostOnce;
        let takes_absent = !has_queue && online.clone().next().is_none();
        // Another group's copy of this message may reach a member first. If not, `refill` assigns this one.
        let may_wait = has_queue
            && members.clone().any(|(_, session)| session.queues(group))
            && online.all(|session| session.queues(group) && (session.may_be_busy() || session.groups() > 1));
        let candidates = members.filter(|(client_id, session)| {
            let may_get_own_will = expected.ordered && **client_id == message.publisher;
            session.is_online() || (takes_absent && session.queues(group)) || may_get_own_will
        });
        let candidates = candidates.map(|(client_id, _)| Some(client_id.clone()));
        let candidates: Vec<Option<ByteString>> = candidates.chain(may_wait.then_some(None)).collect();
        let Some(client_id) = choices.pick(&candidates)? else {
            self.note(|| {
                JournalEntry::message(&message.packet, format!("it may wait in the queue of '{group}'"))
            });
            // A message that a member has returned is older than the waiting ones, so it goes before them.
            let place = if expected.ordered { None } else { self.waiting.iter().position(|it| it.ordered) };
            self.waiting.insert(place.unwrap_or(self.waiting.len()), expected);
            return Some(true);
        };
        Some(self.assign(&expected, client_id))
    }

    /// Moves messages from the groups' queues to connected members, and ends the groups without members.
    pub(in crate::check::fault_free::reference) fn refill(&mut self, choices: &mut ChoicePath) {
        let mut blocked = BTreeSet::new();
        let mut pending = std::mem::take(&mut self.waiting);
        while !pending.is_empty() {
            let index = self.pick_next(&pending, choices);
            let expected = pending.remove(index);
            if !self.by_client.values().any(|session| session.subscriptions.contains_key(&expected.group)) {
                self.note(|| {
                    JournalEntry::message(
                        &expected.message.packet,
                        format!("'{}' ended with it", expected.group),
                    )
                });
                continue;
            }
            // Members with QoS 0 take the backlog only if the group has no others.
            let has_only_qos0 = !self.by_client.values().any(|session| session.queues(&expected.group));
            let takes = |it: &ModelSession| {
                it.queues(&expected.group)
                    || (has_only_qos0 && it.subscriptions.contains_key(&expected.group))
            };
            let takers = self.by_client.iter().filter(|(_, it)| it.is_online() && takes(it));
            let may_wait = takers.clone().all(|(_, session)| session.may_be_busy());
            // Each shard has its own queue, and only the messages of one topic surely share a shard.
            let queue = (
                expected.group.clone(),
                (self.differences.shards > 1).then(|| expected.message.packet.topic.clone()),
            );
            let takers = takers.filter(|_| !blocked.contains(&queue)).map(|(id, _)| Some(id.clone()));
            let candidates: Vec<Option<ByteString>> = takers.chain(may_wait.then_some(None)).collect();
            if let Some(Some(client_id)) = choices.pick(&candidates) {
                self.assign(&expected, client_id);
            } else {
                blocked.insert(queue);
                self.waiting.push(expected);
            }
        }
    }

    /// The index of the next message to assign. The copies of the oldest message for several groups have no
    /// order, which matters only if a member has room for some of them, but possibly not for all.
    fn pick_next(&self, pending: &[PendingGroupMessage], choices: &mut ChoicePath) -> usize {
        let copies = pending.iter().take_while(|it| Rc::ptr_eq(&it.message, &pending[0].message));
        let may_fill = |session: &ModelSession| {
            let count = copies.clone().filter(|it| session.queues(&it.group)).count();
            count > 1 && session.queued + count > session.share.min(SPAN_MIN)
        };
        if !self.by_client.values().any(|it| it.is_online() && !it.may_be_busy() && may_fill(it)) {
            return 0;
        }
        let indices: Vec<usize> = (0..copies.count()).collect();
        *choices.pick(&indices).expect("there are several copies")
    }

    /// Redispatches the shared messages that were assigned to a disconnected session but never sent.
    pub(super) fn take_back_unsent(&mut self, client_id: &ByteString, choices: &mut ChoicePath) {
        if self.differences.separate_nodes {
            return;
        }
        for delivery in std::mem::take(&mut self.get(client_id).queue.deliveries) {
            let is_unsent = delivery.id.is_none() && delivery.qos != QoS::AtMostOnce;
            let expected = PendingGroupMessage::returned(&delivery).filter(|_| is_unsent);
            if expected.and_then(|expected| self.dispatch(expected, 0, choices)).is_none() {
                self.get(client_id).queue.deliveries.push(delivery);
            }
        }
    }

    fn assign(&mut self, expected: &PendingGroupMessage, client_id: &ByteString) -> bool {
        let PendingGroupMessage { group, message, ordered, optional } = expected;
        self.note(|| {
            JournalEntry::message(&message.packet, format!("'{group}' may have chosen '{client_id}'"))
        });
        let member = self.get(client_id);
        let copy = copy_for(message, &[member.subscriptions[group]]).expect("there is a subscription");
        member.push(ModelDelivery {
            group: Some(group.clone()),
            ordered: *ordered,
            optional: *optional,
            ..copy
        })
    }
}
