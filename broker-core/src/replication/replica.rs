//! The persistent state of a shard replica: its Raft hard state, a snapshot, and the log entries
//! after the snapshot.

use super::configuration::RaftConfig;
use crate::base::format;
use crate::base::ids::{LogIndex, NodeId, Term};
use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

/// Maximum bytes of snapshot data or entries in one record, chunk or message, unless a single entry
/// is larger.
pub(super) const PIECE_BYTES: usize = 1 << 20;

/// The Raft state that a replica persists besides its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    /// The highest term that the replica has seen.
    pub term: Term,
    /// The candidate that the replica voted for in `term`.
    pub vote: Option<NodeId>,
    /// The commit index. It may be persisted lazily, because the leader sends it again.
    pub commit: LogIndex,
}

/// Snapshot metadata: the log position and membership at which a replica's snapshot was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The index of the last entry included in the snapshot.
    #[serde(deserialize_with = "bounded_index")]
    pub index: LogIndex,
    /// The term of the last entry included in the snapshot.
    pub term: Term,
    /// The group's membership as of `index`.
    pub members: RaftConfig,
}

/// Deserializes an index, rejecting values so large that appending entries could overflow.
fn bounded_index<'de, D: Deserializer<'de>>(deserializer: D) -> Result<LogIndex, D::Error> {
    let index = LogIndex::deserialize(deserializer)?;
    if index.0 > u64::MAX / 2 {
        return Err(D::Error::custom("the log index is out of range"));
    }
    Ok(index)
}

impl SnapshotMeta {
    /// The initial snapshot metadata of a new group. Its index is above 0, so that a replica that
    /// joins later always receives a snapshot, and with it the membership.
    pub fn of_new_group(voters: &[NodeId]) -> Self {
        SnapshotMeta { index: LogIndex(1), term: Term(1), members: RaftConfig::of(voters) }
    }

    /// The initial snapshot metadata of a replica that joins an existing group: no state and no
    /// known members.
    pub fn of_joining() -> Self {
        SnapshotMeta { index: LogIndex(0), term: Term(0), members: RaftConfig::default() }
    }
}

/// An entry of a shard's Raft log. Its index is implied by its position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    /// The term of the leader that appended the entry.
    pub term: Term,
    /// Whether this is a state machine command or a configuration change.
    pub kind: EntryKind,
    /// The proposed payload; empty for the no-op entry that a new leader appends.
    #[serde(deserialize_with = "format::shared")]
    pub data: Bytes,
}

/// The type of a Raft log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryKind {
    /// A command for the state machine.
    State,
    /// A configuration change of the Raft group.
    Members,
}

/// The complete persistent state of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PersistentReplica {
    /// The term, vote and commit index.
    pub hard: HardState,
    /// The log position of the snapshot in `state`, after which `entries` begin.
    pub base: SnapshotMeta,
    /// The snapshot at `base`, in the state machine's own format. No chunks means the initial
    /// state.
    pub state: Vec<Bytes>,
    /// The entries after `base`.
    pub entries: Vec<LogEntry>,
}

impl PersistentReplica {
    /// Creates a replica from a snapshot, with no entries after it.
    pub(crate) fn at(base: SnapshotMeta, state: Vec<Bytes>) -> Self {
        let hard = HardState { term: base.term, vote: None, commit: base.index };
        PersistentReplica { hard, base, state, entries: Vec::new() }
    }

    /// The index of the last entry, or of the snapshot if there are no entries.
    pub fn last(&self) -> LogIndex {
        LogIndex(self.base.index.0 + self.entries.len() as u64)
    }

    /// Truncates the log from `first` on and appends `entries`.
    ///
    /// # Errors
    /// If `first` would leave a gap in the log, or is covered by the snapshot.
    pub(super) fn replace_from(&mut self, first: LogIndex, entries: Vec<LogEntry>) -> Result<(), LogGap> {
        if first <= self.base.index || first > self.last().next() {
            return Err(LogGap { expected: self.last().next(), found: first });
        }
        let kept = usize::try_from(first.0 - self.base.index.0 - 1).expect("the offset is within the log");
        // A later leader has replaced these entries, so they must not return after a restart.
        self.entries.truncate(kept);
        self.entries.extend(entries);
        Ok(())
    }
}

/// The error for entries that are not contiguous with the existing log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogGap {
    pub(super) expected: LogIndex,
    pub(super) found: LogIndex,
}

/// Splits `entries` into batches of at most `PIECE_BYTES` of data. A larger entry forms its own
/// batch.
pub(super) fn pieces(entries: &[LogEntry]) -> impl Iterator<Item = &[LogEntry]> {
    let mut bytes = 0;
    entries.chunk_by(move |left, right| {
        bytes += left.data.len();
        let fits = bytes + right.data.len() <= PIECE_BYTES && !buggify!(SmallEntryBatches);
        if !fits {
            bytes = 0;
        }
        fits
    })
}
