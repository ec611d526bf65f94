//! The volatile state of a leader. It lasts for one term.

use super::kv::Key;
use super::message::{Index, Round};
use sans_io_sim::{Node, RequestId};
use std::collections::{BTreeMap, VecDeque};

#[derive(Default)]
pub(crate) struct Leader {
    pub(crate) followers: BTreeMap<Node, Progress>,
    /// The latest heartbeat round, and the wall-clock time at which it began.
    pub(crate) round: Round,
    pub(crate) round_wall_ms: u64,
    /// The wall-clock time at the start of the last heartbeat round that a majority confirmed promptly.
    pub(crate) confirmed_wall_ms: u64,
    /// Reads that wait until a majority confirms their heartbeat round, oldest first.
    pub(crate) reads: VecDeque<Read>,
}

/// The leader's view of one follower.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The next entry to send.
    pub(crate) next: Index,
    /// The last entry known to be replicated. It never decreases within a term.
    pub(crate) matched: Index,
    /// The latest heartbeat round that the follower has replied to.
    pub(crate) round: Round,
    /// The heartbeat round in which the unanswered batch or snapshot was sent. At most one is in flight.
    pub(crate) in_flight: Option<Round>,
}

/// A client's request, and the node that must answer the client.
#[derive(Clone, Copy)]
pub(crate) struct Caller {
    pub(crate) node: Node,
    pub(crate) id: RequestId,
}

pub(crate) struct Read {
    pub(crate) caller: Caller,
    pub(crate) key: Key,
    /// The first heartbeat round that began after the read arrived.
    pub(crate) round: Round,
}

impl Leader {
    /// The highest index that a majority has stored. The leader's own log ends at `last`.
    pub(crate) fn replicated(&self, last: Index) -> Index {
        self.majority(last, |progress| progress.matched)
    }

    /// The latest heartbeat round in which a majority accepted this node as leader.
    pub(crate) fn confirmed_round(&self) -> Round {
        self.majority(self.round, |progress| progress.round)
    }

    fn majority(&self, own: u64, of_follower: impl Fn(&Progress) -> u64) -> u64 {
        let mut values: Vec<u64> = self.followers.values().map(of_follower).chain([own]).collect();
        values.sort_unstable();
        values[(values.len() - 1) / 2]
    }
}
