//! Faults as data: their kinds, their effects, and the conditions that start them.

mod active;
mod describe;
mod point;
mod schedule;

pub use crate::host::{CrashPoint, FaultAction, NodeFaults};
pub use crate::net::{LinkFaults, PathFaults, retransmission_delay};
pub use active::ActiveFaults;
pub use point::{FaultPoint, InlineLabel, PointKind};
pub use schedule::{FaultTrigger, PointTrigger, ScheduledFault};

use crate::host::Node;
use serde::{Deserialize, Serialize};

/// The id of a fault in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FaultId(pub u32);

/// A fault of nodes, or of the network between them. It has a beginning and an end.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// The process of a node is killed, and restarted when the fault ends. Writes that the operating system
    /// had accepted survive.
    Kill(Node),
    /// The host of a node loses power, and restarts when the fault ends. Unsynced writes are lost, torn or
    /// reordered.
    PowerLoss(Node),
    /// The process of a node is suspended, and does not respond.
    Pause(Node),
    /// The node crashes in the middle of a later disk call, and restarts when the fault ends.
    CrashAtDiskOp {
        /// The node.
        node: Node,
        /// The disk call during which the node crashes, counted from the fault's start: 1 is the next call.
        ops: u32,
        /// Whether the host loses power. If not, only the process dies.
        power: bool,
    },
    /// The node loses power and is restarted by its supervisor. It then loses power again during each of its
    /// next `times` recoveries.
    CrashInRecovery {
        /// The node.
        node: Node,
        /// The disk call of each recovery during which the node loses power: 1 is the first call.
        ops: u32,
        /// The number of recoveries that lose power.
        times: u32,
    },
    /// Syncs of a node's disk take longer.
    SlowSync {
        /// The node.
        node: Node,
        /// The extra duration of each sync, in milliseconds.
        extra_ms: u64,
    },
    /// Syncs of a node's disk fail, until the fault ends or the node's process exits.
    FailSync(Node),
    /// Writes to a node's disk fail, until the fault ends or the node's process exits.
    FailWrite(Node),
    /// A node's disk has no space left.
    DiskFull(Node),
    /// A node is killed, bits of its synced data flip, and the node restarts when the fault ends.
    BitRot {
        /// The node.
        node: Node,
        /// The number of bits that flip.
        bits: u32,
    },
    /// A node is killed, and restarts with an empty disk when the fault ends.
    Wipe(Node),
    /// The wall clock of a node jumps, and keeps the offset.
    WallJump {
        /// The node.
        node: Node,
        /// The size of the jump in milliseconds.
        by_ms: i64,
    },
    /// The monotonic clock of a node runs fast, or slow if `ppm` is negative.
    ClockRate {
        /// The node.
        node: Node,
        /// The clock's rate error in parts per million, above -500,000.
        ppm: i32,
    },
    /// Adds latency to the messages from one node to another.
    Latency {
        /// The sending node.
        from: Node,
        /// The receiving node.
        to: Node,
        /// The added latency in milliseconds.
        extra_ms: u64,
    },
    /// The bandwidth from one node to another is low.
    Bandwidth {
        /// The sending node.
        from: Node,
        /// The receiving node.
        to: Node,
        /// The bandwidth in bytes per millisecond, at least 1.
        bytes_per_ms: u64,
    },
    /// The link between two nodes is reset.
    Reset(Node, Node),
    /// A one-way partition: all traffic from the first node to the second is blocked. The opposite
    /// direction works.
    Block(Node, Node),
    /// The nodes are partitioned into groups that cannot reach each other. A node in no group is
    /// isolated.
    Partition(Vec<Vec<Node>>),
    /// A node is partitioned from all other nodes.
    Isolate(Node),
    /// The nodes form two halves that cannot reach each other, but one node reaches both.
    Bridge {
        /// The node that can reach both halves of the partitioned cluster.
        bridge: Node,
        /// The nodes on one side of the partition. The remaining nodes form the other side.
        half: Vec<Node>,
    },
    /// Each node reaches only its neighbours on a ring. With three nodes, the ring is open between
    /// the first and the last.
    Ring(Vec<Node>),
    /// The link between two nodes is alternately cut and restored, each for half a period.
    Flap {
        /// One end of the flapping link.
        a: Node,
        /// The other end of the flapping link.
        b: Node,
        /// The period in milliseconds, at least 2.
        period_ms: u64,
    },
    /// All traffic to and from a node is held back until the fault ends.
    Clog(Node),
    /// Packets from one node to another are lost. A link stalls until TCP retransmits them; datagrams
    /// are dropped.
    PacketLoss {
        /// The sending node.
        from: Node,
        /// The receiving node.
        to: Node,
        /// The share of lost packets.
        percent: u8,
    },
    /// Limits the capacity of a node's disk. The limit remains after the fault ends.
    SmallDisk {
        /// The node.
        node: Node,
        /// The capacity in bytes.
        bytes: u64,
    },
    /// A node is asked to shut down gracefully, and is restarted when the fault ends.
    Stop(Node),
    /// A node runs an older version from the start of the run. The fault stops the node, and its end
    /// restarts the node with the next version.
    Upgrade {
        /// The node.
        node: Node,
        /// The version that the node runs before the upgrade.
        from: u32,
        /// Whether the node shuts down gracefully. Otherwise it is killed.
        graceful: bool,
    },
    /// A node stays down from the start of the run, and boots for the first time when this fault starts.
    Join(Node),
    /// A fault of the byte streams of one client.
    Client {
        /// The index of the client.
        client: usize,
        /// The fault's effect on the client's byte streams.
        fault: ClientFault,
    },
    /// A fault that the [`System`](crate::world::System) carries out itself, with its description.
    Custom(String),
}

/// A fault of the byte streams between one client and the nodes.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientFault {
    /// Adds latency in both directions.
    Latency {
        /// The added latency in milliseconds.
        extra_ms: u64,
    },
    /// Resets the client's streams.
    Reset,
    /// Drops all traffic of existing streams without notifying either end, and ignores new connections.
    HalfOpen,
    /// Holds data back until the fault ends.
    Stall {
        /// Holds back data for the node.
        to_server: bool,
        /// Holds back data for the client.
        to_client: bool,
    },
    /// The client reads slowly, so the node's writes become partial.
    SlowReader {
        /// The number of bytes read every 10 ms.
        bytes_per_10ms: u32,
    },
    /// Splits data into small segments.
    Fragment {
        /// The maximum size of a segment.
        bytes_max: u32,
    },
}

/// The restart policy for a process that a fault has brought down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartPolicy {
    /// The fault does not stop the process.
    Never,
    /// The process is restarted when the fault ends.
    AtTheEnd,
    /// The supervisor restarts the process. If it is still down when the fault ends, it is
    /// restarted then.
    BySupervisor,
}

/// The effects of a fault on a node when the fault starts and ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultEffects {
    /// Whether the fault crashes the node: `Some(true)` is a power loss, `Some(false)` kills the process.
    pub down: Option<bool>,
    /// The change that the fault makes to the host, after any crash that the fault causes.
    pub action: FaultAction,
    /// The restart policy of the process.
    pub back: RestartPolicy,
}

impl Fault {
    /// The one-time effects on the targeted node when the fault starts and ends. [`ActiveFaults`] computes
    /// the continuous effects, such as a pause or a slow disk.
    pub const fn effects(&self) -> FaultEffects {
        match *self {
            Fault::Kill(_) | Fault::Upgrade { graceful: false, .. } => {
                effects(Some(false), FaultAction::None, RestartPolicy::AtTheEnd)
            }
            Fault::Stop(_) | Fault::Upgrade { graceful: true, .. } => {
                effects(None, FaultAction::None, RestartPolicy::AtTheEnd)
            }
            Fault::PowerLoss(_) => effects(Some(true), FaultAction::None, RestartPolicy::AtTheEnd),
            Fault::BitRot { bits, .. } => {
                effects(Some(false), FaultAction::Rot { bits }, RestartPolicy::AtTheEnd)
            }
            Fault::Wipe(_) => effects(Some(false), FaultAction::Wipe, RestartPolicy::AtTheEnd),
            Fault::CrashAtDiskOp { ops, power, .. } => effects(
                None,
                FaultAction::Crash(CrashPoint::Serving { power }, before(ops)),
                RestartPolicy::AtTheEnd,
            ),
            Fault::CrashInRecovery { ops, times, .. } => {
                let crash_point = CrashPoint::Recovering { ops: before(ops), times };
                effects(Some(true), FaultAction::Crash(crash_point, before(ops)), RestartPolicy::BySupervisor)
            }
            Fault::FailSync(_) => effects(None, FaultAction::FailSyncs, RestartPolicy::Never),
            Fault::FailWrite(_) => effects(None, FaultAction::FailWrites, RestartPolicy::Never),
            Fault::WallJump { by_ms, .. } => {
                effects(None, FaultAction::WallJump { by_ms }, RestartPolicy::Never)
            }
            Fault::Pause(_)
            | Fault::SlowSync { .. }
            | Fault::DiskFull(_)
            | Fault::ClockRate { .. }
            | Fault::Latency { .. }
            | Fault::Bandwidth { .. }
            | Fault::Reset(..)
            | Fault::Block(..)
            | Fault::Partition(_)
            | Fault::Isolate(_)
            | Fault::Bridge { .. }
            | Fault::Ring(_)
            | Fault::Flap { .. }
            | Fault::Clog(_)
            | Fault::PacketLoss { .. }
            | Fault::SmallDisk { .. }
            | Fault::Join(_)
            | Fault::Client { .. }
            | Fault::Custom(_) => effects(None, FaultAction::None, RestartPolicy::Never),
        }
    }

    /// The node whose host or process the fault targets. `None` for a network fault.
    pub const fn node(&self) -> Option<Node> {
        match *self {
            Fault::Kill(node)
            | Fault::PowerLoss(node)
            | Fault::Pause(node)
            | Fault::CrashAtDiskOp { node, .. }
            | Fault::CrashInRecovery { node, .. }
            | Fault::SlowSync { node, .. }
            | Fault::FailSync(node)
            | Fault::FailWrite(node)
            | Fault::DiskFull(node)
            | Fault::BitRot { node, .. }
            | Fault::Wipe(node)
            | Fault::WallJump { node, .. }
            | Fault::ClockRate { node, .. }
            | Fault::SmallDisk { node, .. }
            | Fault::Stop(node)
            | Fault::Upgrade { node, .. }
            | Fault::Join(node) => Some(node),
            Fault::Latency { .. }
            | Fault::Bandwidth { .. }
            | Fault::Reset(..)
            | Fault::Block(..)
            | Fault::Partition(_)
            | Fault::Isolate(_)
            | Fault::Bridge { .. }
            | Fault::Ring(_)
            | Fault::Flap { .. }
            | Fault::Clog(_)
            | Fault::PacketLoss { .. }
            | Fault::Client { .. }
            | Fault::Custom(_) => None,
        }
    }

    /// The link that the fault resets when it begins. A flapping link is also reset each time that
    /// it is cut again.
    pub const fn resets(&self) -> Option<(Node, Node)> {
        match *self {
            Fault::Reset(a, b) | Fault::Flap { a, b, .. } => Some((a, b)),
            _ => None,
        }
    }

    /// Whether the fault blocks all traffic from `from` to `to`. For [`Fault::Flap`], this holds
    /// while the link is cut.
    pub fn cuts(&self, from: Node, to: Node) -> bool {
        let either = |node: &Node| from == *node || to == *node;
        match self {
            Fault::Block(one, other) => from == *one && to == *other,
            Fault::Partition(groups) => {
                let group = |node: Node| groups.iter().position(|group| group.contains(&node));
                group(from).is_none_or(|group_of_from| group(to) != Some(group_of_from))
            }
            Fault::Isolate(node) => either(node),
            Fault::Bridge { bridge, half } => !either(bridge) && half.contains(&from) != half.contains(&to),
            Fault::Ring(order) => {
                let position = |node: Node| order.iter().position(|one| *one == node);
                let (Some(one), Some(other)) = (position(from), position(to)) else { return true };
                let distance = one.abs_diff(other);
                distance != 1 && (order.len() <= 3 || distance + 1 != order.len())
            }
            Fault::Flap { a, b, .. } => either(a) && either(b),
            _ => false,
        }
    }

    /// Replaces each node of the fault with the result of `map`.
    #[must_use]
    pub fn map_nodes(mut self, mut map: impl FnMut(Node) -> Node) -> Self {
        let mut replace = |node: &mut Node| *node = map(*node);
        match &mut self {
            Fault::Kill(node)
            | Fault::PowerLoss(node)
            | Fault::Pause(node)
            | Fault::CrashAtDiskOp { node, .. }
            | Fault::CrashInRecovery { node, .. }
            | Fault::SlowSync { node, .. }
            | Fault::FailSync(node)
            | Fault::FailWrite(node)
            | Fault::DiskFull(node)
            | Fault::BitRot { node, .. }
            | Fault::Wipe(node)
            | Fault::WallJump { node, .. }
            | Fault::ClockRate { node, .. }
            | Fault::Isolate(node)
            | Fault::Clog(node)
            | Fault::SmallDisk { node, .. }
            | Fault::Stop(node)
            | Fault::Upgrade { node, .. }
            | Fault::Join(node) => replace(node),
            Fault::Latency { from: a, to: b, .. }
            | Fault::Bandwidth { from: a, to: b, .. }
            | Fault::PacketLoss { from: a, to: b, .. }
            | Fault::Reset(a, b)
            | Fault::Block(a, b)
            | Fault::Flap { a, b, .. } => [a, b].into_iter().for_each(replace),
            Fault::Partition(groups) => groups.iter_mut().flatten().for_each(replace),
            Fault::Bridge { bridge, half } => [bridge].into_iter().chain(half).for_each(replace),
            Fault::Ring(order) => order.iter_mut().for_each(replace),
            Fault::Client { .. } | Fault::Custom(_) => {}
        }
        self
    }

    /// The nodes that the fault names.
    pub fn nodes(&self) -> Vec<Node> {
        let mut nodes = Vec::new();
        drop(self.clone().map_nodes(|node| {
            nodes.push(node);
            node
        }));
        nodes
    }
}

const fn effects(down: Option<bool>, action: FaultAction, back: RestartPolicy) -> FaultEffects {
    FaultEffects { down, action, back }
}

/// The number of disk calls that succeed before call number `ops`.
const fn before(ops: u32) -> u64 {
    ops.saturating_sub(1) as u64
}

#[cfg(test)]
mod tests {
    use super::{Fault, Node};

    /// Renders connectivity under `fault`: for each of the nodes 1 to `count`, a string with the numbers of
    /// the nodes that can reach that node.
    fn reachable_from(fault: &Fault, count: usize) -> Vec<String> {
        let senders = |to: usize| {
            let others = (1..=count).filter(move |from| *from != to);
            others.filter(move |from| !fault.cuts(Node(*from), Node(to))).map(|from| from.to_string())
        };
        (1..=count).map(|to| senders(to).collect()).collect()
    }

    fn nodes(names: &[usize]) -> Vec<Node> {
        names.iter().copied().map(Node).collect()
    }

    #[test]
    fn a_node_in_no_group_of_a_partition_is_isolated() {
        let fault = Fault::Partition(vec![nodes(&[1, 2]), nodes(&[3, 4])]);
        assert_eq!(reachable_from(&fault, 6), ["2", "1", "4", "3", "", ""]);
    }

    #[test]
    fn a_bridge_reaches_both_halves() {
        let fault = Fault::Bridge { bridge: Node(3), half: nodes(&[1, 2]) };
        assert_eq!(reachable_from(&fault, 5), ["23", "13", "1245", "35", "34"]);
    }

    #[test]
    fn a_ring_gives_each_node_a_different_majority() {
        assert_eq!(reachable_from(&Fault::Ring(nodes(&[1, 2, 3, 4, 5])), 5), ["25", "13", "24", "35", "14"]);
        assert_eq!(reachable_from(&Fault::Ring(nodes(&[2, 3, 1])), 3), ["3", "3", "12"]);
    }

    #[test]
    fn a_block_has_one_direction_and_isolation_both() {
        assert_eq!(reachable_from(&Fault::Block(Node(1), Node(2)), 3), ["23", "3", "12"]);
        assert_eq!(reachable_from(&Fault::Isolate(Node(2)), 3), ["3", "", "1"]);
    }
}
