//! The model of shared subscriptions: the choice of a member, and the queue of each group.

use super::{Session, Sessions, copy_for, shared_filter};
use crate::check::fault_free::reference::choices::Choices;
use crate::check::fault_free::reference::journal::Note;
use crate::check::fault_free::reference::queue::{Delivery, Message};
use broker_core::codec::packet::QoS;
use bytestring::ByteString;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The fewest messages that can reach a member's send limit (span): `2 * window + 16` with a window of 1.
pub(super) const SPAN_MIN: usize = 18;

/// A message that must still be delivered to one member of a shared subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Owed {
    group: ByteString,
    message: Rc<Message>,
    /// Whether the message keeps its place among the messages of its topic, as in [`Delivery`].
    ordered: bool,
    optional: bool,
}

impl Owed {
    pub(super) fn published(group: &ByteString, message: &Rc<Message>) -> Self {
        Owed { group: group.clone(), message: Rc::clone(message), ordered: true, optional: false }
    }

    /// The message of `delivery`, returned to its shared subscription. `None` for a non-shared delivery.
    pub(super) fn returned(delivery: &Delivery) -> Option<Self> {
        let (message, optional) = (Rc::clone(&delivery.message), delivery.optional);
        Some(Owed { group: delivery.group.clone()?, message, ordered: false, optional })
    }
}

impl Session {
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

impl Sessions {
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
    pub(super) fn dispatch(&mut self, owed: Owed, scope: usize, choices: &mut Choices) -> Option<bool> {
        let (group, message) = (&owed.group, &owed.message);
        let is_in_scope = |session: &Session| !self.differences.local_groups || session.scope == scope;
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
            let may_get_own_will = owed.ordered && **client_id == message.publisher;
            session.is_online() || (takes_absent && session.queues(group)) || may_get_own_will
        });
        let candidates = candidates.map(|(client_id, _)| Some(client_id.clone()));
        let candidates: Vec<Option<ByteString>> = candidates.chain(may_wait.then_some(None)).collect();
        let Some(client_id) = choices.pick(&candidates)? else {
            self.note(|| Note::message(&message.packet, format!("it may wait in the queue of '{group}'")));
            // A message that a member has returned is older than the waiting ones, so it goes before them.
            let place = if owed.ordered { None } else { self.waiting.iter().position(|it| it.ordered) };
            self.waiting.insert(place.unwrap_or(self.waiting.len()), owed);
            return Some(true);
        };
        Some(self.assign(&owed, client_id))
    }

    /// Moves messages from the groups' queues to connected members, and ends the groups without members.
    pub(in crate::check::fault_free::reference) fn refill(&mut self, choices: &mut Choices) {
        let mut blocked = BTreeSet::new();
        let mut pending = std::mem::take(&mut self.waiting);
        while !pending.is_empty() {
            let index = self.pick_next(&pending, choices);
            let owed = pending.remove(index);
            if !self.by_client.values().any(|session| session.subscriptions.contains_key(&owed.group)) {
                self.note(|| Note::message(&owed.message.packet, format!("'{}' ended with it", owed.group)));
                continue;
            }
            // Members with QoS 0 take the backlog only if the group has no others.
            let has_only_qos0 = !self.by_client.values().any(|session| session.queues(&owed.group));
            let takes = |it: &Session| {
                it.queues(&owed.group) || (has_only_qos0 && it.subscriptions.contains_key(&owed.group))
            };
            let takers = self.by_client.iter().filter(|(_, it)| it.is_online() && takes(it));
            let may_wait = takers.clone().all(|(_, session)| session.may_be_busy());
            // Each shard has its own queue, and only the messages of one topic surely share a shard.
            let queue = (
                owed.group.clone(),
                (self.differences.shards > 1).then(|| owed.message.packet.topic.clone()),
            );
            let takers = takers.filter(|_| !blocked.contains(&queue)).map(|(id, _)| Some(id.clone()));
            let candidates: Vec<Option<ByteString>> = takers.chain(may_wait.then_some(None)).collect();
            if let Some(Some(client_id)) = choices.pick(&candidates) {
                self.assign(&owed, client_id);
            } else {
                blocked.insert(queue);
                self.waiting.push(owed);
            }
        }
    }

    /// The index of the next message to assign. The copies of the oldest message for several groups have no
    /// order, which matters only if a member has room for some of them, but possibly not for all.
    fn pick_next(&self, pending: &[Owed], choices: &mut Choices) -> usize {
        let copies = pending.iter().take_while(|it| Rc::ptr_eq(&it.message, &pending[0].message));
        let may_fill = |session: &Session| {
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
    pub(super) fn take_back_unsent(&mut self, client_id: &ByteString, choices: &mut Choices) {
        if self.differences.separate_nodes {
            return;
        }
        for delivery in std::mem::take(&mut self.get(client_id).queue.deliveries) {
            let is_unsent = delivery.id.is_none() && delivery.qos != QoS::AtMostOnce;
            let owed = Owed::returned(&delivery).filter(|_| is_unsent);
            if owed.and_then(|owed| self.dispatch(owed, 0, choices)).is_none() {
                self.get(client_id).queue.deliveries.push(delivery);
            }
        }
    }

    fn assign(&mut self, owed: &Owed, client_id: &ByteString) -> bool {
        let Owed { group, message, ordered, optional } = owed;
        self.note(|| Note::message(&message.packet, format!("'{group}' may have chosen '{client_id}'")));
        let member = self.get(client_id);
        let copy = copy_for(message, &[member.subscriptions[group]]).expect("there is a subscription");
        member.push(Delivery { group: Some(group.clone()), ordered: *ordered, optional: *optional, ..copy })
    }
}
