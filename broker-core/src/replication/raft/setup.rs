//! What a replica is told, how the crate is set, and what comes out.

use super::ids::raft_id;
use crate::base::format::Unreadable;
use crate::base::ids::{Index, NodeId, ShardId, Term};
use crate::base::level::Level;
use crate::base::limits::GroupLimits;
use crate::base::time::Duration;
use crate::replication::configuration::Reconfigure;
use crate::replication::replica::{EntryKind, LogEntry, Replica};
use bytes::Bytes;
use raft::{Config, ReadOnlyOption};

/// How often [`RaftGroup::tick`](super::RaftGroup::tick) is to be called.
pub const TICK: Duration = Duration::from_millis(100);

/// Ticks between two heartbeats of a leader.
pub(super) const HEARTBEAT_TICKS: usize = 2;
/// Ticks without a leader after which a replica may campaign, and after which a leader without a
/// quorum steps down.
pub(super) const ELECTION_TICKS: usize = 10;
/// One more than the ticks without a leader after which a replica does campaign.
pub(super) const ELECTION_TICKS_END: usize = 20;
/// Appends on the way to one follower.
const APPENDS_IN_FLIGHT: usize = 64;

/// What a replica is told when it opens.
#[derive(Clone, Debug)]
pub struct GroupSetup {
    /// The shard whose group it is.
    pub group: ShardId,
    /// The node that this replica is on.
    pub node: NodeId,
    /// The seed of the election timeouts: of the node or of the whole run.
    pub seed: u64,
    /// What it holds and sends at a time.
    pub limits: GroupLimits,
}

/// Which entries and machines this program can apply, as those say who will. A replica that is told
/// so takes in nothing else.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    /// The newest level of the program.
    pub program: Level,
    /// Whether a program of that level can apply what was proposed.
    pub entry: fn(Level, &[u8]) -> Result<(), Unreadable>,
    /// Whether it can go on with a machine.
    pub machine: fn(Level, &[Bytes]) -> Result<(), Unreadable>,
}

impl Reader {
    /// Whether an entry can be applied.
    ///
    /// # Errors
    /// Says why not.
    pub fn check_entry(&self, entry: &LogEntry) -> Result<(), Unreadable> {
        match entry.kind {
            EntryKind::Members => Reconfigure::decode(&entry.data).map(drop),
            // With that a leader begins.
            EntryKind::Machine if entry.data.is_empty() => Ok(()),
            EntryKind::Machine => (self.entry)(self.program, &entry.data),
        }
    }

    /// Whether all of a replica can be applied.
    ///
    /// # Errors
    /// Says why not.
    pub fn check(&self, replica: &Replica) -> Result<(), Unreadable> {
        if !replica.machine.is_empty() {
            (self.machine)(self.program, &replica.machine)?;
        }
        replica.entries.iter().try_for_each(|entry| self.check_entry(entry))
    }
}

/// Decides whether the chunks of a snapshot can be restored.
pub(super) type SnapshotValidator = Box<dyn Fn(&[Bytes]) -> bool>;

/// Why a proposal was refused. Nothing came of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// This replica does not lead.
    NotLeader {
        /// Who does, if it knows.
        leader: Option<NodeId>,
    },
    /// It is handing over to another leader, or too much is not committed; to be tried again.
    Busy,
}

/// What a replica is to its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It leads. It may serve when an entry of this term is applied: until then it may not know of
    /// all that is committed.
    Leader {
        /// Since this term.
        term: Term,
    },
    /// It follows.
    Follower {
        /// Whom, if it knows.
        leader: Option<NodeId>,
        /// In this term.
        term: Term,
    },
    /// It wants to lead.
    Candidate {
        /// In this term, or the next.
        term: Term,
    },
}

/// Something to be applied to the machine, at once, in the order handed out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Commit {
    /// An entry is committed, and on disk here.
    Entry {
        /// Its index.
        index: Index,
        /// The term of the leader that appended it.
        term: Term,
        /// What was proposed.
        data: Bytes,
    },
    /// The machine goes on as this one: it is as found on disk, or was sent by the leader. No
    /// chunks are a new machine.
    Machine {
        /// The last entry whose effect it holds.
        index: Index,
        /// Its chunks.
        chunks: Vec<Bytes>,
    },
}

/// The crate's settings for a replica whose machine holds all up to `applied`.
pub(super) fn config(setup: &GroupSetup, applied: Index) -> Config {
    Config {
        id: raft_id(setup.node),
        election_tick: ELECTION_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        min_election_tick: ELECTION_TICKS,
        max_election_tick: ELECTION_TICKS_END,
        applied: applied.0,
        max_size_per_msg: setup.limits.append_bytes_max,
        max_inflight_msgs: APPENDS_IN_FLIGHT,
        check_quorum: true,
        pre_vote: true,
        read_only_option: ReadOnlyOption::Safe,
        // Followers hear what is committed with the next append or heartbeat: a message less each
        // way for every entry.
        skip_bcast_commit: true,
        batch_append: false,
        priority: 0,
        max_uncommitted_size: setup.limits.uncommitted_bytes_max,
        max_committed_size_per_ready: u64::MAX,
    }
}
