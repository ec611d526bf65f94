//! The log operations for presence events and stuck sessions.

use super::presence::ConnectionInfo;
use super::request_id::FencingToken;
use crate::base::ids::{QueuePos, SessionId};
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// A report about a client's connection, or its remedy. The variant order is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ConnectionOp {
    /// Publishes the presence event `connected`. Goes to the session's home shard.
    Connected {
        /// The connection.
        session: FencingToken,
        /// The topic and the fields of both events.
        info: ConnectionInfo,
        /// The JSON members that only this event has.
        details: ByteString,
        /// The event's `connected_at` if the gateway has already published it, at a lower feature level.
        announced_at: Option<u64>,
    },
    /// Publishes the presence event `disconnected` with the gateway's reason. Precedes the `Detach`.
    Closed {
        /// The connection.
        session: FencingToken,
        /// The value of the field `reason`.
        reason: ByteString,
    },
    /// A connection has ended, and this was the first retransmission that its client had not acknowledged.
    /// Goes to the shard of the queue.
    Stuck {
        /// The session.
        session: SessionId,
        /// The message's position in the session's queue.
        position: QueuePos,
    },
    /// An administrator removes the message on which a session is stuck.
    Skip {
        /// The session.
        session: SessionId,
        /// The message's position in the session's queue.
        position: QueuePos,
    },
}

impl ConnectionOp {
    /// The approximate size of the data that this operation adds to the log.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            ConnectionOp::Connected { info, details, .. } => {
                (info.topic.len() + info.fields.len() + details.len()) as u64
            }
            ConnectionOp::Closed { .. } | ConnectionOp::Stuck { .. } | ConnectionOp::Skip { .. } => 0,
        }
    }
}
