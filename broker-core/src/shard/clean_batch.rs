//! The changes of a gateway's subscriptions that share one log entry, and their results.
//!
//! A filter that spans shards needs a request to each of them. Without batches, a SUBSCRIBE of 50 such filters
//! would need 800 entries on 16 shards.

use super::{ApplyResult, Op};
use crate::base::ids::QueuePos;
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};

/// An element of [`Op::CleanBatch`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the operations")]
pub enum CleanChange {
    /// Like [`Op::SubscribeClean`].
    Subscribe { filter: TopicFilter, retained: bool, tag: u64 },
    /// Like [`Op::UnsubscribeClean`].
    Unsubscribe { filter: TopicFilter },
}

impl CleanChange {
    /// The filter that gains or loses a reference.
    pub fn filter(&self) -> &TopicFilter {
        let (CleanChange::Subscribe { filter, .. } | CleanChange::Unsubscribe { filter }) = self;
        filter
    }
}

impl From<CleanChange> for Op {
    fn from(change: CleanChange) -> Op {
        match change {
            CleanChange::Subscribe { filter, retained, tag } => Op::SubscribeClean { filter, retained, tag },
            CleanChange::Unsubscribe { filter } => Op::UnsubscribeClean { filter },
        }
    }
}

/// The result of a [`CleanChange::Subscribe`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the results")]
pub enum CleanSubscribed {
    /// Like [`ApplyResult::Hearing`].
    Started { from: QueuePos },
    /// Like [`ApplyResult::CursorOpened`].
    CursorOpened { from: QueuePos },
    /// Like [`ApplyResult::CleanBusy`].
    Busy { tail: QueuePos, retained: u64 },
}

impl From<CleanSubscribed> for ApplyResult {
    fn from(result: CleanSubscribed) -> ApplyResult {
        match result {
            CleanSubscribed::Started { from } => ApplyResult::Hearing { from },
            CleanSubscribed::CursorOpened { from } => ApplyResult::CursorOpened { from },
            CleanSubscribed::Busy { tail, retained } => ApplyResult::CleanBusy { tail, retained },
        }
    }
}
