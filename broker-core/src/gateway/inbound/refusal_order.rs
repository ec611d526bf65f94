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
//! Without a confirmation, the connection is closed after its pending acknowledgements. The client
//! reconnects and resends its unacknowledged publishes in their original order. \[MQTT-4.6.0-1\]

use super::pending::End;
use super::unconfirmed_refusals::Blocks;
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::codec::packet::QoS;
use crate::gateway::connected_client::ConnectedClient;
use crate::gateway::connection::Conn;
use crate::gateway::intent::Intent;
use crate::gateway::state::Gateway;
use crate::message::Message;
use crate::replication::Receipt;
use crate::topic::TopicName;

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
        self.close_after_pending(conn, End::Resend);
        false
    }

    /// Leaves a publish unacknowledged, and closes the connection after acknowledging earlier
    /// publishes. Closing immediately would lose those acknowledgements. The client would then
    /// resend accepted messages, and with little disk space it would never get past them.
    pub(crate) fn close_after_answers(&mut self, conn: ConnId, reason: ReasonCode, why: &'static str) {
        let Some(link) = self.open_link_mut(conn) else { return self.refuse_to_serve(conn, reason, why) };
        link.rare.refusals.is_closing = true;
        self.close_after_pending(conn, End::Refuse(reason, why));
    }

    /// Updates the connection's unconfirmed refusals before `intent` is routed: clears the
    /// confirmed ones, and records a Quota Exceeded refusal. Returns false if the intent must be
    /// dropped because the connection is closing.
    pub(crate) fn track_refusals(&mut self, conn: ConnId, intent: &Intent) -> bool {
        let receive_max = self.limits.receive_max;
        // A mutable borrow of the state would allocate it for every connection.
        let is_tracked = |link: &&mut ConnectedClient| {
            !link.rare.refusals.publishes.is_empty() || link.rare.refusals.is_closing
        };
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

    /// Closes a connection so that the client reconnects and resends its unacknowledged publishes.
    pub(crate) fn close_for_resend(&mut self, conn: ConnId) {
        self.give_up(conn, "publishes are accepted again; reconnect to resend unanswered ones in order");
    }

    fn block_after(&mut self, receipt: &Receipt, blocks: Blocks) {
        // A session that ends with its connection resends nothing.
        let link = self.open_link_mut(receipt.conn()).filter(|link| link.durable);
        if let Some((link, id)) = link.zip(receipt.publish_id()) {
            link.rare.refusals.on_refusal(id, blocks);
        }
    }

    fn open_link_mut(&mut self, conn: ConnId) -> Option<&mut ConnectedClient> {
        self.conns.get_mut(&conn).and_then(Conn::link_mut)
    }
}
