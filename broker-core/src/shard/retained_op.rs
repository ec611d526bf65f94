//! The log operations that advance and close [retained cursors](super::retained_cursors).

use super::request_id::FencingToken;
use crate::base::ids::QueuePos;
use serde::{Deserialize, Serialize};

/// A gateway's request about a subscriber's remaining retained messages, answered with
/// `ApplyResult::RetainedBatch`. The variant order is part of the on-disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetainedOp {
    /// Appends the next batch to a durable session's queue.
    Fetch {
        /// The session and its connection.
        session: FencingToken,
        /// The first position of the queue that the connection has not sent.
        sent: QueuePos,
    },
    /// Appends the next batch of a clean session's subscription to the gateway's clean-session queue.
    FetchClean {
        /// The gateway's ID of the subscription.
        tag: u64,
    },
    /// Closes the cursor of a clean session's subscription.
    CloseClean {
        /// The gateway's ID of the subscription.
        tag: u64,
    },
}
