//! The fault table: one row for each variant of [`FaultKind`]. A variant without a row does not compile.
//!
//! A row begins with the variant and a placeholder for each field, which a scenario file overwrites. Its
//! columns follow in this order. Only `keyword`, `name` and `about` are required.
//!
//! | column | meaning |
//! |---|---|
//! | `keyword` | the value of `kind` in a scenario file |
//! | `name` | the key in result files, which never changes |
//! | `name if FIELD` | the name if that field is true |
//! | `about` | the description in `chaos list faults` |
//! | `host` | the field with the node whose process, disk or clock is affected |
//! | `node` | the field with a node that is a target in another way, such as through its links |
//! | `fixed_nodes` | all other fields with nodes. [`FaultKind::at_node`] changes only `host` and `node` |
//! | `client` | the field with the affected client |
//! | `flags` | the fields of [`FaultFlags`] that are true |
//!
//! The file is long because it is a single list, without logic.

use super::row::{FaultFlags, FaultInfo, NodeField as _, fault_table};
use super::{Direction, FaultKind};
use crate::history::{ClientIndex, QoS};
use crate::scenario::admin::{BridgeCommand, OperatorCommand};
use crate::scenario::alerts::AlertFault;
use crate::scenario::archive::{ArchiveCommand, StoreFault};
use crate::scenario::options::BrokerOption;
use broker_core::FeatureLevel;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::markers::{BuggifyPoint, Threshold};

const NODE: NodeId = NodeId(1);
const CLIENT: ClientIndex = ClientIndex(0);
const SHARD: ShardId = ShardId(0);

fault_table! {
    // Processes and hosts.
    Kill { node: NODE } => {
        keyword: "kill",
        name: "kill",
        about: "a node's process is killed; writes that the operating system has accepted survive",
        host: node,
    }
    PowerLoss { node: NODE } => {
        keyword: "power-loss",
        name: "power loss",
        about: "a host loses power without closing its connections; unsynced writes are lost, torn or \
                reordered",
        host: node,
    }
    Stop { node: NODE } => {
        keyword: "stop",
        name: "stop",
        about: "a node shuts down gracefully",
        host: node,
    }
    Pause { node: NODE } => {
        keyword: "pause",
        name: "pause",
        about: "a node's process is suspended; its connections stay open",
        host: node,
    }
    CrashLeader { shard: SHARD, otherwise: NODE, power: false } => {
        keyword: "crash-leader",
        name: "crash of a leader",
        about: "the leader of a shard is killed or loses power",
        fixed_nodes: [otherwise],
    }
    CrashAtDiskOp { node: NODE, ops: 1, power: false } => {
        keyword: "crash-at-disk-op",
        name: "crash at disk op",
        about: "a node crashes during one of its next disk calls",
        host: node,
    }
    CrashInRecovery { node: NODE, ops: 1, times: 1 } => {
        keyword: "crash-in-recovery",
        name: "crash in recovery",
        about: "a node loses power during its next recoveries",
        host: node,
    }
    PermanentFailure { node: NODE } => {
        keyword: "permanent-failure",
        name: "permanent failure",
        about: "a member loses power and never restarts",
        fixed_nodes: [node],
        flags: [instantaneous],
    }

    // Disks.
    SlowSync { node: NODE, extra_ms: 0 } => {
        keyword: "slow-sync",
        name: "slow sync",
        about: "syncs take longer",
        host: node,
    }
    FailSync { node: NODE } => {
        keyword: "fail-sync",
        name: "failing sync",
        about: "a sync fails, which ends the process",
        host: node,
    }
    FailWrite { node: NODE } => {
        keyword: "fail-write",
        name: "failing write",
        about: "a write fails, which ends the process",
        host: node,
    }
    DiskFull { node: NODE } => {
        keyword: "disk-full",
        name: "full disk",
        about: "files cannot be created or grown",
        host: node,
    }
    SmallDisk { node: NODE, bytes: 0 } => {
        keyword: "small-disk",
        name: "small disk",
        about: "a disk has a fixed capacity until the end of the run",
        host: node,
    }
    BitRot { node: NODE, bits: 1 } => {
        keyword: "bit-rot",
        name: "bit rot",
        about: "bits of synced data flip",
        host: node,
    }
    SegmentRot { node: NODE, bits: 1 } => {
        keyword: "segment-rot",
        name: "segment rot",
        about: "bits flip in the message segments of a running node",
        host: node,
        flags: [instantaneous],
    }
    Wipe { node: NODE } => {
        keyword: "wipe",
        name: "wiped disk",
        about: "a node restarts with the same ID and an empty disk",
        host: node,
    }
    RestoreCopy { node: NODE } => {
        keyword: "restore-copy",
        name: "restored copy",
        about: "a node restarts from an earlier copy of its data directory",
        host: node,
    }

    // Overload and clocks.
    MemoryPressure { node: NODE, exhausted: false } => {
        keyword: "memory-pressure",
        name: "memory pressure",
        about: "a node is low on memory, and sheds load",
        host: node,
    }
    RateLimit { node: NODE, publishes_per_s: 0, bytes_per_s: 0 } => {
        keyword: "rate-limit",
        name: "rate limit",
        about: "a node throttles clients that exceed a rate",
        host: node,
    }
    WallJump { node: NODE, by_ms: 0 } => {
        keyword: "clock-jump",
        name: "wall clock jump",
        about: "a node's wall clock jumps, and keeps the offset",
        host: node,
        flags: [instantaneous],
    }
    ClockRate { node: NODE, ppm: 0 } => {
        keyword: "clock-rate",
        name: "clock rate",
        about: "a monotonic clock runs fast or slow",
        host: node,
    }

    // The network between nodes.
    Partition { groups: Vec::new() } => {
        keyword: "partition",
        name: "partition",
        about: "the nodes are partitioned into groups",
        fixed_nodes: [groups],
        flags: [between_nodes],
    }
    Isolate { node: NODE } => {
        keyword: "isolate",
        name: "isolated node",
        about: "a node is partitioned from all others",
        node: node,
        flags: [between_nodes],
    }
    IsolateLeader { shard: SHARD, otherwise: NODE } => {
        keyword: "isolate-leader",
        name: "isolated leader",
        about: "the leader of a shard is partitioned from all others",
        fixed_nodes: [otherwise],
        flags: [between_nodes],
    }
    Bridge { bridge: NODE, half: Vec::new() } => {
        keyword: "bridge",
        name: "bridge",
        about: "two halves are partitioned from each other, but one node reaches both",
        fixed_nodes: [bridge, half],
        flags: [between_nodes],
    }
    MajoritiesRing { order: Vec::new() } => {
        keyword: "majorities-ring",
        name: "ring of majorities",
        about: "every node reaches a majority, but no two nodes reach the same one",
        fixed_nodes: [order],
        flags: [between_nodes],
    }
    Clog { node: NODE } => {
        keyword: "clog",
        name: "clogged node",
        about: "all frames to and from a node are held back, and delivered afterwards",
        node: node,
        flags: [between_nodes],
    }
    PeerBlock { from: NODE, to: NODE } => {
        keyword: "peer-block",
        name: "block between nodes",
        about: "a one-way partition: traffic from one node to another is blocked",
        fixed_nodes: [from, to],
        flags: [between_nodes],
    }
    PeerLatency { from: NODE, to: NODE, extra_ms: 0 } => {
        keyword: "peer-latency",
        name: "latency between nodes",
        about: "the link from one node to another has extra latency",
        fixed_nodes: [from, to],
        flags: [between_nodes],
    }
    PeerBandwidth { from: NODE, to: NODE, bytes_per_ms: 1 } => {
        keyword: "peer-bandwidth",
        name: "narrow road between nodes",
        about: "the link from one node to another has low bandwidth",
        fixed_nodes: [from, to],
        flags: [between_nodes],
    }
    PacketLoss { from: NODE, to: NODE, percent: 0 } => {
        keyword: "packet-loss",
        name: "packet loss between nodes",
        about: "packets from one node to another are lost, and TCP retransmits them",
        fixed_nodes: [from, to],
        flags: [between_nodes],
    }
    PeerReset { a: NODE, b: NODE } => {
        keyword: "peer-reset",
        name: "reset between nodes",
        about: "the link between two nodes is reset, and the frames in transit are lost",
        fixed_nodes: [a, b],
        flags: [between_nodes, instantaneous],
    }
    Flap { a: NODE, b: NODE, period_ms: 2 } => {
        keyword: "flap",
        name: "flapping link between nodes",
        about: "the link between two nodes is alternately cut and restored",
        fixed_nodes: [a, b],
        flags: [between_nodes],
    }

    // Clients and their connections.
    Latency { client: CLIENT, extra_ms: 0 } => {
        keyword: "latency",
        name: "latency",
        about: "the link between a client and its node has extra latency",
        client: client,
    }
    Reset { client: CLIENT } => {
        keyword: "reset",
        name: "reset",
        about: "a client's connection is reset",
        client: client,
        flags: [instantaneous],
    }
    HalfOpen { client: CLIENT } => {
        keyword: "half-open",
        name: "half-open",
        about: "a client's packets are dropped, and neither end sees a close",
        client: client,
    }
    Stall { client: CLIENT, direction: Direction::Both } => {
        keyword: "stall",
        name: "stall",
        about: "a client's traffic is held back in one or both directions, and delivered afterwards",
        client: client,
    }
    SlowReader { client: CLIENT, bytes_per_10ms: 1 } => {
        keyword: "slow-reader",
        name: "slow reader",
        about: "a client reads slowly",
        client: client,
    }
    Fragment { client: CLIENT, bytes_max: 1 } => {
        keyword: "fragment",
        name: "fragments",
        about: "bytes arrive in small pieces",
        client: client,
    }
    ClientCrash { client: CLIENT } => {
        keyword: "client-crash",
        name: "client crash",
        about: "a client crashes; its session store survives if it is persistent",
        client: client,
    }
    ClientStall { client: CLIENT } => {
        keyword: "client-pause",
        name: "client stall",
        about: "a client is suspended",
        client: client,
    }
    LateAck { client: CLIENT, extra_ms: 0 } => {
        keyword: "late-ack",
        name: "late acknowledgements",
        about: "a client delays its acknowledgements",
        client: client,
    }
    NoAck { client: CLIENT } => {
        keyword: "no-ack",
        name: "no acknowledgements",
        about: "a client withholds its acknowledgements",
        client: client,
    }
    Mqtt31 { client: CLIENT } => {
        keyword: "mqtt-31",
        name: "MQTT 3.1 client",
        about: "an MQTT 3.1.1 client speaks MQTT 3.1 for the whole run",
        client: client,
        flags: [instantaneous],
    }
    EnhancedAuth { client: CLIENT } => {
        keyword: "enhanced-auth",
        name: "enhanced authentication",
        about: "a client authenticates with AUTH packets",
        client: client,
    }
    Stranger { client: CLIENT } => {
        keyword: "other-user",
        name: "stranger",
        about: "a client tries to take the session of another user",
        client: client,
        flags: [instantaneous],
    }

    // The operator.
    Join { node: NODE } => {
        keyword: "join",
        name: "node that joins",
        about: "the operator adds a member",
        fixed_nodes: [node],
        flags: [changes_membership, instantaneous],
    }
    Leave { node: NODE } => {
        keyword: "leave",
        name: "node that leaves",
        about: "the operator drains a member and removes it",
        fixed_nodes: [node],
        flags: [changes_membership, instantaneous],
    }
    Drain { node: NODE } => {
        keyword: "drain",
        name: "drained node",
        about: "the operator drains a member temporarily",
        fixed_nodes: [node],
        flags: [changes_membership],
    }
    Replace { old: NODE, new: NODE, lost: false } => {
        keyword: "replace",
        name: "replaced node",
        name if lost: "lost node that is replaced",
        about: "the operator replaces a member with a new node",
        fixed_nodes: [old, new],
        flags: [changes_membership, instantaneous],
    }
    SetReplicas { replicas: 1 } => {
        keyword: "set-replicas",
        name: "replica count change",
        about: "the operator changes the number of replicas of every group",
        flags: [changes_membership, instantaneous],
    }
    Backup { nodes: 1, shards: 1, replicas: 1 } => {
        keyword: "backup",
        name: "backup",
        about: "the operator takes a backup, and restores it into another cluster",
        flags: [instantaneous],
    }
    Salvage { nodes: 1, shards: 1, replicas: 1, directories: 1, power: false, damaged_bytes: 0 } => {
        keyword: "salvage",
        name: "salvage",
        about: "the operator restores the directories that a crash would leave",
        flags: [instantaneous],
    }
    ChangeSettings { node: NODE, count: 1, bytes: 100 } => {
        keyword: "change-settings",
        name: "settings change",
        about: "the operator changes the replicated settings at a node",
        node: node,
        flags: [instantaneous],
    }
    Admin { node: NODE, command: OperatorCommand::List } => {
        keyword: "admin",
        name: "admin command",
        about: "the operator administers clients, sessions or messages",
        node: node,
        flags: [instantaneous],
    }

    // MQTT bridges.
    BridgedSites { remote_nodes: 1, client: CLIENT, both_dial: false } => {
        keyword: "bridged-sites",
        name: "bridged sites",
        about: "the nodes form two sites, which an MQTT bridge connects",
        client: client,
        flags: [changes_membership, instantaneous],
    }
    BridgeRules {
        outgoing: Vec::new(), incoming: Vec::new(), remote_prefix: String::new(), qos: QoS::default()
    } => {
        keyword: "bridge-rules",
        name: "bridge rules",
        about: "the MQTT bridges select and rename topics, and limit the QoS",
        flags: [instantaneous],
    }
    AdministerBridges { command: BridgeCommand::Remove } => {
        keyword: "bridge-command",
        name: "bridge command",
        about: "the operator changes the MQTT bridges or their dead letters",
    }

    // The broker's settings and version.
    Buggify { point: BuggifyPoint::EarlySnapshot, node: None, one_in: 1 } => {
        keyword: "buggify",
        name: "buggify",
        about: "the broker takes a legal but rare path at one buggify point",
        fixed_nodes: [node],
    }
    AnnotateMessages { defaults: false } => {
        keyword: "annotate-messages",
        name: "annotated messages",
        about: "arrival times are recorded, and QoS 0 may be queued",
        flags: [instantaneous],
    }
    Configure { option: BrokerOption::DropOldest } => {
        keyword: "configure",
        name: "broker option",
        about: "an option of the broker is set for the whole run",
        flags: [instantaneous],
    }
    LowThreshold { threshold: Threshold::ExpiryGap, value: 1 } => {
        keyword: "low-threshold",
        name: "low threshold",
        about: "a size or threshold of the broker is lower for the whole run",
        flags: [instantaneous],
    }
    Upgrade { node: NODE, orderly: true } => {
        keyword: "upgrade",
        name: "upgrade",
        about: "a node that runs an older version stops, and restarts with the current version",
        host: node,
    }
    UpgradeFrom { node: NODE, orderly: true, level: FeatureLevel::OLDEST_SERVED } => {
        keyword: "upgrade-from",
        name: "upgrade",
        about: "a node that runs an older version stops, and restarts with the current version",
        host: node,
    }

    // The archive.
    Archive { node: NODE, command: ArchiveCommand::Backup } => {
        keyword: "archive",
        name: "archive command",
        about: "the operator changes, exports, imports or backs up the archive",
        node: node,
        flags: [instantaneous],
    }
    ArchiveStore { node: NODE, fault: StoreFault::Hang } => {
        keyword: "archive-store",
        name: "archive store fault",
        about: "the store of a node's copy of the archive is slow, full, failing or damaged",
        node: node,
    }

    // Alerts.
    Alert { node: NODE, fault: AlertFault::DestinationDown } => {
        keyword: "alert",
        name: "alert condition or failure",
        about: "a node observes the condition of an alert, or its destinations fail",
        node: node,
    }
}
