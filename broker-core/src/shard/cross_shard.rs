//! Operations that a session's home shard sends to the shards of the session's topics.

use super::late_wills::WillDueTime;
use super::request_id::{FencingToken, GatewayId};
use super::session::read_rules::ReadRules;
use super::session::subscription::Subscription;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{QueuePos, SessionId};
use crate::base::time::WallTime;
use crate::message::Message;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// An operation from a session's home shard to a topic's shard. The variant order is part of the
/// on-disk format: add new variants at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CrossShardOp {
    /// Binds the session to a connection. Requests with a lower epoch are rejected from then on.
    Bind {
        /// The session and its current connection.
        fencing_token: FencingToken,
        /// The client identifier.
        client_id: ByteString,
        /// The maximum number of unacknowledged messages in flight to the client.
        window: u16,
        /// The gateway of the client. `None` if the session is not connected.
        gateway: Option<GatewayId>,
    },
    /// A connection has closed.
    Unbind {
        /// The session and the connection that closed.
        fencing_token: FencingToken,
        /// How much of the receiving shard's queue was sent on the connection.
        sent: SendProgress,
    },
    /// Adds or updates a subscription.
    Route {
        /// The session.
        fencing_token: FencingToken,
        /// The topic filter.
        filter: TopicFilter,
        /// The subscription's options and identifier.
        subscription: Subscription,
        /// Whether the subscription replaces an existing one, in which case Retain Handling 1
        /// suppresses retained messages. \[MQTT-3.3.1-10\]
        existed: bool,
    },
    /// Removes a subscription.
    Unroute {
        /// The session.
        fencing_token: FencingToken,
        /// The topic filter.
        filter: TopicFilter,
    },
    /// A session has ended, so its state on the receiving shard is to be removed.
    Retire {
        /// The session.
        session_id: SessionId,
    },
    /// Publishes a will message.
    Publish {
        /// The message, without its expiry.
        message: Rc<Message>,
        /// The message expiry interval in seconds. It is relative because the clocks of shards
        /// differ.
        expiry_s: Option<u32>,
    },
    /// The topics that a member of shared subscriptions may read.
    ReadRules {
        /// The session.
        session_id: SessionId,
        /// The rules. `None` allows every topic.
        rules: Option<Rc<ReadRules>>,
    },
    /// Like [`CrossShardOp::Publish`], for a retained will message that a newer retained publish may
    /// supersede.
    PublishDue {
        /// The message, without its expiry.
        message: Rc<Message>,
        /// The message expiry interval in seconds.
        expiry_s: Option<u32>,
        /// When the will was due.
        due: WillDueTime,
    },
    /// A member of shared subscriptions has a clean session, so its full queue refuses no publish.
    CleanMember {
        /// The session.
        session_id: SessionId,
    },
}

impl CrossShardOp {
    /// The will that this operation publishes, and its expiry interval.
    pub fn will(&self) -> Option<(&Rc<Message>, Option<u32>)> {
        match self {
            CrossShardOp::Publish { message, expiry_s }
            | CrossShardOp::PublishDue { message, expiry_s, .. } => Some((message, *expiry_s)),
            _ => None,
        }
    }

    /// The copy of this outbox operation to send at the shard time `time`.
    pub(crate) fn sent_at(&self, time: WallTime) -> CrossShardOp {
        let mut op = self.clone();
        if let CrossShardOp::PublishDue { due, .. } = &mut op {
            due.sent_at = time;
        }
        op
    }

    /// The feature level required to apply this operation.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            CrossShardOp::ReadRules { .. } => FeatureLevel::READ_RULES,
            CrossShardOp::PublishDue { .. } => FeatureLevel::LATE_WILLS,
            CrossShardOp::CleanMember { .. } => FeatureLevel::LOSSLESS_QUEUES,
            CrossShardOp::Bind { .. }
            | CrossShardOp::Unbind { .. }
            | CrossShardOp::Route { .. }
            | CrossShardOp::Unroute { .. }
            | CrossShardOp::Retire { .. }
            | CrossShardOp::Publish { .. } => FeatureLevel::FIRST,
        }
    }
}

/// How much of a queue was sent on a connection that has closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SendProgress {
    /// No message was sent.
    Nothing,
    /// Only messages at queue positions below this one may have been sent to the client.
    Below(QueuePos),
    /// The amount sent is unknown, so every position that flow control allowed the gateway to send
    /// counts as possibly sent, unless it was queued while the connection was suspended.
    Unknown,
}
