//! The seeded bugs. Search for `Bug::` and a variant's name to find the faulty code.

/// A classic bug of Raft implementations. [`Bug::ALL`] describes each variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    AckBeforeFsync,
    IgnoredFsyncError,
    TornTailKept,
    UnsyncedVote,
    UnsyncedRename,
    UnsyncedSnapshot,
    VoteWithoutLogCheck,
    OldTermReply,
    TruncateWithoutConflict,
    CommitUnverified,
    Figure8,
    StaleRead,
    WallClockLease,
    ReadBeforeCommit,
    AnswerOverwritten,
    RetryAppliedTwice,
}

impl Bug {
    /// Every bug, with its name on the command line and a description.
    pub(crate) const ALL: [(Bug, &str, &str); 16] = [
        (Bug::AckBeforeFsync, "ack-before-fsync", "entries are acknowledged at once and synced by a timer"),
        (Bug::IgnoredFsyncError, "ignored-fsync-error", "a node continues after a failed sync of its log"),
        (Bug::TornTailKept, "torn-tail-kept", "recovery keeps a torn record, which hides later appends"),
        (Bug::UnsyncedVote, "unsynced-vote", "term and vote are not yet durable when a node replies"),
        (Bug::UnsyncedRename, "unsynced-rename", "the renames of log and snapshot are not synced"),
        (Bug::UnsyncedSnapshot, "unsynced-snapshot", "the log is compacted before the snapshot is synced"),
        (Bug::VoteWithoutLogCheck, "vote-without-log-check", "a candidate with an outdated log gets votes"),
        (Bug::OldTermReply, "old-term-reply", "replies from an earlier term count in the current term"),
        (Bug::TruncateWithoutConflict, "truncate-without-conflict", "every append truncates the log"),
        (Bug::CommitUnverified, "commit-unverified", "a follower commits entries beyond the matched prefix"),
        (Bug::Figure8, "figure-8", "a leader commits an earlier term's entry by counting replicas"),
        (Bug::StaleRead, "stale-read", "a leader serves reads without confirming its leadership"),
        (Bug::WallClockLease, "wall-clock-lease", "a leader serves reads under a lease on the wall clock"),
        (Bug::ReadBeforeCommit, "read-before-commit", "a new leader serves reads before its first commit"),
        (Bug::AnswerOverwritten, "answer-overwritten", "a client gets the result of another leader's entry"),
        (Bug::RetryAppliedTwice, "retry-applied-twice", "retried writes are not deduplicated"),
    ];
}
