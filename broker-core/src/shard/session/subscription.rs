//! The options of a subscription.

use crate::codec::packet::SubscriptionOptions;
use crate::message::{self, Message};
use serde::{Deserialize, Serialize};

/// One subscription of one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// Granted QoS, No Local, Retain As Published, Retain Handling.
    pub options: SubscriptionOptions,
    /// The subscription identifier.
    pub id: Option<u32>,
}

impl Subscription {
    /// Whether this subscription of `client_id` excludes a message that its filter matches: either
    /// because of the publisher, or because the subscriber is a node that wants [only retained
    /// messages](Subscription::is_for_retained).
    pub fn excludes(&self, client_id: &str, message: &Message) -> bool {
        if message::is_node(client_id) {
            return message::is_second_hop(client_id, &message.publisher)
                || (self.is_for_retained() && !message.retain);
        }
        // [MQTT-3.8.3-3]
        self.options.no_local && client_id == &*message.publisher
    }

    /// Whether a subscription held by another node wants only retained messages. This is encoded by
    /// clearing No Local, which is otherwise unused there: a node never receives its own messages.
    pub fn is_for_retained(&self) -> bool {
        !self.options.no_local
    }
}
