//! Translates the faults of a scenario into the fault type of the simulation engine, `sans_io_sim`.

use super::{Direction, FaultKind};
use crate::history::ClientIndex;
use broker_core::ids::NodeId;
use sans_io_sim::Node;
use sans_io_sim::fault::{ClientFault, Fault, FaultEffects};

impl FaultKind {
    /// The effect of the fault on a host, for external runners that simulate their own hosts. `None` if the
    /// fault involves more than a host: a client, a leader, a graceful shutdown, or a disk capacity.
    pub fn effects(&self) -> Option<FaultEffects> {
        // The effect is the same for every node, so map all node ids to a placeholder.
        match self.to_engine(|_| Node(0)) {
            Fault::Custom(_)
            | Fault::Client { .. }
            | Fault::Stop(_)
            | Fault::Upgrade { .. }
            | Fault::SmallDisk { .. }
            | Fault::PacketLoss { .. } => None,
            fault => Some(fault.effects()),
        }
    }

    /// Converts the fault into the simulation engine's type. `engine_node` maps a node id to its index in the
    /// topology. A fault that targets a leader becomes `Fault::Custom`, unless the caller has first replaced
    /// the leader with a specific node.
    pub(crate) fn to_engine(&self, engine_node: impl Fn(NodeId) -> Node) -> Fault {
        let of_client = |client: ClientIndex, fault| Fault::Client { client: client.index(), fault };
        let all = |nodes: &[NodeId]| nodes.iter().map(|node| engine_node(*node)).collect::<Vec<Node>>();
        match *self {
            FaultKind::Kill { node } => Fault::Kill(engine_node(node)),
            FaultKind::PowerLoss { node } => Fault::PowerLoss(engine_node(node)),
            FaultKind::Pause { node } => Fault::Pause(engine_node(node)),
            FaultKind::CrashAtDiskOp { node, ops, power } => {
                Fault::CrashAtDiskOp { node: engine_node(node), ops, power }
            }
            FaultKind::CrashInRecovery { node, ops, times } => {
                Fault::CrashInRecovery { node: engine_node(node), ops, times }
            }
            FaultKind::SlowSync { node, extra_ms } => Fault::SlowSync { node: engine_node(node), extra_ms },
            FaultKind::FailSync { node } => Fault::FailSync(engine_node(node)),
            FaultKind::FailWrite { node } => Fault::FailWrite(engine_node(node)),
            FaultKind::DiskFull { node } => Fault::DiskFull(engine_node(node)),
            FaultKind::BitRot { node, bits } => Fault::BitRot { node: engine_node(node), bits },
            FaultKind::Wipe { node } => Fault::Wipe(engine_node(node)),
            FaultKind::WallJump { node, by_ms } => Fault::WallJump { node: engine_node(node), by_ms },
            FaultKind::ClockRate { node, ppm } => Fault::ClockRate { node: engine_node(node), ppm },
            FaultKind::PeerLatency { from, to, extra_ms } => {
                Fault::Latency { from: engine_node(from), to: engine_node(to), extra_ms }
            }
            FaultKind::PeerBandwidth { from, to, bytes_per_ms } => {
                Fault::Bandwidth { from: engine_node(from), to: engine_node(to), bytes_per_ms }
            }
            FaultKind::PeerReset { a, b } => Fault::Reset(engine_node(a), engine_node(b)),
            FaultKind::PeerBlock { from, to } => Fault::Block(engine_node(from), engine_node(to)),
            FaultKind::Partition { ref groups } => {
                Fault::Partition(groups.iter().map(|group| all(group)).collect())
            }
            FaultKind::Isolate { node } => Fault::Isolate(engine_node(node)),
            FaultKind::Bridge { bridge, ref half } => {
                Fault::Bridge { bridge: engine_node(bridge), half: all(half) }
            }
            FaultKind::MajoritiesRing { ref order } => Fault::Ring(all(order)),
            FaultKind::Flap { a, b, period_ms } => {
                Fault::Flap { a: engine_node(a), b: engine_node(b), period_ms }
            }
            FaultKind::Clog { node } => Fault::Clog(engine_node(node)),
            FaultKind::PacketLoss { from, to, percent } => {
                Fault::PacketLoss { from: engine_node(from), to: engine_node(to), percent }
            }
            FaultKind::SmallDisk { node, bytes } => Fault::SmallDisk { node: engine_node(node), bytes },
            FaultKind::Stop { node } => Fault::Stop(engine_node(node)),
            FaultKind::Upgrade { node, orderly } | FaultKind::UpgradeFrom { node, orderly, .. } => {
                let level = self.upgrades_from().expect("the fault is an upgrade");
                Fault::Upgrade { node: engine_node(node), from: level.number().into(), graceful: orderly }
            }
            FaultKind::Latency { client, extra_ms } => of_client(client, ClientFault::Latency { extra_ms }),
            FaultKind::Reset { client } => of_client(client, ClientFault::Reset),
            FaultKind::HalfOpen { client } => of_client(client, ClientFault::HalfOpen),
            FaultKind::Stall { client, direction } => {
                let (to_server, to_client) =
                    (direction != Direction::ToClient, direction != Direction::ToBroker);
                of_client(client, ClientFault::Stall { to_server, to_client })
            }
            FaultKind::ClientStall { client } => {
                of_client(client, ClientFault::Stall { to_server: false, to_client: true })
            }
            FaultKind::SlowReader { client, bytes_per_10ms } => {
                of_client(client, ClientFault::SlowReader { bytes_per_10ms })
            }
            FaultKind::Fragment { client, bytes_max } => {
                of_client(client, ClientFault::Fragment { bytes_max })
            }
            FaultKind::CrashLeader { .. }
            | FaultKind::IsolateLeader { .. }
            | FaultKind::Join { .. }
            | FaultKind::Leave { .. }
            | FaultKind::Drain { .. }
            | FaultKind::SetReplicas { .. }
            | FaultKind::PermanentFailure { .. }
            | FaultKind::Replace { .. }
            | FaultKind::ClientCrash { .. }
            | FaultKind::LateAck { .. }
            | FaultKind::NoAck { .. }
            | FaultKind::Buggify { .. }
            | FaultKind::LowThreshold { .. }
            | FaultKind::AnnotateMessages { .. }
            | FaultKind::Configure { .. }
            | FaultKind::Mqtt31 { .. }
            | FaultKind::SegmentRot { .. }
            | FaultKind::MemoryPressure { .. }
            | FaultKind::RateLimit { .. }
            | FaultKind::EnhancedAuth { .. }
            | FaultKind::RestoreCopy { .. }
            | FaultKind::Backup { .. }
            | FaultKind::Salvage { .. }
            | FaultKind::ChangeSettings { .. }
            | FaultKind::Admin { .. }
            | FaultKind::Archive { .. }
            | FaultKind::ArchiveStore { .. }
            | FaultKind::Alert { .. }
            | FaultKind::BridgedSites { .. }
            | FaultKind::BridgeRules { .. }
            | FaultKind::AdministerBridges { .. }
            | FaultKind::Stranger { .. } => Fault::Custom(self.name().to_owned()),
        }
    }
}
