//! Which engine can inject which fault. Every fault kind must be listed here.

use super::Engine;
#[cfg(not(madsim))]
use super::process::volume;
use sim::scenario::{BrokerOption, FaultKind};

/// The engines that can inject the fault, besides the simulator, which supports every fault.
const fn engines(kind: &FaultKind) -> &'static [Engine] {
    use Engine::{Madsim, Process, Turmoil};
    match kind {
        FaultKind::Kill { .. }
        | FaultKind::PowerLoss { .. }
        | FaultKind::CrashLeader { .. }
        | FaultKind::Stop { .. }
        | FaultKind::CrashAtDiskOp { .. }
        | FaultKind::DiskFull { .. }
        | FaultKind::BitRot { .. }
        | FaultKind::Wipe { .. }
        | FaultKind::WallJump { .. }
        | FaultKind::Latency { .. }
        | FaultKind::Reset { .. }
        | FaultKind::HalfOpen { .. }
        | FaultKind::Stall { .. }
        | FaultKind::Fragment { .. }
        | FaultKind::ClientCrash { .. }
        | FaultKind::ClientStall { .. }
        | FaultKind::LateAck { .. }
        | FaultKind::NoAck { .. }
        | FaultKind::Stranger { .. }
        | FaultKind::PeerBlock { .. }
        | FaultKind::Partition { .. }
        | FaultKind::Isolate { .. }
        | FaultKind::IsolateLeader { .. }
        | FaultKind::Bridge { .. }
        | FaultKind::MajoritiesRing { .. }
        | FaultKind::Flap { .. }
        | FaultKind::Configure { option: BrokerOption::Placement(_) }
        | FaultKind::Clog { .. } => &[Turmoil, Madsim, Process],
        FaultKind::SlowSync { .. } | FaultKind::FailSync { .. } | FaultKind::FailWrite { .. } => {
            &[Turmoil, Madsim]
        }
        // Not madsim: it cannot slow down one reader, and has one latency for the whole network.
        FaultKind::SlowReader { .. } | FaultKind::PeerLatency { .. } => &[Turmoil, Process],
        FaultKind::Pause { .. } => &[Madsim, Process],
        // These need real processes, or relays between nodes.
        FaultKind::CrashInRecovery { .. }
        | FaultKind::PeerBandwidth { .. }
        | FaultKind::PacketLoss { .. }
        | FaultKind::SmallDisk { .. }
        | FaultKind::PeerReset { .. }
        | FaultKind::Join { .. }
        | FaultKind::Leave { .. }
        | FaultKind::Drain { .. }
        | FaultKind::SetReplicas { .. }
        | FaultKind::PermanentFailure { .. }
        | FaultKind::Replace { .. } => &[Process],
        FaultKind::Buggify { .. }
        | FaultKind::LowThreshold { .. }
        | FaultKind::AnnotateMessages { .. }
        | FaultKind::Configure { .. }
        | FaultKind::Mqtt31 { .. }
        | FaultKind::SegmentRot { .. }
        | FaultKind::ClockRate { .. }
        | FaultKind::MemoryPressure { .. }
        | FaultKind::RateLimit { .. }
        | FaultKind::EnhancedAuth { .. }
        | FaultKind::RestoreCopy { .. }
        | FaultKind::Backup { .. }
        | FaultKind::Salvage { .. }
        | FaultKind::BridgedSites { .. }
        | FaultKind::BridgeRules { .. }
        | FaultKind::AdministerBridges { .. }
        | FaultKind::ChangeSettings { .. }
        | FaultKind::Admin { .. }
        | FaultKind::Archive { .. }
        | FaultKind::ArchiveStore { .. }
        | FaultKind::Alert { .. }
        | FaultKind::Upgrade { .. }
        | FaultKind::UpgradeFrom { .. } => &[],
    }
}

impl Engine {
    /// Whether this engine can inject the fault.
    pub(crate) fn can(self, kind: &FaultKind) -> bool {
        self == Engine::Des
            || engines(kind).contains(&self) && (self != Engine::Process || host_supports(kind))
    }
}

/// Whether the host provides the privileges or tools that the `process` engine needs for this fault.
#[cfg(not(madsim))]
fn host_supports(kind: &FaultKind) -> bool {
    match kind {
        FaultKind::DiskFull { .. } | FaultKind::SmallDisk { .. } => volume::can_mount(),
        FaultKind::WallJump { .. } => quorate_process::FakeClock::is_available(),
        _ => true,
    }
}

/// A madsim build has no real processes.
#[cfg(madsim)]
const fn host_supports(_: &FaultKind) -> bool {
    false
}
