//! The settings of a replica, the raft-rs configuration derived from them, and the group's output
//! types.

use super::convert::raft_id;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::FormatError;
use crate::base::ids::{LogIndex, NodeId, ShardId, Term};
use crate::base::limits::GroupLimits;
use crate::base::time::Duration;
use crate::replication::configuration::ConfigChange;
use crate::replication::replica::{EntryKind, LogEntry, PersistentReplica};
use bytes::Bytes;
use raft::{Config, ReadOnlyOption};

/// The interval at which [`RaftGroup::tick`](super::RaftGroup::tick) must be called.
pub const TICK: Duration = Duration::from_millis(100);

/// Ticks between two heartbeats of a leader.
pub(super) const HEARTBEAT_TICKS: usize = 2;
/// The minimum election timeout, in ticks. Also the interval after which a leader without a quorum
/// steps down.
const ELECTION_TICKS: usize = 10;
/// Maximum number of appends in flight to one follower.
const APPENDS_IN_FLIGHT: usize = 64;

/// [`ELECTION_TICKS`], unless an experiment in the simulator has replaced it.
pub(super) fn election_ticks() -> usize {
    #[cfg(feature = "simulation")]
    if let Some(ticks) = crate::markers::election_ticks() {
        return ticks;
    }
    ELECTION_TICKS
}

/// Exclusive upper bound of the randomized election timeout, in ticks.
pub(super) fn election_ticks_end() -> usize {
    2 * election_ticks()
}

/// The settings with which a replica is opened.
#[derive(Clone, Debug)]
pub struct GroupSetup {
    /// The shard that the group replicates.
    pub group: ShardId,
    /// The node that hosts this replica.
    pub node: NodeId,
    /// The seed for election timeouts. Nodes may share a seed, because the node ID is mixed in.
    pub seed: u64,
    /// Limits on the in-memory log, message sizes and uncommitted data.
    pub limits: GroupLimits,
}

/// Compatibility checks, supplied by the state machine, for the entries and snapshots that this
/// binary can apply. A replica with a `FormatValidator` rejects all others.
#[derive(Clone, Copy, Debug)]
pub struct FormatValidator {
    /// The highest feature level that this binary supports.
    pub program: FeatureLevel,
    /// Checks that a binary of the given feature level can apply an entry's payload.
    pub entry: fn(FeatureLevel, &[u8]) -> Result<(), FormatError>,
    /// Checks that a binary of the given feature level can restore a snapshot.
    pub state: fn(FeatureLevel, &[Bytes]) -> Result<(), FormatError>,
}

impl FormatValidator {
    /// Checks that an entry can be applied.
    ///
    /// # Errors
    /// If the entry is malformed, or its version or feature level is unsupported.
    pub(crate) fn check_entry(&self, entry: &LogEntry) -> Result<(), FormatError> {
        match entry.kind {
            EntryKind::Members => ConfigChange::decode(&entry.data).map(drop),
            // The no-op entry of a new leader.
            EntryKind::State if entry.data.is_empty() => Ok(()),
            EntryKind::State => (self.entry)(self.program, &entry.data),
        }
    }

    /// Checks that a replica's snapshot and all its entries can be applied.
    ///
    /// # Errors
    /// If any of them is malformed, or has an unsupported version or feature level.
    pub(crate) fn check(&self, replica: &PersistentReplica) -> Result<(), FormatError> {
        if !replica.state.is_empty() {
            (self.state)(self.program, &replica.state)?;
        }
        replica.entries.iter().try_for_each(|entry| self.check_entry(entry))
    }
}

/// The reason why a proposal was rejected. The proposal had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// This replica is not the leader.
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
    },
    /// A leadership transfer is in progress, or too much data is uncommitted. Retry later.
    Busy,
}

/// The Raft role of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// The leader. It may serve requests only after applying an entry of its own term, because
    /// until then its commit index may be stale.
    Leader {
        /// The term in which this replica was elected.
        term: Term,
    },
    /// A follower or learner.
    Follower {
        /// The current leader, if known.
        leader: Option<NodeId>,
        /// The current term.
        term: Term,
    },
    /// A candidate or pre-candidate.
    Candidate {
        /// The current term. A pre-candidate is campaigning for the following term.
        term: Term,
    },
}

/// A committed entry or a snapshot. The caller must apply these to the state machine immediately
/// and in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommittedItem {
    /// An entry that is committed and synced to the local disk.
    Entry {
        /// The entry's log index.
        index: LogIndex,
        /// The term of the leader that appended the entry.
        term: Term,
        /// The proposed payload.
        data: Bytes,
    },
    /// A snapshot that replaces the state, either loaded from disk or sent by the leader. No chunks
    /// means the initial state.
    State {
        /// The index of the last entry included in the snapshot.
        index: LogIndex,
        /// The encoded snapshot.
        chunks: Vec<Bytes>,
    },
}

/// The raft-rs configuration for a replica whose applied index is `applied`.
pub(super) fn config(setup: &GroupSetup, applied: LogIndex) -> Config {
    Config {
        id: raft_id(setup.node),
        election_tick: election_ticks(),
        heartbeat_tick: HEARTBEAT_TICKS,
        min_election_tick: election_ticks(),
        max_election_tick: election_ticks_end(),
        applied: applied.0,
        max_size_per_msg: setup.limits.append_bytes_max,
        max_inflight_msgs: threshold!(AppendsInFlight, APPENDS_IN_FLIGHT),
        // A leader without a quorum must step down, so that it stops confirming the leases of gateways.
        check_quorum: true,
        // A cut-off replica must not raise its term, or it would depose a healthy leader on its return.
        pre_vote: true,
        read_only_option: ReadOnlyOption::Safe,
        // Piggyback the commit index on the next append or heartbeat, which saves one message in
        // each direction per entry.
        skip_bcast_commit: true,
        batch_append: false,
        priority: 0,
        // `RaftGroup::propose` enforces the limit. raft-rs only counts the bytes, which `NO_LIMIT` disables.
        max_uncommitted_size: setup.limits.append_bytes_max.max(raft::NO_LIMIT - 1),
        max_committed_size_per_ready: u64::MAX,
    }
}
