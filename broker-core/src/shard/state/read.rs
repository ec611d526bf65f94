//! Read-only access to the applied shard state.

use super::ShardState;
use super::publish::Target;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Incarnation, Offset, Position, ShardId};
use crate::base::time::{ClockOffset, WallTime};
use crate::codec::packet::QoS;
use crate::message::Message;
use crate::shard::entry::Attachment;
use crate::shard::participant::Participant;
use crate::shard::queue::{Queued, Slot};
use crate::shard::session::owner::{Claim, Owner};
use crate::shard::session::{SessionRecord, Subscription};
use crate::shard::verdict::Effect;
use crate::topic::{TopicFilter, TopicName};
use std::rc::Rc;

/// The packet to send for a queue position.
#[derive(Clone, Debug)]
pub enum Pending<'a> {
    /// A PUBLISH.
    Message {
        /// The delivery options.
        queued: &'a Queued,
        /// The message to deliver.
        message: &'a Rc<Message>,
        /// Whether the message may have been sent before.
        maybe_sent: bool,
    },
    /// A PUBREL.
    Release,
    /// No packet: delivery is complete.
    Done,
}

impl ShardState {
    /// The shard time as of the last applied entry.
    pub fn time(&self) -> WallTime {
        self.time
    }

    /// The feature level at which entries are applied.
    pub fn level(&self) -> FeatureLevel {
        self.added.level
    }

    /// The owner of a session; `None` if it was created before sessions had owners and has not been
    /// claimed since.
    pub fn owner(&self, session: Incarnation) -> Option<&Owner> {
        self.added.owners.get(&session).map(|owner| &**owner)
    }

    /// The owner of the session of `client_id`, if that owner prevents `claim` from attaching.
    pub fn owner_against(&self, client_id: &str, claim: &Claim) -> Option<&Owner> {
        let owner = self.owner(self.incarnation_of(client_id)?);
        owner.filter(|owner| !claim.covers(owner))
    }

    /// The offset of the node's wall clock, as last recorded.
    pub fn clock(&self) -> ClockOffset {
        self.added.clock
    }

    /// Looks up a session by its ID.
    pub fn session(&self, session: Incarnation) -> Option<&SessionRecord> {
        self.sessions.get(&session)
    }

    /// All sessions whose home is this shard.
    pub fn sessions(&self) -> impl Iterator<Item = &SessionRecord> {
        self.sessions.values()
    }

    /// The queue and subscriptions that this shard holds for a session.
    pub fn participant(&self, session: Incarnation) -> Option<&Participant> {
        self.participants.get(&session)
    }

    /// All sessions that hold state for this shard's topics.
    pub fn participants(&self) -> impl Iterator<Item = (Incarnation, &Participant)> {
        self.participants.iter().map(|(session, held)| (*session, held))
    }

    /// The stored message at `offset`.
    ///
    /// # Panics
    /// If the message is no longer queued or retained.
    pub fn message(&self, offset: Offset) -> &Rc<Message> {
        self.log.get(offset)
    }

    /// The ID of this shard.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// The number of sessions and of stored messages.
    pub fn counts(&self) -> (usize, usize) {
        (self.sessions.len(), self.log.len())
    }

    /// The number of disconnected sessions, of subscriptions, and of retained messages.
    pub fn totals(&self) -> (usize, usize, usize) {
        let away = self.sessions.values().filter(|record| record.gateway.is_none()).count();
        let subscriptions = self.sessions.values().map(|record| record.subscriptions.len()).sum();
        (away, subscriptions, self.retained.len())
    }

    pub(super) fn incarnation_of(&self, client_id: &str) -> Option<Incarnation> {
        let has_it = |number| {
            self.sessions.get(&Incarnation(number)).is_some_and(|record| record.client_id == client_id)
        };
        self.clients.find(client_id, has_it).map(Incarnation)
    }

    /// The session of a client identifier.
    pub fn session_of(&self, client_id: &str) -> Option<&SessionRecord> {
        self.incarnation_of(client_id).map(|session| &self.sessions[&session])
    }

    /// The last attachment of a client's session, if it has one.
    pub fn last_attachment(&self, client_id: &str) -> Option<Attachment> {
        self.session_of(client_id).map(SessionRecord::attachment)
    }

    /// The packet to send for a position of a session's queue; `None` at or beyond the tail.
    pub fn pending<'m>(&'m self, held: &'m Participant, position: Position) -> Option<Pending<'m>> {
        let queue = &held.queue;
        if position < queue.base() {
            // A connection can fall behind the base if it was paused at the end of its send span
            // while the following positions were completed by other means.
            return Some(Pending::Done);
        }
        Some(match queue.get(position)? {
            Slot::Waiting(queued) => Pending::Message {
                queued,
                message: self.log.get(queued.offset),
                maybe_sent: position < queue.sent(),
            },
            Slot::Received => Pending::Release,
            Slot::Done => Pending::Done,
        })
    }

    /// Whether a message on this topic may need to be queued: a durable session subscribes with QoS
    /// 1 or 2, or a shared subscription matches.
    pub fn wants(&self, topic: &TopicName) -> bool {
        self.has_queueing_subscriber(topic, |_, _| true)
    }

    /// Like `wants` for the message's topic, but ignores subscriptions that exclude this message,
    /// such as by No Local.
    pub fn wants_message(&self, message: &Message) -> bool {
        self.has_queueing_subscriber(&message.topic, |session, subscription| {
            !self.leaves_out(session, subscription, message)
        })
    }

    fn has_queueing_subscriber(
        &self,
        topic: &TopicName,
        concerns: impl Fn(Incarnation, &Subscription) -> bool,
    ) -> bool {
        let mut wanted = false;
        if self.routes.is_empty() && self.group_routes.is_empty() {
            return false;
        }
        self.routes.for_each_match(topic, |session, subscription| {
            wanted |= subscription.options.qos > QoS::AtMostOnce && concerns(*session, subscription);
        });
        if !wanted && !self.group_routes.is_empty() {
            self.group_routes.for_each_match(topic, |_, ()| wanted = true);
        }
        wanted
    }

    /// Delivers an unlogged message (published or subscribed with QoS 0) to the matching sessions
    /// of this shard, and returns whether any matched. `rotation` selects the members of shared
    /// subscriptions.
    pub fn route_volatile(
        &self,
        message: &Rc<Message>,
        rotation: u64,
        mut deliver: impl FnMut(Effect),
    ) -> bool {
        let mut matched = false;
        if !self.routes.is_empty() {
            for target in self.ordinary_targets(message) {
                matched = true;
                deliver(target.volatile(message));
            }
        }
        if !self.group_routes.is_empty() {
            for filter in self.matching_groups(&message.topic) {
                if let Some(member) = self.pick_volatile(&filter, &message.topic, rotation) {
                    matched = true;
                    deliver(Target::of_member(message, &filter, &member).volatile(message));
                }
            }
        }
        matched
    }

    /// Visits the unexpired retained messages that match a filter.
    pub fn retained(&self, filter: &TopicFilter, now: WallTime, mut visit: impl FnMut(&Rc<Message>)) {
        self.retained.for_each_match(filter, |_, offset| {
            let message = self.log.get(*offset);
            if !message.is_expired(now) {
                visit(message);
            }
        });
    }
}
