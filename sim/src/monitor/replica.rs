//! Follows one replica, and compares its state with the reference.

use super::reference::Reference;
use crate::history::{StateInvariant, StateViolation};
use broker_core::ids::{Index, NodeId, Term};
use broker_core::internal::inspect::{ReplicaView, StateView};
use std::fmt;

/// A replica is compared after this many entries, plus [`ENTRIES_PER_ITEM`] for each session and
/// message in its state. The cost of the comparisons is then linear in the length of the log.
const ENTRIES_PER_COMPARISON: u64 = 64;
const ENTRIES_PER_ITEM: u64 = 4;

/// How a replica obtained the state to which it has applied entries since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    #[default]
    Log,
    /// A restart, from the node's own snapshot at this index.
    Restart(Index),
    /// A snapshot from the leader at this index.
    Install(Index),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Log => f.write_str("applied every entry without a restart"),
            Origin::Restart(Index(0)) => f.write_str("restarted and replayed its WAL"),
            Origin::Restart(index) => write!(f, "restarted from its snapshot at index {index}"),
            Origin::Install(index) => write!(f, "installed a leader's snapshot at index {index}"),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ReplicaTracker {
    pub(super) applied: Index,
    /// The commit index and the term as leader, when the replica was last observed.
    pub(super) raft: (Index, Option<Term>),
    origin: Origin,
    /// The index of a received snapshot that is not applied yet.
    pub(super) installing: Option<Index>,
    /// The applied index from which the next comparison is due.
    compare_at: Index,
    /// The end of the log that the replica replays after its restart.
    replay_end: Index,
}

impl ReplicaTracker {
    /// Follows a replica that is at `applied`, and whose log ends at `last`.
    pub(super) fn new(origin: Origin, applied: Index, last: Index) -> Self {
        ReplicaTracker { applied, origin, replay_end: last, ..ReplicaTracker::default() }
    }

    /// Notes the applied index.
    pub(super) fn advance(&mut self, applied: Index) {
        self.applied = applied;
        if let Some(index) = self.installing.take_if(|index| *index <= applied) {
            (self.origin, self.compare_at) = (Origin::Install(index), applied);
        }
    }

    /// Whether a comparison is due: periodically, after a restart or an installed snapshot, and at the
    /// end of a replay.
    pub(super) fn is_due(&self) -> bool {
        self.applied >= self.compare_at
    }

    /// Compares the replica's state with the reference at the same index.
    pub(super) fn compare(
        &mut self,
        node: NodeId,
        replica: ReplicaView<'_>,
        reference: &mut Reference,
    ) -> Result<(), StateViolation> {
        let (index, origin) = (replica.applied, self.origin);
        let (sessions, messages) = match replica.state {
            StateView::Shard(state) => state.counts(),
            StateView::Meta(_) => (0, 0),
        };
        self.compare_at =
            Index(index.0 + ENTRIES_PER_COMPARISON + ENTRIES_PER_ITEM * (sessions + messages) as u64);
        if index < self.replay_end {
            self.compare_at = self.compare_at.min(self.replay_end);
        }
        let Some(difference) = reference.compare(index, replica.state)? else { return Ok(()) };
        let message = format!(
            "the state of {} on node {node} differs from a replay of the log in `{}`; at index {index}, {}; the \
             replica {origin}",
            reference.name, difference.field, difference.values
        );
        Err(StateViolation::new(StateInvariant::ReplicasAgree, message))
    }
}
