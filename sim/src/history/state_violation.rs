//! The record with which the simulator reports a violated invariant of the broker's internal state.

use serde::Serialize;

/// A violation that the simulator saw in the state of a node or on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StateViolation {
    /// The invariant.
    pub invariant: StateInvariant,
    /// A description: what is wrong with which object, then a semicolon and the details of this run.
    pub message: String,
}

impl StateViolation {
    /// Creates a violation of `invariant`.
    #[doc(hidden)]
    pub fn new(invariant: StateInvariant, message: impl Into<String>) -> Self {
        StateViolation { invariant, message: message.into() }
    }
}

/// An invariant of the broker's internal state. `docs/reference/invariants.md` states each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub enum StateInvariant {
    /// A replica's state equals a replay of the committed log.
    ReplicasAgree,
    /// A snapshot restores to the state at its index.
    SnapshotRestores,
    /// The indexes, counters and copies within the replicated state agree, and volatile state matches it.
    StateConsistent,
    /// A term has one leader, which has all committed entries, and a node votes once in it.
    ElectionSafety,
    /// A node sends a Raft message only after the term, vote or entries that the message reports are durable.
    DurableBeforeSend,
    /// Logs agree, and committed entries are applied in order and never change.
    LogMatching,
    /// A committed entry is durable on a quorum.
    DurableCommit,
    /// Recovery returns all synced data.
    RecoveryComplete,
    /// Nodes agree on Raft configurations and on the directory.
    MembershipAgrees,
    /// The replicas of a healed cluster catch up.
    ReplicasCatchUp,
    /// A healed cluster completes its outstanding work and releases unused state.
    NoLeak,
}
