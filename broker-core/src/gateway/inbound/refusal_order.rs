//! Keeps a publisher's messages in order when one of them is refused. \[MQTT-4.6.0-5\]
//!
//! A refusal is final only once the client has received it. If the connection breaks first, a
//! client with a durable session sends the message again, and the broker may accept it this time.
//! Subscribers would then receive it after any later message that was accepted in between.
//!
//! So a later message on the same topic is accepted only after the client has *confirmed* the
//! refusal. Answers arrive in order, so each of these confirms it:
//! - the client reuses the packet identifier of the refused publish, or of a later one;
//! - it sends PUBREL for a later publish;
//! - it has sent Receive Maximum further publishes.
//!
//! Without a confirmation, the connection is closed after its pending acknowledgements. The client
//! reconnects and resends its unacknowledged publishes in their original order. \[MQTT-4.6.0-1\]
//!
//! The refusal of a QoS 2 publish is *provisional* until its PUBREC is sent: the publish succeeds if
//! it repeats a message that the session has accepted. A later message waits for that outcome.

use crate::base::ids::PacketId;
use crate::base::lazy_box::StaticEmpty;
use crate::gateway::intent::ClientIntent;
use crate::topic::TopicName;
use std::collections::{BTreeSet, VecDeque};

/// The packet identifiers of one connection's publishes in arrival order, starting at the oldest
/// refused publish whose refusal the client may not have received yet.
#[derive(Debug, Default)]
pub(crate) struct UnconfirmedRefusals {
    publishes: VecDeque<(PacketId, BlockedTopics)>,
    /// The refused QoS 2 publishes whose PUBREC is not sent yet.
    provisional: BTreeSet<PacketId>,
    /// Whether the connection is closing because a publish was left unacknowledged. All later
    /// publishes are then ignored too.
    is_closing: bool,
    /// Like `is_closing`, but the connection stays open for a moment, and still takes QoS 0.
    is_lingering: bool,
    /// Whether the lingering connection has reached its first refused publish, in the order of the responses.
    has_withheld_ack: bool,
}

/// The topics on which a publisher's later messages must not be accepted until it is known to have
/// received the response to an earlier publish.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BlockedTopics {
    /// No topic is blocked: the publish was accepted, or refused for a reason that also applies to
    /// a resend.
    NoTopic,
    Topic(TopicName),
    /// The publish was refused for lack of memory, which affects every topic.
    AllTopics,
}

impl BlockedTopics {
    fn covers(&self, topic: &TopicName) -> bool {
        match self {
            BlockedTopics::NoTopic => false,
            BlockedTopics::Topic(refused) => refused == topic,
            BlockedTopics::AllTopics => true,
        }
    }
}

impl StaticEmpty for UnconfirmedRefusals {
    const NOTHING: &'static Self = &UnconfirmedRefusals {
        publishes: VecDeque::new(),
        provisional: BTreeSet::new(),
        is_closing: false,
        is_lingering: false,
        has_withheld_ack: false,
    };
}

impl UnconfirmedRefusals {
    /// Whether a refusal is still unconfirmed or the connection is closing. If not,
    /// [`UnconfirmedRefusals::on_intent`] need not be called.
    pub(crate) fn is_active(&self) -> bool {
        !self.publishes.is_empty() || self.is_closing || self.is_lingering
    }

    pub(super) fn is_lingering(&self) -> bool {
        self.is_lingering
    }

    /// Whether a lingering connection must withhold its next acknowledgement. Those before the first refusal are sent,
    /// even if their shards answer later, or the client would resend accepted publishes on every reconnect.
    pub(super) fn withholds_ack(&mut self, is_refusal: bool) -> bool {
        self.has_withheld_ack |= is_refusal;
        self.has_withheld_ack
    }

    pub(super) fn set_lingering(&mut self) {
        self.is_lingering = true;
    }

    /// Records that a publish was left unacknowledged, so that all later publishes are ignored too.
    pub(super) fn set_closing(&mut self) {
        self.is_closing = true;
    }

    /// Forgets the refused publishes whose refusal the client must have received before it sent the
    /// packet behind `intent`. Returns false if the intent must be dropped because the connection
    /// is closing.
    pub(crate) fn on_intent(&mut self, intent: &ClientIntent, receive_max: u16) -> bool {
        match intent {
            ClientIntent::Publish { .. } | ClientIntent::Answer { .. } if self.is_closing => return false,
            ClientIntent::Publish { receipt: Some(_), .. } if self.is_lingering => return false,
            ClientIntent::Publish { receipt: Some(receipt), .. } | ClientIntent::Answer { receipt, .. } => {
                receipt.publish_id().into_iter().for_each(|id| self.on_publish(id, receive_max));
            }
            ClientIntent::Release { id, .. } => self.confirm(*id),
            _ => {}
        }
        true
    }

    /// Records that the client has received the acknowledgements up to and including that of
    /// publish `id`.
    fn confirm(&mut self, id: PacketId) {
        if let Some(index) = self.publishes.iter().position(|(other, _)| *other == id) {
            self.discard_oldest(index + 1);
        }
    }

    fn on_publish(&mut self, id: PacketId, receive_max: u16) {
        self.confirm(id);
        self.discard_oldest((self.publishes.len() + 1).saturating_sub(receive_max.max(1).into()));
        if !self.publishes.is_empty() {
            self.publishes.push_back((id, BlockedTopics::NoTopic));
        }
    }

    /// Records the refusal of the latest publish, which has the packet identifier `id`.
    pub(crate) fn on_refusal(&mut self, id: PacketId, blocks: BlockedTopics) {
        self.publishes.pop_back_if(|(latest, _)| *latest == id);
        self.publishes.push_back((id, blocks));
    }

    pub(crate) fn blocks(&self, topic: &TopicName) -> bool {
        self.publishes.iter().any(|(_, blocks)| blocks.covers(topic))
    }

    /// Marks the refusal of the QoS 2 publish `id` as provisional.
    pub(crate) fn set_provisional(&mut self, id: PacketId) {
        self.provisional.insert(id);
    }

    pub(super) fn is_provisional(&self, id: PacketId) -> bool {
        self.provisional.contains(&id)
    }

    /// Whether messages on `topic` must wait for a refused QoS 2 publish whose PUBREC may still be a success.
    pub(crate) fn blocks_provisionally(&self, topic: &TopicName) -> bool {
        self.publishes.iter().any(|(id, blocks)| blocks.covers(topic) && self.is_provisional(*id))
    }

    /// Records the PUBREC for the provisionally refused publish `id`. A success withdraws the
    /// refusal.
    pub(super) fn on_pubrec(&mut self, id: PacketId, is_success: bool) {
        self.provisional.remove(&id);
        if is_success && let Some((_, blocks)) = self.publishes.iter_mut().find(|(other, _)| *other == id) {
            *blocks = BlockedTopics::NoTopic;
            self.discard_oldest(0);
        }
    }

    /// Forgets the latest publish, `id`, which will be submitted again. It would otherwise look like
    /// a reused packet identifier, and confirm the earlier refusals.
    pub(crate) fn retract(&mut self, id: PacketId) {
        self.publishes.pop_back_if(|(latest, _)| *latest == id);
    }

    fn discard_oldest(&mut self, count: usize) {
        self.publishes.drain(..count);
        while self.publishes.pop_front_if(|(_, blocks)| *blocks == BlockedTopics::NoTopic).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::{BlockedTopics, PacketId, TopicName, UnconfirmedRefusals};

    fn id(number: u16) -> PacketId {
        PacketId::new(number).expect("not 0")
    }

    fn topic(name: &str) -> TopicName {
        TopicName::parse(name.into()).expect("valid")
    }

    /// Publish 1 on topic `a` was refused, and publish 2 on another topic was accepted.
    fn after_refusal(receive_max: u16) -> UnconfirmedRefusals {
        let mut refusals = UnconfirmedRefusals::default();
        refusals.on_refusal(id(1), BlockedTopics::Topic(topic("a")));
        refusals.on_publish(id(2), receive_max);
        assert!(refusals.blocks(&topic("a")) && !refusals.blocks(&topic("b")));
        refusals
    }

    #[test]
    fn a_reused_identifier_confirms_the_refusal() {
        for reused in [1, 2] {
            let mut refusals = after_refusal(10);
            refusals.on_publish(id(reused), 10);
            assert!(refusals.publishes.is_empty());
        }
    }

    #[test]
    fn flow_control_confirms_the_refusal_and_bounds_the_state() {
        let mut refusals = after_refusal(3);
        refusals.on_publish(id(3), 3);
        assert!(refusals.blocks(&topic("a")), "all three may be in flight");
        refusals.on_publish(id(4), 3);
        assert!(refusals.publishes.is_empty());
    }

    #[test]
    fn only_a_successful_pubrec_withdraws_a_provisional_refusal() {
        for is_success in [false, true] {
            let mut refusals = after_refusal(10);
            refusals.set_provisional(id(1));
            assert!(
                refusals.blocks_provisionally(&topic("a")) && !refusals.blocks_provisionally(&topic("b"))
            );
            refusals.retract(id(2));
            refusals.on_pubrec(id(1), is_success);
            refusals.on_publish(id(2), 10);
            assert!(!refusals.blocks_provisionally(&topic("a")));
            assert_eq!((refusals.blocks(&topic("a")), refusals.is_active()), (!is_success, !is_success));
        }
    }

    #[test]
    fn a_confirmation_does_not_cover_later_refusals() {
        let mut refusals = after_refusal(10);
        refusals.on_refusal(id(2), BlockedTopics::Topic(topic("b")));
        refusals.confirm(id(1));
        assert!(!refusals.blocks(&topic("a")) && refusals.blocks(&topic("b")));
    }
}
