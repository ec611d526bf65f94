//! What a gateway reads of the applied state.

use super::Machine;
use super::publish::Target;
use crate::base::ids::{Incarnation, Offset, Position, ShardId};
use crate::base::level::Level;
use crate::base::time::{ClockOffset, WallTime};
use crate::codec::packet::QoS;
use crate::message::Message;
use crate::shard::entry::Attachment;
use crate::shard::owner::{Claim, Owner};
use crate::shard::participant::Participant;
use crate::shard::queue::{Queued, Slot};
use crate::shard::session::{SessionRecord, Subscription};
use crate::shard::verdict::Effect;
use crate::topic::{TopicFilter, TopicName};
use std::rc::Rc;

/// What is to be sent for a position.
#[derive(Clone, Debug)]
pub enum Pending<'a> {
    /// The message.
    Message {
        /// How.
        queued: &'a Queued,
        /// What.
        message: &'a Rc<Message>,
        /// Whether it may have been sent before.
        maybe_sent: bool,
    },
    /// PUBREL.
    Release,
    /// Nothing.
    Done,
}

impl Machine {
    /// Shard time: that of the last entry applied.
    pub fn time(&self) -> WallTime {
        self.time
    }

    /// The level at which it decides.
    pub fn level(&self) -> Level {
        self.added.level
    }

    /// Whom a session belongs to; `None` if it was made when sessions belonged to nobody, and
    /// nobody has resumed it since.
    pub fn owner(&self, session: Incarnation) -> Option<&Owner> {
        self.added.owners.get(&session).map(|owner| &**owner)
    }

    /// Whom the session of a client identifier belongs to, if `claim` may not have it.
    pub fn owner_against(&self, client_id: &str, claim: &Claim) -> Option<&Owner> {
        let owner = self.owner(self.incarnation_of(client_id)?);
        owner.filter(|owner| !claim.covers(owner))
    }

    /// The offset of the node's wall clock, as last recorded.
    pub fn clock(&self) -> ClockOffset {
        self.added.clock
    }

    /// A session.
    pub fn session(&self, session: Incarnation) -> Option<&SessionRecord> {
        self.sessions.get(&session)
    }

    /// All sessions.
    pub fn sessions(&self) -> impl Iterator<Item = &SessionRecord> {
        self.sessions.values()
    }

    /// What the shard holds of a session that concerns its topics.
    pub fn participant(&self, session: Incarnation) -> Option<&Participant> {
        self.participants.get(&session)
    }

    /// All sessions that concern the shard's topics.
    pub fn participants(&self) -> impl Iterator<Item = (Incarnation, &Participant)> {
        self.participants.iter().map(|(session, held)| (*session, held))
    }

    /// The message of something that is queued.
    ///
    /// # Panics
    /// If it is not queued any more.
    pub fn message(&self, offset: Offset) -> &Rc<Message> {
        self.log.get(offset)
    }

    /// Which shard it is.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// How many sessions and messages are held.
    pub fn counts(&self) -> (usize, usize) {
        (self.sessions.len(), self.log.len())
    }

    /// How many sessions are not connected, what sessions have subscribed to, and how many messages
    /// are retained.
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

    /// What a position of a session's queue asks for; `None` at the tail.
    pub fn pending<'m>(&'m self, held: &'m Participant, position: Position) -> Option<Pending<'m>> {
        let queue = &held.queue;
        if position < queue.base() {
            // A connection that was held back at the end of its span, while others finished what
            // comes next, is behind.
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

    /// Whether some message of this topic leaves a trace in the machine: it is wanted by a durable
    /// session or a shared subscription.
    pub fn wants(&self, topic: &TopicName) -> bool {
        self.has_taker(topic, |_, _| true)
    }

    /// The same of this message.
    pub fn wants_message(&self, message: &Message) -> bool {
        self.has_taker(&message.topic, |session, subscription| {
            !self.leaves_out(session, subscription, message)
        })
    }

    fn has_taker(&self, topic: &TopicName, concerns: impl Fn(Incarnation, &Subscription) -> bool) -> bool {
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

    /// Hands a message that leaves no trace (QoS 0, or wanted with QoS 0 only) to the sessions of
    /// the machine that want it; `rotation` picks the members of shared subscriptions.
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

    /// The retained messages that match a filter, except those that expired.
    pub fn retained(&self, filter: &TopicFilter, now: WallTime, mut visit: impl FnMut(&Rc<Message>)) {
        self.retained.for_each_match(filter, |_, offset| {
            let message = self.log.get(*offset);
            if !message.is_expired(now) {
                visit(message);
            }
        });
    }
}
