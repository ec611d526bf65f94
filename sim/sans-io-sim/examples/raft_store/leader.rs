//! The volatile state of a leader. It lasts for one term.

use super::kv::Key;
use super::message::{HeartbeatRound, Index};
use sans_io_sim::{Node, RequestId};
use std::collections::{BTreeMap, VecDeque};

#[derive(Default)]
pub(crate) struct LeaderState {
    pub(crate) followers: BTreeMap<Node, FollowerProgress>,
    /// The latest heartbeat round, and the wall-clock time at which it began.
    pub(crate) round: HeartbeatRound,
    pub(crate) round_wall_ms: u64,
    /// The wall-clock time at the start of the last heartbeat round that a majority confirmed promptly.
    pub(crate) confirmed_wall_ms: u64,
    /// Reads that wait until a majority confirms their heartbeat round, oldest first.
    pub(crate) reads: VecDeque<PendingRead>,
}

/// The leader's view of one follower.
#[derive(Debug, Default)]
pub(crate) struct FollowerProgress {
    /// The next entry to send.
    pub(crate) next: Index,
    /// The last entry known to be replicated. It never decreases within a term.
    pub(crate) matched: Index,
    /// The latest heartbeat round that the follower has replied to.
    pub(crate) round: HeartbeatRound,
    /// The heartbeat round in which the unanswered batch or snapshot was sent. At most one is in flight.
    pub(crate) in_flight: Option<HeartbeatRound>,
}

/// A client's request, and the node that must answer the client.
#[derive(Clone, Copy)]
pub(crate) struct PendingRequest {
    pub(crate) node: Node,
    pub(crate) id: RequestId,
}

pub(crate) struct PendingRead {
    pub(crate) caller: PendingRequest,
    pub(crate) key: Key,
    /// The first heartbeat round that began after the read arrived.
    pub(crate) round: HeartbeatRound,
}

impl LeaderState {
    /// The highest index that a majority has stored. The leader's own log ends at `last`.
    pub(crate) fn replicated(&self, last: Index) -> Index {
        self.majority(last, |progress| progress.matched)
    }

    /// The latest heartbeat round in which a majority accepted this node as leader.
    pub(crate) fn confirmed_round(&self) -> HeartbeatRound {
        self.majority(self.round, |progress| progress.round)
    }

    fn majority(&self, own: u64, of_follower: impl Fn(&FollowerProgress) -> u64) -> u64 {
        let mut values: Vec<u64> = self.followers.values().map(of_follower).chain([own]).collect();
        values.sort_unstable();
        values[(values.len() - 1) / 2]
    }
}
