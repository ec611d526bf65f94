//! The configuration of a testbed and its nodes.

use broker_core::ids::NodeId;
use broker_core::internal::annotation::MessageOptions;
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::internal::backlog::{BacklogPolicy, Overflow};
use broker_core::internal::bridge::BridgeConfig;
use broker_core::limits::{GroupLimits, Limits};
use broker_core::membership::Member;
use broker_core::time::WallTime;
use broker_core::{ClusterSetup, Durability, FeatureLevel, Federation, Setup};
use std::ops::RangeInclusive;

/// The default of [`Config::wall_at_zero`].
pub const START: WallTime = WallTime::from_millis(1_800_000_000_000);
/// A standalone node.
pub const SINGLE: ClusterSize = ClusterSize::cluster(0, 1, 1);
/// A cluster in which every member has a replica of every shard.
pub const THREE: ClusterSize = ClusterSize::cluster(3, 4, 3);
/// A cluster with more members than replicas.
pub const FIVE: ClusterSize = ClusterSize::cluster(5, 7, 3);

/// The size of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterSize {
    founders: u32,
    /// The number of shards.
    pub shards: u16,
    replicas: u8,
}

impl ClusterSize {
    /// A cluster with this many founding members, shards, and replicas of each shard.
    pub const fn cluster(founders: u32, shards: u16, replicas: u8) -> Self {
        ClusterSize { founders, shards, replicas }
    }

    /// The founding members, or the standalone node.
    pub fn nodes(self) -> RangeInclusive<u32> {
        1..=self.founders.max(1)
    }
}

/// The order in which nodes run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeScheduling {
    /// A node handles each input at once, in a turn of its own. Frames arrive in the order in which they
    /// were sent, and all nodes wake on each [`TICK`](super::TICK).
    Stepwise,
    /// Inputs are queued, and the nodes take turns to handle all of theirs. Timers fire at their deadlines.
    /// A write that is not urgent completes only when nothing else is left to do.
    Batched,
    /// Like `Batched`, but the seed picks the next node and the number of inputs that it handles.
    Shuffled,
}

/// The contents of a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskContents {
    /// The files of the WAL, snapshots and message segments, in [`Testbed::files`](super::Testbed::files).
    Files,
    /// Only records and a snapshot, in [`Testbed::log`](super::Testbed::log). Queues stay in memory, and
    /// bridges do not run.
    Records,
}

/// The parameters of a testbed and its nodes.
#[derive(Clone, Debug)]
pub struct Config {
    /// The size of the cluster.
    pub shape: ClusterSize,
    /// The order in which nodes run.
    pub schedule: NodeScheduling,
    /// Whether a due timer waits for the next `advance`. Otherwise `NodeScheduling::Batched` fires it in
    /// `settle`.
    pub defers_timers: bool,
    /// The contents of the disks.
    pub storage: DiskContents,
    /// The seed of the schedule, and the basis of the nodes' seeds.
    pub seed: u64,
    /// The wall-clock time at `Instant::ZERO`. A change steps the clock of the running nodes too.
    pub wall_at_zero: WallTime,
    /// The limits of clients, sessions and queues.
    pub limits: Limits,
    /// The limits of Raft groups.
    pub groups: GroupLimits,
    /// Whether acknowledgements wait for the disk.
    pub durability: Durability,
    /// The size of the WAL at which a node takes a snapshot.
    pub snapshot_log_bytes: u64,
    /// Makes the nodes a federation.
    pub federation: Option<Federation>,
    /// The shard key of a new cluster.
    pub key: FoundingKey,
    /// The newest feature level that a node supports.
    pub max_level: FeatureLevel,
    /// By default, a few messages fill a segment.
    pub backlog: BacklogPolicy,
    /// The memory budget of the queues on each node.
    pub memory_budget_bytes: u64,
    /// The bridges of each node.
    pub bridges: Vec<BridgeConfig>,
    /// Enables arrival times, with these options.
    pub messages: Option<MessageOptions>,
}

impl Config {
    /// The default configuration: a stepwise schedule, and files.
    pub fn new(shape: ClusterSize) -> Self {
        let overflow = Overflow::DropNewest;
        Config {
            shape,
            schedule: NodeScheduling::Stepwise,
            defers_timers: false,
            storage: DiskContents::Files,
            seed: 0,
            wall_at_zero: START,
            limits: Limits::default(),
            groups: GroupLimits::default(),
            durability: Durability::Sync,
            snapshot_log_bytes: 1 << 20,
            federation: None,
            key: FoundingKey::DEFAULT,
            max_level: FeatureLevel::NEWEST,
            backlog: BacklogPolicy { segment_bytes: 600, memory_bytes: 1_200, is_unlimited: true, overflow },
            memory_budget_bytes: u64::MAX,
            bridges: Vec::new(),
            messages: None,
        }
    }

    /// The configuration that matches `broker::open` without further calls: no files, and no shard key.
    pub fn minimal(shape: ClusterSize) -> Self {
        Config { storage: DiskContents::Records, key: FoundingKey::WHOLE_TOPIC, ..Config::new(shape) }
    }

    pub(super) fn setup(&self, node: u32, seed: u64, wall: WallTime) -> Setup {
        let ClusterSize { founders: count, shards, replicas } = self.shape;
        // A node that joins later knows no founders.
        let founders = (1..=count).filter(|_| node <= count).map(NodeId);
        let founders = founders.map(|founder| (founder, Member::plain(founder, ""))).collect();
        Setup {
            node: NodeId(node),
            seed,
            limits: self.limits.clone(),
            durability: self.durability,
            snapshot_log_bytes: self.snapshot_log_bytes,
            report_every: None,
            wall,
            cluster: (count > 0).then_some(ClusterSetup { founders, shards, replicas, groups: self.groups }),
        }
    }
}
