//! Which faults are those of any nodes and the network between them. What these do is told by
//! [`sans_io_sim::fault`].

use super::FaultKind;
use broker_core::ids::NodeId;
use sans_io_sim::Node;
use sans_io_sim::fault::{Effects, Fault};

impl FaultKind {
    /// What the fault does to the machine of its node. `None` if it is not a fault of machines.
    pub fn effects(&self) -> Option<Effects> {
        // What happens to a node does not depend on its place.
        self.of_machines(|_| Node(0)).map(|fault| fault.effects())
    }

    /// The fault as the general simulator knows it. `place` tells where a node is in the topology.
    /// `None` for a fault that only a broker or its clients can have, and for one of a leader:
    /// whom that strikes is known when it begins.
    pub(crate) fn of_machines(&self, place: impl Fn(NodeId) -> Node) -> Option<Fault> {
        let all = |nodes: &[NodeId]| nodes.iter().map(|node| place(*node)).collect::<Vec<Node>>();
        Some(match *self {
            FaultKind::Kill { node } => Fault::Kill(place(node)),
            FaultKind::PowerLoss { node } => Fault::PowerLoss(place(node)),
            FaultKind::Pause { node } => Fault::Pause(place(node)),
            FaultKind::CrashAtDiskOp { node, ops, power } => {
                Fault::CrashAtDiskOp { node: place(node), ops, power }
            }
            FaultKind::CrashInRecovery { node, ops, times } => {
                Fault::CrashInRecovery { node: place(node), ops, times }
            }
            FaultKind::SlowSync { node, extra_ms } => Fault::SlowSync { node: place(node), extra_ms },
            FaultKind::FailSync { node } => Fault::FailSync(place(node)),
            FaultKind::FailWrite { node } => Fault::FailWrite(place(node)),
            FaultKind::DiskFull { node } => Fault::DiskFull(place(node)),
            FaultKind::BitRot { node, bits } => Fault::BitRot { node: place(node), bits },
            FaultKind::Wipe { node } => Fault::Wipe(place(node)),
            FaultKind::WallJump { node, by_ms } => Fault::WallJump { node: place(node), by_ms },
            FaultKind::ClockRate { node, ppm } => Fault::ClockRate { node: place(node), ppm },
            FaultKind::PeerLatency { from, to, extra_ms } => {
                Fault::Latency { from: place(from), to: place(to), extra_ms }
            }
            FaultKind::PeerBandwidth { from, to, bytes_per_ms } => {
                Fault::Bandwidth { from: place(from), to: place(to), bytes_per_ms }
            }
            FaultKind::PeerReset { a, b } => Fault::Reset(place(a), place(b)),
            FaultKind::PeerBlock { from, to } => Fault::Block(place(from), place(to)),
            FaultKind::Partition { ref groups } => {
                Fault::Partition(groups.iter().map(|group| all(group)).collect())
            }
            FaultKind::Isolate { node } => Fault::Isolate(place(node)),
            FaultKind::Bridge { bridge, ref half } => {
                Fault::Bridge { bridge: place(bridge), half: all(half) }
            }
            FaultKind::MajoritiesRing { ref order } => Fault::Ring(all(order)),
            FaultKind::Flap { a, b, period_ms } => Fault::Flap { a: place(a), b: place(b), period_ms },
            FaultKind::Clog { node } => Fault::Clog(place(node)),
            FaultKind::CrashLeader { .. }
            | FaultKind::IsolateLeader { .. }
            | FaultKind::Stop { .. }
            | FaultKind::SmallDisk { .. }
            | FaultKind::Upgrade { .. }
            | FaultKind::UpgradeFrom { .. }
            | FaultKind::PacketLoss { .. }
            | FaultKind::Join { .. }
            | FaultKind::Leave { .. }
            | FaultKind::Drain { .. }
            | FaultKind::SetReplicas { .. }
            | FaultKind::PermanentFailure { .. }
            | FaultKind::Replace { .. }
            | FaultKind::Latency { .. }
            | FaultKind::Reset { .. }
            | FaultKind::HalfOpen { .. }
            | FaultKind::Stall { .. }
            | FaultKind::SlowReader { .. }
            | FaultKind::Fragment { .. }
            | FaultKind::ClientCrash { .. }
            | FaultKind::ClientStall { .. }
            | FaultKind::LateAck { .. }
            | FaultKind::NoAck { .. }
            | FaultKind::Stranger { .. } => return None,
        })
    }
}
