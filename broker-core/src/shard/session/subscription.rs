//! The options of a subscription.

use crate::codec::packet::{QoS, SubscriptionOptions};
use crate::message::audience::MessageAudience;
use crate::message::recording::RECORDING_ID;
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
    /// Whether this is a [recording subscription](crate::message::recording), provided that it is not shared.
    pub(crate) fn is_recording(&self) -> bool {
        self.id == Some(RECORDING_ID) && self.options.qos > QoS::AtMostOnce
    }

    /// Whether `message` must be withheld from the subscriber `client_id` although the filter
    /// matches. For a client, this implements No Local. For a peer node, the routing strategy decides.
    /// A copy for a shared subscription is withheld from both.
    pub(crate) fn excludes(&self, client_id: &str, message: &Message) -> bool {
        if MessageAudience::of(message) == MessageAudience::Group {
            return true;
        }
        if message::is_node(client_id) {
            return !message::is_forwarded(
                message,
                &message::hop(client_id, message, !self.is_for_retained()),
            );
        }
        // No Local: a client does not receive its own messages. [MQTT-3.8.3-3]
        self.options.no_local && client_id == &*message.publisher
    }

    /// Whether a subscription held by a peer node wants only retained messages. Such a subscription
    /// is marked by a cleared No Local flag. The flag has no other use for a peer node, which never
    /// receives its own messages anyway.
    pub(crate) fn is_for_retained(&self) -> bool {
        !self.options.no_local
    }
}
