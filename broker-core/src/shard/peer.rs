//! What a session's shard tells other shards that the session concerns.

use super::attachment::Attachment;
use super::read_rules::ReadRules;
use super::stream::GatewayId;
use super::subscription::Subscription;
use crate::base::ids::{Incarnation, Position};
use crate::base::level::Level;
use crate::message::Message;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// A message from the session's shard. The order of variants is part of the format on disk: new
/// ones go to the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PeerOp {
    /// This attachment has the session now. Requests with a lower epoch are refused.
    Bind {
        /// The attachment.
        attachment: Attachment,
        /// The client identifier.
        client_id: ByteString,
        /// The most unacknowledged messages the client takes at a time.
        window: u16,
        /// The gateway of the client. `None` if the session is not connected.
        gateway: Option<GatewayId>,
    },
    /// The connection with this attachment is gone.
    Unbind {
        /// The attachment.
        attachment: Attachment,
        /// How much of the queue here it has sent.
        sent: Sent,
    },
    /// A subscription was made or changed.
    Route {
        /// The session.
        attachment: Attachment,
        /// The filter.
        filter: TopicFilter,
        /// Its options.
        subscription: Subscription,
        /// Whether it replaces an earlier one: then Retain Handling 1 asks for no retained
        /// messages. \[MQTT-3.3.1-10\]
        existed: bool,
    },
    /// A subscription was given up.
    Unroute {
        /// The session.
        attachment: Attachment,
        /// The filter.
        filter: TopicFilter,
    },
    /// A session ended.
    Retire {
        /// The session.
        incarnation: Incarnation,
    },
    /// A will.
    Publish {
        /// The message, without its expiry.
        message: Rc<Message>,
        /// Seconds until it expires, in the time of the receiving shard: clocks of shards differ.
        expiry_s: Option<u32>,
    },
    /// The topics that a member of shared subscriptions may read.
    ReadRules {
        /// The session.
        incarnation: Incarnation,
        /// The rules. `None` allows every topic.
        rules: Option<Rc<ReadRules>>,
    },
}

impl PeerOp {
    /// The level that a program needs to apply it.
    pub(crate) fn level(&self) -> Level {
        match self {
            PeerOp::ReadRules { .. } => Level::THIRD,
            PeerOp::Bind { .. }
            | PeerOp::Unbind { .. }
            | PeerOp::Route { .. }
            | PeerOp::Unroute { .. }
            | PeerOp::Retire { .. }
            | PeerOp::Publish { .. } => Level::FIRST,
        }
    }
}

/// How much of a queue a lost connection has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sent {
    /// Nothing.
    Nothing,
    /// Nothing from this position on.
    Below(Position),
    /// Unknown: at most what a gateway may send beyond what is committed.
    Unknown,
}
