//! Keeps a publisher's messages in order when one of them is refused. \[MQTT-4.6.0-5\]
//!
//! A refusal is final only once the client has received it. If the connection breaks first, a client
//! with a durable session sends the message again, and it may be accepted then. It would follow any
//! later message that was accepted in between.
//!
//! So a later message on the same topic is accepted only after the client has *confirmed* the
//! refusal. Answers arrive in order, so each of these confirms it:
//! - the client reuses the packet identifier of the refused publish, or of a later one;
//! - it sends PUBREL for a later publish;
//! - it has sent Receive Maximum further publishes.
//!
//! Without a confirmation, the connection is closed after its pending answers. The client reconnects
//! and resends its unanswered publishes in their original order. \[MQTT-4.6.0-1\]

use super::conn::Conn;
use super::gateway::Gateway;
use super::held::End;
use super::intent::Intent;
use super::link::Link;
use crate::base::ids::{ConnId, PacketId};
use crate::base::seldom::Nothing;
use crate::codec::ReasonCode;
use crate::codec::packet::QoS;
use crate::message::Message;
use crate::replication::Receipt;
use crate::topic::TopicName;
use std::collections::VecDeque;

/// The publishes of one connection, from its oldest unconfirmed refusal on.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedRefusals {
    publishes: VecDeque<(PacketId, Blocks)>,
    /// Whether a publish was left unanswered. All later ones are ignored too.
    is_closing: bool,
}

/// The topics on which a publish blocks later messages.
#[derive(Debug, PartialEq, Eq)]
enum Blocks {
    /// It was accepted, or refused for a reason that a resend would meet again.
    NoTopic,
    Topic(TopicName),
    /// It was refused for lack of memory, which concerns every topic.
    AllTopics,
}

impl Nothing for UnconfirmedRefusals {
    const NOTHING: &'static Self = &UnconfirmedRefusals { publishes: VecDeque::new(), is_closing: false };
}

impl UnconfirmedRefusals {
    /// The client has received the answer to the publish with this identifier, and all before it.
    fn confirm(&mut self, id: PacketId) {
        if let Some(place) = self.publishes.iter().position(|(held, _)| *held == id) {
            self.forget(place + 1);
        }
    }

    fn on_publish(&mut self, id: PacketId, receive_max: u16) {
        self.confirm(id);
        self.forget((self.publishes.len() + 1).saturating_sub(receive_max.max(1).into()));
        if !self.publishes.is_empty() {
            self.publishes.push_back((id, Blocks::NoTopic));
        }
    }

    /// The latest publish, which has this identifier, is refused.
    fn on_refusal(&mut self, id: PacketId, blocks: Blocks) {
        self.publishes.pop_back_if(|(latest, _)| *latest == id);
        self.publishes.push_back((id, blocks));
    }

    fn blocks(&self, topic: &TopicName) -> bool {
        self.publishes.iter().any(|(_, blocks)| match blocks {
            Blocks::NoTopic => false,
            Blocks::Topic(refused) => refused == topic,
            Blocks::AllTopics => true,
        })
    }

    fn forget(&mut self, count: usize) {
        self.publishes.drain(..count);
        while self.publishes.pop_front_if(|(_, blocks)| *blocks == Blocks::NoTopic).is_some() {}
    }
}

impl Gateway {
    /// Records that routing refuses a publish for a temporary reason.
    pub(crate) fn note_refusal(&mut self, receipt: &Receipt, topic: &TopicName) {
        self.block_after(receipt, Blocks::Topic(topic.owned()));
    }

    /// Whether routing may accept a message without overtaking a refused one. If not, routing must
    /// leave the publish unanswered, and the connection is closed.
    pub(crate) fn keeps_order(&mut self, conn: ConnId, message: &Message) -> bool {
        let Some(link) = self.open_link_mut(conn) else { return true };
        if message.qos == QoS::AtMostOnce || !link.rare.refusals.blocks(&message.topic) {
            return true;
        }
        link.rare.refusals.is_closing = true;
        self.end_in_turn(conn, End::Resend);
        false
    }

    /// Leaves a publish unanswered, and closes the connection after the answers to earlier ones.
    /// Closing at once would drop those answers. The client would then resend accepted messages, and
    /// with little space it would never get beyond them.
    pub(crate) fn close_after_answers(&mut self, conn: ConnId, reason: ReasonCode, why: &'static str) {
        let Some(link) = self.open_link_mut(conn) else { return self.refuse_to_serve(conn, reason, why) };
        link.rare.refusals.is_closing = true;
        self.end_in_turn(conn, End::Refuse(reason, why));
    }

    /// Looks for confirmations in an intent that is about to be routed. Returns false if the intent
    /// must be ignored.
    pub(super) fn track_refusals(&mut self, conn: ConnId, intent: &Intent) -> bool {
        let receive_max = self.limits.receive_max;
        // A mutable borrow of the state would allocate it for every connection.
        let is_tracked =
            |link: &&mut Link| !link.rare.refusals.publishes.is_empty() || link.rare.refusals.is_closing;
        if let Some(link) = self.open_link_mut(conn).filter(is_tracked) {
            let refusals = &mut link.rare.refusals;
            match intent {
                Intent::Publish { .. } | Intent::Answer { .. } if refusals.is_closing => return false,
                Intent::Publish { receipt: Some(receipt), .. } | Intent::Answer { receipt, .. } => {
                    receipt.publish_id().into_iter().for_each(|id| refusals.on_publish(id, receive_max));
                }
                Intent::Release { id, .. } => refusals.confirm(*id),
                _ => {}
            }
        }
        if let Intent::Answer { receipt, reason: ReasonCode::QuotaExceeded, .. } = intent {
            self.block_after(receipt, Blocks::AllTopics);
        }
        true
    }

    /// Closes a connection on which a publish was left unanswered.
    pub(super) fn close_for_resend(&mut self, conn: ConnId) {
        self.give_up(conn, "publishes are accepted again; reconnect to resend unanswered ones in order");
    }

    fn block_after(&mut self, receipt: &Receipt, blocks: Blocks) {
        // A session that ends with its connection resends nothing.
        let link = self.open_link_mut(receipt.conn()).filter(|link| link.durable);
        if let Some((link, id)) = link.zip(receipt.publish_id()) {
            link.rare.refusals.on_refusal(id, blocks);
        }
    }

    fn open_link_mut(&mut self, conn: ConnId) -> Option<&mut Link> {
        self.conns.get_mut(&conn).and_then(Conn::link_mut)
    }
}

#[cfg(test)]
mod tests {
    use super::{Blocks, PacketId, TopicName, UnconfirmedRefusals};

    fn id(number: u16) -> PacketId {
        PacketId::new(number).expect("not 0")
    }

    fn topic(name: &str) -> TopicName {
        TopicName::parse(name.into()).expect("valid")
    }

    /// Publish 1 on topic `a` was refused, and publish 2 on another topic was accepted.
    fn after_refusal(receive_max: u16) -> UnconfirmedRefusals {
        let mut refusals = UnconfirmedRefusals::default();
        refusals.on_refusal(id(1), Blocks::Topic(topic("a")));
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
    fn a_confirmation_does_not_cover_later_refusals() {
        let mut refusals = after_refusal(10);
        refusals.on_refusal(id(2), Blocks::Topic(topic("b")));
        refusals.confirm(id(1));
        assert!(!refusals.blocks(&topic("a")) && refusals.blocks(&topic("b")));
    }
}
