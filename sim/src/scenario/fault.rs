//! Faults as data. Each fault has a start and an end, so that it can be listed, shaded on a
//! timeline and removed.

mod engine;
mod reach;

use crate::history::{ClientNo, FaultId};
use broker_core::FeatureLevel;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use serde::{Deserialize, Serialize};

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The fault's name in the history.
    pub id: FaultId,
    /// When the fault begins.
    pub from: Instant,
    /// When the fault ends. The heal ends it in any case.
    pub until: Instant,
    /// What the fault does.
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
    /// The process of a node is killed at the start and started again at the end. Writes that the
    /// operating system had accepted survive.
    Kill {
        /// The node.
        node: NodeId,
    },
    /// The machine of a node loses power at the start and is started again at the end. Unsynced
    /// writes are lost, torn, or survive out of order.
    PowerLoss {
        /// The node.
        node: NodeId,
    },
    /// The node that leads a shard at the start is killed or loses power. It is started again at
    /// the end.
    CrashLeader {
        /// The shard.
        shard: ShardId,
        /// The node that goes down if the shard has no known leader.
        otherwise: NodeId,
        /// Whether the machine loses power. If not, only the process dies.
        power: bool,
    },
    /// A node is told to stop at the start (SIGTERM) and shuts down cleanly. It is started again at
    /// the end.
    Stop {
        /// The node.
        node: NodeId,
    },
    /// The process of a node is suspended (SIGSTOP). Its connections stay open, but it answers
    /// nothing.
    Pause {
        /// The node.
        node: NodeId,
    },
    /// The node goes down in the middle of its `ops`-th disk call after the start. It is started
    /// again at the end.
    CrashAtDiskOp {
        /// The node.
        node: NodeId,
        /// The number of the disk call, counted from the start of the fault. 1 is the next call.
        ops: u32,
        /// Whether the machine loses power. If not, only the process dies.
        power: bool,
    },
    /// The node loses power at the start, and its supervisor starts it again. The next `times`
    /// recoveries lose power too, in the middle of their `ops`-th disk call. This goes on until a
    /// recovery succeeds or the fault ends.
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
    /// The first sync after the start fails. That is fatal to the node, and its supervisor starts
    /// it again.
    FailSync {
        /// The node.
        node: NodeId,
    },
    /// The first write after the start fails. That is fatal to the node, and its supervisor starts
    /// it again.
    FailWrite {
        /// The node.
        node: NodeId,
    },
    /// The node's disk has no space left: files cannot be created or grown.
    DiskFull {
        /// The node.
        node: NodeId,
    },
    /// The node is killed at the start, and bits of its synced data flip. It is started again at
    /// the end. It must notice the damage: a node that finds damage in the middle of its log
    /// refuses to start.
    BitRot {
        /// The node.
        node: NodeId,
        /// The number of bits that flip.
        bits: u32,
    },
    /// The node is killed at the start, and an empty disk replaces its disk. At the end, the node
    /// is started again under its old number.
    Wipe {
        /// The node.
        node: NodeId,
    },
    /// The link between a client and its node becomes slower.
    Latency {
        /// The client.
        client: ClientNo,
        /// The extra time in each direction, in milliseconds.
        extra_ms: u64,
    },
    /// The client's connection is reset at the start.
    Reset {
        /// The client.
        client: ClientNo,
    },
    /// Bytes vanish in both directions, and neither end sees a close. A connection that is open at
    /// the start never works again, as if a router had forgotten it. New connections are not
    /// answered until the end.
    HalfOpen {
        /// The client.
        client: ClientNo,
    },
    /// Nothing arrives until the end. Then everything does.
    Stall {
        /// The client.
        client: ClientNo,
        /// The direction that is held up.
        direction: Direction,
    },
    /// The client reads slowly, so the broker regains little credit for sending.
    SlowReader {
        /// The client.
        client: ClientNo,
        /// The number of bytes that the client reads every 10 milliseconds.
        bytes_per_10ms: u32,
    },
    /// Bytes arrive in chunks of at most `bytes_max`, in both directions.
    Fragment {
        /// The client.
        client: ClientNo,
        /// The longest chunk in bytes, at least 1.
        bytes_max: u32,
    },
    /// The wall clock of a node jumps at the start, and stays that way. The node reads its wall
    /// clock when it starts and in every turn.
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
    /// A client's process dies at the start and is started again at the end. Its session store
    /// survives if it is persistent.
    ClientCrash {
        /// The client.
        client: ClientNo,
    },
    /// A client is suspended: it neither reads nor sends.
    ClientStall {
        /// The client.
        client: ClientNo,
    },
    /// A client answers late.
    LateAck {
        /// The client.
        client: ClientNo,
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
    /// The link between two nodes is reset at the start.
    PeerReset {
        /// One of the two nodes.
        a: NodeId,
        /// The other node.
        b: NodeId,
    },
    /// Nothing gets from one node to another, but the opposite direction works.
    ///
    /// All faults that cut nodes off from each other treat frames in transit alike. If silence ends
    /// the link during the fault, the frames are lost. If a router forgets the link, they never
    /// arrive, and the link stays dead until silence ends it. Otherwise they arrive at the end.
    PeerBlock {
        /// The sending node.
        from: NodeId,
        /// The receiving node.
        to: NodeId,
    },
    /// The nodes are split into groups, and nothing gets from one group to another. A node in no
    /// group is alone.
    Partition {
        /// The groups.
        groups: Vec<Vec<NodeId>>,
    },
    /// A node is cut off from all others.
    Isolate {
        /// The node.
        node: NodeId,
    },
    /// The node that leads a shard at the start is cut off from all others.
    IsolateLeader {
        /// The shard.
        shard: ShardId,
        /// The node that is cut off if the shard has no known leader.
        otherwise: NodeId,
    },
    /// The nodes form two halves that hear nothing of each other, but one node hears both.
    Bridge {
        /// The node between the halves.
        bridge: NodeId,
        /// One of the halves. The remaining nodes form the other half.
        half: Vec<NodeId>,
    },
    /// Every node hears a majority, but no two nodes hear the same one. Each node hears only its
    /// neighbours on a ring. With three nodes, the ring is open between the first and the last.
    MajoritiesRing {
        /// The nodes in the order of the ring.
        order: Vec<NodeId>,
    },
    /// The link between two nodes is cut and restored in turns, each for half a period. Each cut
    /// resets the link.
    Flap {
        /// One of the two nodes.
        a: NodeId,
        /// The other node.
        b: NodeId,
        /// The period in milliseconds, at least 2.
        period_ms: u64,
    },
    /// All frames to and from a node are held up until the end. Then they arrive, except on links
    /// that silence has ended.
    Clog {
        /// The node.
        node: NodeId,
    },
    /// The operator adds a member. The new member is not one of the founders.
    Join {
        /// The node.
        node: NodeId,
    },
    /// The operator removes a member. The member is emptied first. It is switched off when it is no
    /// longer a member.
    Leave {
        /// The node.
        node: NodeId,
    },
    /// The operator drains a member until the end: it is to hold nothing and serve no client.
    Drain {
        /// The node.
        node: NodeId,
    },
    /// The operator replaces a member with a node that is not one of the founders.
    Replace {
        /// The member that is replaced.
        old: NodeId,
        /// The node that takes its place.
        new: NodeId,
        /// Whether the old member's machine and disk are lost at the start. If not, the old member
        /// stays until it has left.
        lost: bool,
    },
    /// A client does not answer PUBLISH, PUBREC and PUBREL while the fault lasts. At the end, it
    /// sends all outstanding answers.
    NoAck {
        /// The client.
        client: ClientNo,
    },
    /// The node is upgraded. From the beginning of the run, it runs an old program that knows only
    /// the first level. The old program is ended at the start of the fault. At the end, the node is
    /// started with the current program and keeps it. Any start before the end starts the old
    /// program.
    Upgrade {
        /// The node.
        node: NodeId,
        /// Whether the old program is told to stop and shuts down cleanly. If not, it is killed.
        orderly: bool,
    },
    /// The client belongs to another user than the other clients with its identifier. This holds
    /// for the whole run. The client must not get their session.
    Stranger {
        /// The client.
        client: ClientNo,
    },
    /// Like [`FaultKind::Upgrade`], but the old program knows the levels up to `level`.
    UpgradeFrom {
        /// The node.
        node: NodeId,
        /// Whether the old program is told to stop and shuts down cleanly. If not, it is killed.
        orderly: bool,
        /// The newest level of the old program.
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
    /// The node loses power at the start and never comes back. It stays a member.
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
}
