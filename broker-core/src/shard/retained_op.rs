//! The log operations that advance and close [retained cursors](super::retained_cursors).

use super::request_id::Attachment;
use crate::base::ids::Position;
use serde::{Deserialize, Serialize};

/// A gateway's request about a subscriber's remaining retained messages, answered with
/// `Verdict::RetainedBatch`. The variant order is part of the on-disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RetainedOp {
    /// Appends the next batch to a durable session's queue.
    Fetch {
        /// The session and its connection.
        session: Attachment,
        /// The first position of the queue that the connection has not sent.
        sent: Position,
    },
    /// Appends the next batch of a clean session's subscription to the gateway's hub queue.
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
