//! Faults as data. Each fault has a start and an end, so that it can be listed, shaded on a
//! timeline and removed. `fault/table.rs` declares the names and the targets of each kind.

mod engine;
mod names;
mod row;
mod table;
mod targets;
#[cfg(test)]
mod tests;

use super::admin::{BridgeCommand, OperatorCommand};
use super::alerts::AlertFault;
use super::archive::{ArchiveCommand, StoreFault};
use super::options::BrokerOption;
use crate::history::{ClientIndex, FaultId, QoS};
use broker_core::FeatureLevel;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::markers::{BuggifyPoint, Threshold};
use broker_core::time::Instant;
use serde::{Deserialize, Serialize};

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The fault's id in the history.
    pub id: FaultId,
    /// When the fault begins.
    pub from: Instant,
    /// When the fault ends. It ends earlier if the run's safety phase does.
    pub until: Instant,
    /// The kind of the fault, with its parameters.
    pub kind: FaultKind,
}

/// A direction of the link between a client and the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Direction {
    /// From the client to the broker.
    ToBroker,
    /// From the broker to the client.
    ToClient,
    /// Both ways.
    Both,
}

/// The kinds of faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultKind {
    /// A node's process is killed when the fault begins, and restarted when the fault ends. Writes that the
    /// operating system had accepted survive.
    Kill {
        /// The node.
        node: NodeId,
    },
    /// A node's host loses power when the fault begins, and restarts when the fault ends. Unsynced writes are
    /// lost, torn or reordered.
    PowerLoss {
        /// The node.
        node: NodeId,
    },
    /// A shard's current leader is killed or loses power when the fault begins, and restarts when the fault
    /// ends.
    CrashLeader {
        /// The shard.
        shard: ShardId,
        /// The node that goes down if the shard has no known leader.
        otherwise: NodeId,
        /// Whether the host loses power. If not, only the process dies.
        power: bool,
    },
    /// A node receives SIGTERM and shuts down gracefully. It is restarted when the fault ends.
    Stop {
        /// The node.
        node: NodeId,
    },
    /// The process of a node is suspended (SIGSTOP). Its connections stay open, but it does not
    /// respond.
    Pause {
        /// The node.
        node: NodeId,
    },
    /// The node crashes during its `ops`-th disk call after the fault begins. It is restarted when the fault
    /// ends.
    CrashAtDiskOp {
        /// The node.
        node: NodeId,
        /// The number of the disk call, counted from the start of the fault. 1 is the next call.
        ops: u32,
        /// Whether the host loses power. If not, only the process dies.
        power: bool,
    },
    /// The node loses power when the fault begins, and its supervisor restarts it. It loses power again
    /// during the `ops`-th disk call of each of its next `times` recoveries, unless a recovery completes
    /// first or the fault ends.
    CrashInRecovery {
        /// The node.
        node: NodeId,
        /// The number of the disk call, counted from the start of the recovery. 1 is the first
        /// call.
        ops: u32,
        /// The number of recoveries that lose power.
        times: u32,
    },
    /// Syncs of the node's disk take longer.
    SlowSync {
        /// The node.
        node: NodeId,
        /// The extra time in milliseconds.
        extra_ms: u64,
    },
    /// The node's first disk sync after the fault begins fails. The node exits, and its supervisor restarts
    /// it.
    FailSync {
        /// The node.
        node: NodeId,
    },
    /// The node's first disk write after the fault begins fails. The node exits, and its supervisor restarts
    /// it.
    FailWrite {
        /// The node.
        node: NodeId,
    },
    /// The node's disk has no space left: files cannot be created or grown.
    DiskFull {
        /// The node.
        node: NodeId,
    },
    /// The node is killed, and bits of its synced data flip. It is restarted when the fault ends, and must
    /// detect the corruption: a node that finds corruption in the middle of its log refuses to start.
    BitRot {
        /// The node.
        node: NodeId,
        /// The number of bits that flip.
        bits: u32,
    },
    /// The node is killed, and its disk is erased. When the fault ends, the node restarts with the same node
    /// id.
    Wipe {
        /// The node.
        node: NodeId,
    },
    /// The link between a client and its node becomes slower.
    Latency {
        /// The client.
        client: ClientIndex,
        /// The extra time in each direction, in milliseconds.
        extra_ms: u64,
    },
    /// The client's connection is reset when the fault begins.
    Reset {
        /// The client.
        client: ClientIndex,
    },
    /// Bytes are dropped in both directions, and neither end sees a close. A connection that is open when the
    /// fault begins never recovers, as if a router had dropped its state. New connections get no response
    /// until the fault ends.
    HalfOpen {
        /// The client.
        client: ClientIndex,
    },
    /// The client's traffic is held back until the fault ends, and then delivered.
    Stall {
        /// The client.
        client: ClientIndex,
        /// The direction that is held back.
        direction: Direction,
    },
    /// The client reads from its socket slowly, which causes backpressure on the broker's writes.
    SlowReader {
        /// The client.
        client: ClientIndex,
        /// The number of bytes that the client reads every 10 milliseconds.
        bytes_per_10ms: u32,
    },
    /// Bytes arrive in chunks of at most `bytes_max`, in both directions.
    Fragment {
        /// The client.
        client: ClientIndex,
        /// The longest chunk in bytes, at least 1.
        bytes_max: u32,
    },
    /// A node's wall clock jumps when the fault begins, and keeps the offset. The node reads its wall clock
    /// when it starts and in every iteration of its event loop.
    WallJump {
        /// The node.
        node: NodeId,
        /// The size of the jump in milliseconds.
        by_ms: i64,
    },
    /// The monotonic clock of a node runs fast while the fault lasts, or slow if `ppm` is negative.
    ClockRate {
        /// The node.
        node: NodeId,
        /// The deviation in parts per million, above -500,000.
        ppm: i32,
    },
    /// A client's process dies when the fault begins, and restarts when the fault ends. Its session store
    /// survives if it is persistent.
    ClientCrash {
        /// The client.
        client: ClientIndex,
    },
    /// A client is suspended: it neither reads nor sends.
    ClientStall {
        /// The client.
        client: ClientIndex,
    },
    /// A client delays its acknowledgements.
    LateAck {
        /// The client.
        client: ClientIndex,
        /// The extra time in milliseconds.
        extra_ms: u64,
    },
    /// Frames from one node to another take longer.
    PeerLatency {
        /// The sending node.
        from: NodeId,
        /// The receiving node.
        to: NodeId,
        /// The extra time in milliseconds.
        extra_ms: u64,
    },
    /// The bandwidth from one node to another is low.
    PeerBandwidth {
        /// The sending node.
        from: NodeId,
        /// The receiving node.
        to: NodeId,
        /// The bandwidth in bytes per millisecond, at least 1.
        bytes_per_ms: u64,
    },
    /// The link between two nodes is reset when the fault begins.
    PeerReset {
        /// One of the two nodes.
        a: NodeId,
        /// The other node.
        b: NodeId,
    },
    /// A one-way partition: all traffic from one node to another is blocked, but the opposite
    /// direction works.
    ///
    /// All partition faults treat frames in transit alike. If the link times out during the fault,
    /// the frames are lost. If a router drops the connection's state, they never arrive, and the
    /// link stays dead until it times out. Otherwise they arrive at the end.
    PeerBlock {
        /// The sending node.
        from: NodeId,
        /// The receiving node.
        to: NodeId,
    },
    /// The nodes are partitioned into groups that cannot reach each other. A node in no group is
    /// isolated.
    Partition {
        /// The groups.
        groups: Vec<Vec<NodeId>>,
    },
    /// A node is partitioned from all other nodes.
    Isolate {
        /// The node.
        node: NodeId,
    },
    /// The node that leads a shard when the fault begins is partitioned from all other nodes.
    IsolateLeader {
        /// The shard.
        shard: ShardId,
        /// The node that is isolated if the shard has no known leader.
        otherwise: NodeId,
    },
    /// The nodes form two halves that cannot reach each other, but one node reaches both.
    Bridge {
        /// The node that can still reach both halves of the partitioned cluster.
        bridge: NodeId,
        /// The nodes on one side of the partition. All others, except `bridge`, form the other side.
        half: Vec<NodeId>,
    },
    /// Every node reaches a majority, but no two nodes reach the same majority: each node reaches
    /// only its neighbours on a ring. With three nodes, the ring is open between the first and the
    /// last.
    MajoritiesRing {
        /// The nodes in the order of the ring.
        order: Vec<NodeId>,
    },
    /// The link between two nodes is alternately cut and restored, each for half a period. Each cut
    /// resets the link.
    Flap {
        /// One of the two nodes.
        a: NodeId,
        /// The other node.
        b: NodeId,
        /// The period in milliseconds, at least 2.
        period_ms: u64,
    },
    /// All frames to and from a node are held back until the fault ends. Then they arrive, except on links
    /// that have timed out.
    Clog {
        /// The node.
        node: NodeId,
    },
    /// The operator adds a node that was not among the cluster's initial members.
    Join {
        /// The node.
        node: NodeId,
    },
    /// The operator removes a member. The member is drained first, and is shut down when it is no
    /// longer a member.
    Leave {
        /// The node.
        node: NodeId,
    },
    /// The operator drains a member until the fault ends: it hands off all replicas and serves no client.
    Drain {
        /// The node.
        node: NodeId,
    },
    /// The operator replaces a member with a node that was not among the cluster's initial members.
    Replace {
        /// The member that is replaced.
        old: NodeId,
        /// The node that takes its place.
        new: NodeId,
        /// Whether the old member's host and disk are lost when the fault begins. If not, the old member runs
        /// until it has left the cluster.
        lost: bool,
    },
    /// A client does not acknowledge PUBLISH, PUBREC and PUBREL while the fault lasts. When the fault ends,
    /// it sends all outstanding acknowledgements.
    NoAck {
        /// The client.
        client: ClientIndex,
    },
    /// The node is upgraded. Until the fault ends, every start of the node uses an old binary that supports
    /// only [`FeatureLevel::OLDEST_SERVED`]. The node is stopped when the fault begins, and runs the current
    /// binary once the fault has ended.
    Upgrade {
        /// The node.
        node: NodeId,
        /// Whether the old binary shuts down gracefully. If not, it is killed.
        orderly: bool,
    },
    /// The client logs in as a different user than the other clients with its identifier, for the
    /// whole run. The broker must not give it their session.
    Stranger {
        /// The client.
        client: ClientIndex,
    },
    /// Like [`FaultKind::Upgrade`], but the old binary supports the feature levels up to `level`.
    UpgradeFrom {
        /// The node.
        node: NodeId,
        /// Whether the old binary shuts down gracefully. If not, it is killed.
        orderly: bool,
        /// The newest feature level of the old binary. A level below [`FeatureLevel::OLDEST_SERVED`], which
        /// stored scenarios may name, counts as that level.
        level: FeatureLevel,
    },
    /// A share of the packets from one node to another is lost. TCP retransmits them, so the
    /// traffic stalls for times that double with each further loss.
    PacketLoss {
        /// The sending node.
        from: NodeId,
        /// The receiving node.
        to: NodeId,
        /// The share of lost packets, at most 100.
        percent: u8,
    },
    /// The operator changes the number of replicas of every group.
    SetReplicas {
        /// The new replica count.
        replicas: u8,
    },
    /// The node loses power at the start and never restarts. It stays a member.
    PermanentFailure {
        /// The node.
        node: NodeId,
    },
    /// The node's disk has a fixed capacity, which the node's own writes can fill. It does not heal:
    /// the capacity stays until the end of the run.
    SmallDisk {
        /// The node.
        node: NodeId,
        /// The capacity in bytes.
        bytes: u64,
    },
    /// The broker core takes a legal but rare path at one of its fault injection (buggify) points. The set of
    /// points follows the core's implementation, and may change in any release.
    Buggify {
        /// The fault injection point in the broker's code at which the rare path is taken.
        point: BuggifyPoint,
        /// The node, or `None` for all nodes.
        node: Option<NodeId>,
        /// The broker takes the rare code path with probability 1 / `one_in`. The value is at least 1.
        one_in: u32,
    },
    /// The node is low on memory, and sheds load.
    MemoryPressure {
        /// The node.
        node: NodeId,
        /// Whether memory is exhausted, so that the node also refuses messages and disconnects
        /// clients with a backlog. If not, it refuses only new sessions and subscriptions.
        exhausted: bool,
    },
    /// The node throttles each client that exceeds these rates. A rate of 0 is unlimited.
    RateLimit {
        /// The node.
        node: NodeId,
        /// PUBLISH packets per second.
        publishes_per_s: u32,
        /// Bytes per second.
        bytes_per_s: u32,
    },
    /// An MQTT 5.0 client connects with a challenge and a response in AUTH packets, in place of its
    /// password. On such a connection, it authenticates again with each ping.
    EnhancedAuth {
        /// The client.
        client: ClientIndex,
    },
    /// The node's data directory is rolled back. A copy is taken when the fault begins, and replaces the
    /// directory at the first restart after the fault ends. Another fault must cause that restart.
    RestoreCopy {
        /// The node.
        node: NodeId,
    },
    /// The operator starts an online backup. After the run, the backup is restored into a new cluster,
    /// which suffers the same node and link faults. Only a run's first backup is taken.
    Backup {
        /// The number of nodes that the backup is restored into, at least 1. A single node has no shards.
        nodes: u8,
        /// The number of shards of the cluster that the backup is restored into.
        shards: u16,
        /// The replica count of the cluster that the backup is restored into.
        replicas: u8,
    },
    /// For the whole run, the last nodes of the topology form a separate cluster (a second site), or a
    /// standalone broker if there is only one. An MQTT bridge forwards all topics between the sites in both
    /// directions with QoS 2. Each further such fault splits off another site, bridged to the first site.
    BridgedSites {
        /// The number of nodes in the cluster at the bridge's remote end. Both ends keep at least one node.
        remote_nodes: u8,
        /// The client whose protocol version, keep alive and network faults apply to the bridge.
        client: ClientIndex,
        /// Whether each of the two bridged clusters runs a bridge for its own outgoing messages. If not, the
        /// first cluster runs one bridge for both directions.
        both_dial: bool,
    },
    /// The operator submits changes of the replicated settings at a node, if that node is running.
    ChangeSettings {
        /// The node.
        node: NodeId,
        /// The number of concurrent changes.
        count: u8,
        /// The size of the value that each change stores.
        bytes: u32,
    },
    /// Like [`FaultKind::Backup`], but the operator salvages the data directories that a crash of all nodes
    /// would leave at this moment. The nodes themselves keep running.
    Salvage {
        /// The number of nodes that the backup is restored into, at least 1.
        nodes: u8,
        /// The number of shards of the cluster that the backup is restored into.
        shards: u16,
        /// The replica count of the cluster that the backup is restored into.
        replicas: u8,
        /// The largest number of directories that remain, at least 1. The seed selects them.
        directories: u8,
        /// Whether the hosts lose power. If not, only the processes die.
        power: bool,
        /// The number of consecutive bytes that are damaged in one file of one directory.
        damaged_bytes: u16,
    },
    /// For the whole run, the bridges of [`FaultKind::BridgedSites`] forward only these topics. They also
    /// report their state to the remote broker, and are polled and maintained as in production.
    BridgeRules {
        /// The filters of the topics that leave the first site.
        outgoing: Vec<String>,
        /// The filters of the topics that enter the first site.
        incoming: Vec<String>,
        /// The prefix that these topics have at the other sites.
        remote_prefix: String,
        /// The highest QoS with which a message is forwarded.
        qos: QoS,
    },
    /// The operator administers all bridges.
    AdministerBridges {
        /// The operator's action.
        command: BridgeCommand,
    },
    /// For the whole run, all nodes use a lower value for a size or threshold of the broker core. The set of
    /// thresholds follows the core's implementation, and may change in any release.
    LowThreshold {
        /// The threshold.
        threshold: Threshold,
        /// The value. It has no effect if the production value is lower.
        value: u32,
    },
    /// Bits flip in the node's message segments, if it has any. The node keeps running.
    SegmentRot {
        /// The node.
        node: NodeId,
        /// The number of bits.
        bits: u32,
    },
    /// The operator issues an administrative command, which a node that is down misses. Federated nodes
    /// ignore this fault.
    Admin {
        /// The node that receives the command, or whose address the command changes.
        node: NodeId,
        /// The command.
        command: OperatorCommand,
    },
    /// For the whole run, all nodes queue QoS 0 for durable sessions, and send arrival times to subscribers.
    AnnotateMessages {
        /// Whether the nodes only store arrival times, like `quorate serve` with default options.
        defaults: bool,
    },
    /// For the whole run, the nodes have an option. With bridged sites, only those of the first site have it.
    Configure {
        /// The option.
        option: BrokerOption,
    },
    /// For the whole run, an MQTT 3.1.1 client speaks MQTT 3.1. The history shows its packets as 3.1.1.
    Mqtt31 {
        /// The client.
        client: ClientIndex,
    },
    /// The operator issues a command for the archive, if the node runs and is in the first site. Only a
    /// scenario with this fault has an archive, unless its nodes are federated.
    Archive {
        /// The node that receives the command.
        node: NodeId,
        /// The command.
        command: ArchiveCommand,
    },
    /// The store that keeps a node's copy of the archive has a fault.
    ArchiveStore {
        /// The node.
        node: NodeId,
        /// The fault.
        fault: StoreFault,
    },
    /// A node observes the condition of an alert, or its destinations fail. Only a scenario with this fault has
    /// alerts, at the nodes of its first site.
    Alert {
        /// The node.
        node: NodeId,
        /// The condition or the failure.
        fault: AlertFault,
    },
}
