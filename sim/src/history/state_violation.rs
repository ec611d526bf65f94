//! The record with which the simulator reports a violated invariant of the broker's internal state.

use serde::Serialize;

/// A violation that the simulator saw in the state of a node or on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StateViolation {
    /// The invariant.
    pub invariant: StateInvariant,
    /// A description in the form "problem; details", where the details are specific to this run.
    pub message: String,
}

impl StateViolation {
    /// Creates a violation of `invariant`.
    pub fn new(invariant: StateInvariant, message: impl Into<String>) -> Self {
        StateViolation { invariant, message: message.into() }
    }
}

/// An invariant of the broker's internal state. `docs/reference/invariants.md` states each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum StateInvariant {
    /// A replica's state equals a replay of the committed log.
    ReplicasAgree,
    /// A snapshot restores to the state at its index.
    SnapshotRestores,
    /// The indexes and counters in the replicated state match the data that they describe, copies of a
    /// session match the original, and each node's in-memory state matches the replicated state.
    StateConsistent,
    /// A Raft term has at most one leader, which has all committed entries. A node votes once per term.
    ElectionSafety,
    /// A node sends a Raft message only after the term, vote or entries that the message reports are durable.
    DurableBeforeSend,
    /// Logs agree, and committed entries are applied in order and never change.
    LogMatching,
    /// A committed entry is durable on a quorum.
    DurableCommit,
    /// Recovery returns all synced data.
    RecoveryComplete,
    /// Nodes agree on Raft configurations, and on the cluster's members and shard assignments.
    MembershipAgrees,
    /// Once all faults have ended, lagging replicas catch up.
    ReplicasCatchUp,
    /// Once all faults have ended, the cluster completes its outstanding work and releases unused state.
    NoLeak,
    /// A shard logs no request before it has reached the oldest feature level that serves clients.
    LevelBeforeRequests,
    /// Federated nodes forward no message in a loop.
    NoForwardingLoop,
}
