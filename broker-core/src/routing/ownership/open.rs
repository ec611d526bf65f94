//! Opens a member with what is on its disk.

use super::copies::Copies;
use super::edge::Edge;
use super::handover::HandOvers;
use super::health::Statuses;
use super::identity::FoundingGrace;
use super::replicas::Replicas;
use super::ticks::Ticks;
use super::unhurried::Unhurried;
use super::{Ownership, RENEWAL, levels, members, validate};
use crate::base::format::Unreadable;
use crate::base::ids::{Lsn, NodeId, ShardId};
use crate::base::level::Level;
use crate::base::rng::Rng;
use crate::base::time::Instant;
use crate::cluster::identity::Affiliation;
use crate::cluster::{Introduction, Placement};
use crate::face::{ClusterSetup, Recovered};
use crate::replication::node_log::{NodeLog, NodeLogError, Opened};
use crate::routing::allowance::Allowance;
use crate::routing::snapshots::Snapshots;
use crate::shard::QueueLimits;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

/// Why a member cannot open its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberOpenError {
    /// The log cannot be read.
    Log(NodeLogError),
    /// The cluster has another number of shards, or of replicas of each.
    OtherShape {
        /// What the data says.
        recorded: (u16, u8),
        /// What the configuration says.
        configured: (u16, u8),
    },
    /// It has no data, and the cluster does not begin with it.
    NotFounder(NodeId),
    /// The cluster uses a level that this program does not know.
    Level {
        /// The cluster's level.
        used: Level,
        /// The highest level that this program knows.
        newest: Level,
    },
    /// Its replica of a group holds something that this program cannot apply.
    Group {
        /// Which group.
        group: ShardId,
        /// Why.
        why: Unreadable,
    },
}

/// The former name of [`MemberOpenError`].
#[deprecated(note = "`MemberOpenError` says what it is")]
pub type OpenError = MemberOpenError;

impl fmt::Display for MemberOpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MemberOpenError::Log(error) => error.fmt(f),
            MemberOpenError::OtherShape { recorded, configured } => write!(
                f,
                "by what is on disk the cluster has {} shards of {} replicas, and by the configuration {} of {}: start the node with \
                 those with which the cluster was founded",
                recorded.0, recorded.1, configured.0, configured.1
            ),
            MemberOpenError::Level { used, newest } => write!(
                f,
                "the cluster uses level {used}, and this program knows levels up to {newest}; start the newer program that the other members run"
            ),
            MemberOpenError::Group { group, why } => {
                write!(f, "the replica of shard {group} cannot be used: {why}")?;
                if *why == Unreadable::Malformed {
                    f.write_str(
                        "; keep this data directory, and run `quorate members replace` for this node",
                    )?;
                }
                Ok(())
            }
            MemberOpenError::NotFounder(node) => {
                write!(f, "node {node} is not among the members with which the cluster is founded")
            }
        }
    }
}

impl std::error::Error for MemberOpenError {}

/// What a member needs to open, besides what the gateway needs.
pub struct MemberSetup {
    /// The node.
    pub node: NodeId,
    /// The cluster.
    pub cluster: ClusterSetup,
    /// The seed of election timeouts.
    pub seed: u64,
    /// The limits that decide about entries, while this node leads.
    pub limits: QueueLimits,
    /// A snapshot is taken when so many bytes were written since the last one.
    pub snapshot_log_bytes: u64,
}

impl Ownership {
    /// Opens a member with the data recovered from its disk.
    ///
    /// # Errors
    /// If the data cannot be read, or does not fit the configuration. Nothing was changed then.
    pub fn open(setup: MemberSetup, recovered: &Recovered, now: Instant) -> Result<Self, MemberOpenError> {
        Ownership::open_as(Level::NEWEST, setup, recovered, now)
    }

    /// Opens a member as a program would whose newest level is `program`.
    ///
    /// # Errors
    /// As [`Ownership::open`].
    pub fn open_as(
        program: Level,
        setup: MemberSetup,
        recovered: &Recovered,
        now: Instant,
    ) -> Result<Self, MemberOpenError> {
        let MemberSetup { node, cluster, seed, limits, snapshot_log_bytes } = setup;
        let placement = Placement::new(cluster.shards);
        let last = recovered.records.last().map(|record| record.lsn);
        let last = last.or(recovered.snapshot.as_ref().map(|snapshot| snapshot.upto)).unwrap_or_default();
        let Opened { mut log, replicas: found, directory: recorded } =
            NodeLog::open_as(program, recovered, now).map_err(MemberOpenError::Log)?;
        levels::check(program, recorded.as_ref(), &found)?;
        let begins = recorded.is_none();
        let directory = members::first_directory(node, &cluster, recorded)?;
        if !validate::is_valid_directory(&directory) {
            return Err(MemberOpenError::Log(NodeLogError::Directory(Unreadable::Malformed)));
        }
        let machines = validate::restore_replicas(&found, placement)?;
        let fenced_by = match log.affiliation() {
            Some(Affiliation::Fenced { by }) => Some(by),
            Some(Affiliation::Member(_)) | None => None,
        };
        if begins {
            log.directory(&directory);
        }
        // Its replicas may begin with this life, which is recorded before them.
        let edge = Edge::new(node, log.life() + 1, placement, directory.level());
        let mut ownership = Ownership {
            node,
            program,
            programs: BTreeMap::new(),
            placement,
            seed,
            limits,
            group_limits: cluster.groups,
            log,
            edge,
            directory,
            replicas: Replicas::default(),
            meta: None,
            meta_stirred: true,
            meta_leader: (None, 0),
            changes: BTreeMap::new(),
            statuses: Statuses::default(),
            vouched: BTreeMap::new(),
            unhurried: Unhurried::default(),
            leaders: vec![(None, 0); usize::from(cluster.shards)],
            introduction: Introduction { folder: 0, life: 0, start: 0 },
            identity_candidate: Rng::from_seed(seed).fork("cluster identity").next_u64(),
            founding: FoundingGrace::new(now),
            fenced_by,
            meetings: BTreeMap::new(),
            up: BTreeSet::new(),
            linked: vec![node],
            hand_overs: HandOvers::default(),
            room: Vec::new(),
            own: VecDeque::new(),
            life_record: Lsn(0),
            ticks: Ticks::new(now),
            next_renewal: now + RENEWAL,
            next_look: now,
            snapshots: Snapshots::new(snapshot_log_bytes, 0),
            copies: Copies::default(),
            allowance: Allowance::default(),
            disks: super::room::Disks::default(),
            found: Some((recovered.records.len() as u64, last)),
        };
        ownership.open_replicas(found);
        for (shard, machine) in machines {
            ownership.replicas.get_mut(shard).expect("the replica was just opened").preload(machine);
        }
        ownership.follow_directory(None);
        let mut numbers = Rng::from_seed(seed).fork("introduction");
        let folder = ownership.log.folder(numbers.next_u64());
        ownership.life_record = ownership.log.begin_life();
        let (life, start) = (ownership.log.life(), numbers.next_u64());
        ownership.introduction = Introduction { folder, life, start };
        Ok(ownership)
    }
}
