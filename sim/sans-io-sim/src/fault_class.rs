//! Classes of faults, from which a campaign draws.

use crate::fault::Fault;
use crate::host::Node;
use crate::rng::Rng;

/// A class of faults. Each seed disables some classes (swarm testing), because a uniform mix of all
/// faults would rarely reach extreme states.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultClass {
    /// Processes are killed. Their completed writes survive.
    Kills,
    /// Hosts lose power. Unsynced writes are lost, torn or reordered.
    PowerLoss,
    /// Nodes go down in the middle of a disk call, also while they recover.
    CrashesAtDisk,
    /// Processes are suspended for a while.
    Pauses,
    /// Disks are slow.
    SlowDisks,
    /// Writes and syncs fail.
    FailingDisks,
    /// Disks are full.
    FullDisks,
    /// Clocks run fast or slow, and wall clocks jump.
    Clocks,
    /// Network partitions: into groups, around one node, or in one direction.
    Partitions,
    /// Links are reset, or flap.
    LostLinks,
    /// Links have high latency or low bandwidth, or hold all traffic back for a while.
    SlowLinks,
    /// Bits of synced data flip. The system under test must detect the corruption.
    BitRot,
    /// Nodes restart with an empty disk.
    WipedDisks,
}

impl FaultClass {
    /// The classes that every system with durable state should tolerate. [`FaultClass::BitRot`] and
    /// [`FaultClass::WipedDisks`] are excluded, because they destroy synced data.
    pub const USUAL: [FaultClass; 11] = [
        FaultClass::Kills,
        FaultClass::PowerLoss,
        FaultClass::CrashesAtDisk,
        FaultClass::Pauses,
        FaultClass::SlowDisks,
        FaultClass::FailingDisks,
        FaultClass::FullDisks,
        FaultClass::Clocks,
        FaultClass::Partitions,
        FaultClass::LostLinks,
        FaultClass::SlowLinks,
    ];

    /// The classes that affect only the network.
    pub const NETWORK: [FaultClass; 3] =
        [FaultClass::Partitions, FaultClass::LostLinks, FaultClass::SlowLinks];

    /// Whether the class needs at least two nodes.
    pub(crate) const fn needs_peers(self) -> bool {
        matches!(self, FaultClass::Partitions | FaultClass::LostLinks | FaultClass::SlowLinks)
    }

    pub(crate) fn draw(self, rng: &mut Rng, nodes: usize) -> Fault {
        let node = Node(rng.index(nodes));
        let other = Node((node.0 + 1 + rng.index(nodes.max(2) - 1)) % nodes);
        let which = rng.below(4);
        match self {
            FaultClass::Kills => Fault::Kill(node),
            FaultClass::PowerLoss => Fault::PowerLoss(node),
            FaultClass::CrashesAtDisk if which == 0 => {
                let (ops, times) = (1 + rng.below(6) as u32, 1 + rng.below(3) as u32);
                Fault::CrashInRecovery { node, ops, times }
            }
            FaultClass::CrashesAtDisk => {
                let ops_max = *rng.pick(&[3, 30]);
                Fault::CrashAtDiskOp { node, ops: 1 + rng.below(ops_max) as u32, power: rng.chance(2, 3) }
            }
            FaultClass::Pauses => Fault::Pause(node),
            FaultClass::SlowDisks => Fault::SlowSync { node, extra_ms: rng.between(1, 300) },
            FaultClass::FailingDisks if which < 2 => Fault::FailWrite(node),
            FaultClass::FailingDisks => Fault::FailSync(node),
            FaultClass::FullDisks => Fault::DiskFull(node),
            FaultClass::Clocks if which < 2 => {
                Fault::ClockRate { node, ppm: rng.between(0, 600_000) as i32 - 300_000 }
            }
            FaultClass::Clocks => Fault::WallJump { node, by_ms: rng.between(0, 200_000) as i64 - 100_000 },
            FaultClass::Partitions => match which {
                0 => Fault::Block(node, other),
                1 => Fault::Isolate(node),
                2 if nodes > 2 => Fault::Bridge { bridge: node, half: vec![other] },
                _ => {
                    let (one, rest) = (0..nodes).map(Node).partition(|_| rng.chance(1, 2));
                    Fault::Partition(vec![one, rest])
                }
            },
            FaultClass::LostLinks if which < 2 => Fault::Reset(node, other),
            FaultClass::LostLinks => Fault::Flap { a: node, b: other, period_ms: rng.between(4, 400) },
            FaultClass::SlowLinks => match which {
                0 => Fault::Clog(node),
                1 => Fault::Bandwidth { from: node, to: other, bytes_per_ms: rng.between(1, 50) },
                _ => Fault::Latency { from: node, to: other, extra_ms: rng.between(1, 200) },
            },
            FaultClass::BitRot => Fault::BitRot { node, bits: 1 + rng.below(4) as u32 },
            FaultClass::WipedDisks => Fault::Wipe(node),
        }
    }
}
