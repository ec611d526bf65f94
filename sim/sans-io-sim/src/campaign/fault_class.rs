//! Classes of faults, from which a campaign draws.

use crate::fault::Fault;
use crate::host::Node;
use crate::rng::Rng;

/// A family of faults. Each seed leaves some of them out: a little of everything would hide the
/// extremes.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultClass {
    /// Processes are killed. What they had written stays.
    Kills,
    /// Machines lose power. What was not synced is lost, torn, or survives out of order.
    PowerLoss,
    /// Nodes go down in the middle of a disk call, also while they recover.
    CrashesAtDisk,
    /// Nodes stand still for a while.
    Pauses,
    /// Disks are slow.
    SlowDisks,
    /// Writes and syncs fail.
    FailingDisks,
    /// Disks are full.
    FullDisks,
    /// Clocks run fast or slow, and wall clocks jump.
    Clocks,
    /// Nodes are cut off from each other: in groups, alone, or one way.
    Partitions,
    /// Links are reset, or cut and restored in turns.
    LostLinks,
    /// Links are slow or narrow, or hold everything up for a while.
    SlowLinks,
    /// Bits of what was on disk flip. A machine must notice.
    BitRot,
    /// Nodes come back with an empty disk.
    WipedDisks,
}

impl FaultClass {
    /// What every machine should stand that keeps things on disk. [`FaultClass::BitRot`] and
    /// [`FaultClass::WipedDisks`] are missing: they take away what was promised to be kept.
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

    /// What concerns the network only.
    pub const NETWORK: [FaultClass; 3] =
        [FaultClass::Partitions, FaultClass::LostLinks, FaultClass::SlowLinks];

    /// Whether it needs two nodes.
    pub(super) const fn needs_peers(self) -> bool {
        matches!(self, FaultClass::Partitions | FaultClass::LostLinks | FaultClass::SlowLinks)
    }

    pub(super) fn draw(self, rng: &mut Rng, nodes: usize) -> Fault {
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
