//! Log entries, snapshots and the messages between nodes.
//!
//! The simulator hashes and displays the `Debug` text of every message, so that text is kept short.

use super::kv::{Answer, KvState, Request};
use sans_io_sim::RequestId;
use std::fmt;

pub(crate) type Term = u64;
/// A position in the log. The first entry has index 1.
pub(crate) type Index = u64;
/// Numbers the heartbeats of one term. A reply repeats the round of its request.
pub(crate) type HeartbeatRound = u64;

/// Identifies an entry and, by the Log Matching Property, all entries before it. The derived order is
/// the "up-to-date" order of §5.4.1.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryId {
    pub(crate) term: Term,
    pub(crate) index: Index,
}

#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) id: EntryId,
    /// The client's request, or `None` for the no-op entry with which a leader starts its term.
    pub(crate) command: Option<(RequestId, Request)>,
}

/// The state after applying the log up to and including `last`.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) last: EntryId,
    pub(crate) state: KvState,
}

#[derive(Clone)]
pub(crate) struct Message {
    /// The sender's current term.
    pub(crate) term: Term,
    pub(crate) body: MessageBody,
}

#[derive(Clone, Debug)]
pub(crate) enum MessageBody {
    RequestVote {
        last: EntryId,
    },
    Vote {
        granted: bool,
    },
    /// `AppendEntries`. A heartbeat has no entries.
    Append {
        prev: EntryId,
        entries: Vec<Entry>,
        commit: Index,
        round: HeartbeatRound,
    },
    InstallSnapshot {
        snapshot: Snapshot,
        round: HeartbeatRound,
    },
    /// The follower's log is durable and matches the leader's log up to `matched`.
    Accepted {
        matched: Index,
        round: HeartbeatRound,
    },
    /// The follower's log lacks the entry that precedes the appended ones. The leader should retry from index
    /// `next`.
    Rejected {
        next: Index,
        round: HeartbeatRound,
    },
    /// A client's request, from the node that received it to the leader.
    Forward(RequestId, Request),
    /// The answer to a `Forward`.
    Reply(RequestId, Answer),
}

/// Formats an entry id as `index@term`, for example `7@2`.
impl fmt::Debug for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.command {
            Some((_, request)) => write!(f, "{:?} {request:?}", self.id),
            None => write!(f, "{:?} no-op", self.id),
        }
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.last, self.state.values)
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term {} {:?}", self.term, self.body)
    }
}
