//! The names and descriptions of faults, for summaries and reports.

use super::{ClientFault, Fault, FaultId};
use crate::host::Node;
use std::fmt;

impl Fault {
    /// The kind of fault. The names are keys of [`Summary::faults`](crate::Summary::faults).
    pub const fn name(&self) -> &'static str {
        match self {
            Fault::Kill(_) => "kill",
            Fault::PowerLoss(_) => "power loss",
            Fault::Pause(_) => "pause",
            Fault::CrashAtDiskOp { .. } => "crash at disk op",
            Fault::CrashInRecovery { .. } => "crash in recovery",
            Fault::SlowSync { .. } => "slow sync",
            Fault::FailSync(_) => "failing sync",
            Fault::FailWrite(_) => "failing write",
            Fault::DiskFull(_) => "full disk",
            Fault::BitRot { .. } => "bit rot",
            Fault::Wipe(_) => "wiped disk",
            Fault::WallJump { .. } => "wall clock jump",
            Fault::ClockRate { .. } => "clock rate",
            Fault::Latency { .. } => "latency between nodes",
            Fault::Bandwidth { .. } => "low bandwidth between nodes",
            Fault::Reset(..) => "reset between nodes",
            Fault::Block(..) => "block between nodes",
            Fault::Partition(_) => "partition",
            Fault::Isolate(_) => "isolated node",
            Fault::Bridge { .. } => "bridge",
            Fault::Ring(_) => "ring of majorities",
            Fault::Flap { .. } => "flapping link between nodes",
            Fault::Clog(_) => "clogged node",
            Fault::PacketLoss { .. } => "packet loss between nodes",
            Fault::SmallDisk { .. } => "small disk",
            Fault::Stop(_) => "stop",
            Fault::Upgrade { .. } => "upgrade",
            Fault::Join(_) => "join",
            Fault::Client { fault, .. } => match fault {
                ClientFault::Latency { .. } => "client latency",
                ClientFault::Reset => "client reset",
                ClientFault::HalfOpen => "half-open connection",
                ClientFault::Stall { .. } => "client stall",
                ClientFault::SlowReader { .. } => "slow reader",
                ClientFault::Fragment { .. } => "fragmentation",
            },
            Fault::Custom(_) => "custom",
        }
    }
}

impl fmt::Display for FaultId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "f{}", self.0)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all =
            |nodes: &[Node]| nodes.iter().map(ToString::to_string).collect::<Vec<String>>().join(" and ");
        match self {
            Fault::Kill(node) => write!(f, "node {node} is killed"),
            Fault::PowerLoss(node) => write!(f, "node {node} loses power"),
            Fault::Pause(node) => write!(f, "node {node} is paused"),
            Fault::CrashAtDiskOp { node, ops, power } => {
                let what = if *power { "loses power" } else { "is killed" };
                write!(f, "node {node} {what} in disk call {ops} from now")
            }
            Fault::CrashInRecovery { node, ops, times } => {
                write!(f, "node {node} loses power, and again in disk call {ops} of {times} recoveries")
            }
            Fault::SlowSync { node, extra_ms } => write!(f, "syncs of node {node} take {extra_ms} ms longer"),
            Fault::FailSync(node) => write!(f, "syncs of node {node} fail until it restarts"),
            Fault::FailWrite(node) => write!(f, "writes of node {node} fail until it restarts"),
            Fault::DiskFull(node) => write!(f, "the disk of node {node} is full"),
            Fault::BitRot { node, bits } => write!(f, "{bits} bits on the disk of node {node} flip"),
            Fault::Wipe(node) => write!(f, "node {node} is killed, and its disk is wiped"),
            Fault::WallJump { node, by_ms } => write!(f, "the wall clock of node {node} jumps by {by_ms} ms"),
            Fault::ClockRate { node, ppm } => write!(f, "the clock of node {node} drifts by {ppm:+} ppm"),
            Fault::Latency { from, to, extra_ms } => {
                write!(f, "messages from node {from} to node {to} are delayed by {extra_ms} ms")
            }
            Fault::Bandwidth { from, to, bytes_per_ms } => {
                write!(f, "the link from node {from} to node {to} is limited to {bytes_per_ms} bytes/ms")
            }
            Fault::Reset(a, b) => write!(f, "the link between nodes {a} and {b} is reset"),
            Fault::Block(from, to) => write!(f, "messages from node {from} to node {to} are blocked"),
            Fault::Partition(groups) => {
                let groups: Vec<String> = groups.iter().map(|group| format!("[{}]", all(group))).collect();
                write!(f, "the network is partitioned into {}", groups.join(", "))
            }
            Fault::Isolate(node) => write!(f, "node {node} is isolated"),
            Fault::Bridge { bridge, half } => {
                write!(f, "only node {bridge} connects [{}] with the other nodes", all(half))
            }
            Fault::Ring(order) => {
                write!(f, "each node reaches only its neighbours in the ring {}", all(order))
            }
            Fault::Flap { a, b, period_ms } => {
                write!(f, "the link between nodes {a} and {b} is cut every {period_ms} ms")
            }
            Fault::Clog(node) => write!(f, "messages from and to node {node} are held back"),
            Fault::PacketLoss { from, to, percent } => {
                write!(f, "{percent} % of the packets from node {from} to node {to} are lost")
            }
            Fault::SmallDisk { node, bytes } => {
                write!(f, "the disk of node {node} is limited to {bytes} bytes")
            }
            Fault::Stop(node) => write!(f, "node {node} is asked to shut down"),
            Fault::Upgrade { node, from, .. } => write!(f, "node {node} is upgraded from version {from}"),
            Fault::Join(node) => write!(f, "node {node} joins"),
            Fault::Client { client, .. } => {
                write!(f, "{} on the connections of client {client}", self.name())
            }
            Fault::Custom(description) => f.write_str(description),
        }
    }
}
