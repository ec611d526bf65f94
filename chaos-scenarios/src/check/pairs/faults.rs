//! The classes of faults. A new kind of fault does not compile until it is listed here.

use super::evidence::RunEvidence;
use broker_core::event::Event;
use sim::history::{DownReason, RowChange};
use sim::scenario::FaultKind;

const CRASH: &str = "fault: process exit";
const POWER_LOSS: &str = "fault: power loss";
const PAUSE: &str = "fault: paused node";
const SLOW_DISK: &str = "fault: slow disk";
const DISK_ERROR: &str = "fault: disk error";
const FULL_DISK: &str = "fault: full disk";
const LOST_DATA: &str = "fault: lost or bad data";
const ARCHIVE_STORE: &str = "fault: bad archive store";
const MEMORY: &str = "fault: low memory";
const CLOCK: &str = "fault: wrong clock";
const PARTITION: &str = "fault: partition";
const BAD_LINK: &str = "fault: bad peer link";
const CLIENT_NETWORK: &str = "fault: bad client link";
const CLIENT: &str = "fault: failing client";

pub(super) const CLASSES: [&str; 14] = [
    CRASH,
    POWER_LOSS,
    PAUSE,
    SLOW_DISK,
    DISK_ERROR,
    FULL_DISK,
    LOST_DATA,
    ARCHIVE_STORE,
    MEMORY,
    CLOCK,
    PARTITION,
    BAD_LINK,
    CLIENT_NETWORK,
    CLIENT,
];

/// The class of each fault that happened in the run.
pub(super) fn effective(run: &RunEvidence<'_>) -> impl Iterator<Item = &'static str> {
    run.model.faults.windows.iter().filter_map(|window| class(run, window.kind))
}

/// The class of an injected fault. `None` if it needed a disk call that never came, or if it is no failure.
fn class(run: &RunEvidence<'_>, kind: &FaultKind) -> Option<&'static str> {
    use FaultKind as F;
    let went_down = |test: fn(&DownReason) -> bool| run.model.faults.downs.iter().any(|down| test(down.why));
    match kind {
        F::Kill { .. }
        | F::Stop { .. }
        | F::CrashLeader { power: false, .. }
        | F::CrashAtDiskOp { power: false, .. } => {
            went_down(|why| matches!(why, DownReason::Killed | DownReason::Stopped)).then_some(CRASH)
        }
        F::PowerLoss { .. } | F::CrashLeader { .. } | F::CrashAtDiskOp { .. } | F::CrashInRecovery { .. } => {
            went_down(|why| *why == DownReason::PowerLost).then_some(POWER_LOSS)
        }
        F::Pause { .. } => Some(PAUSE),
        F::SlowSync { .. } => Some(SLOW_DISK),
        F::FailSync { .. } | F::FailWrite { .. } => {
            went_down(|why| matches!(why, DownReason::DiskFailed(_))).then_some(DISK_ERROR)
        }
        F::DiskFull { .. } | F::SmallDisk { .. } => run.reached("marker: disk-filled").then_some(FULL_DISK),
        F::SegmentRot { .. } => {
            run.event(|it| matches!(it, Event::SegmentDamaged { .. })).then_some(LOST_DATA)
        }
        F::BitRot { .. }
        | F::Wipe { .. }
        | F::RestoreCopy { .. }
        | F::PermanentFailure { .. }
        | F::Replace { lost: true, .. } => Some(LOST_DATA),
        F::ArchiveStore { .. } => run.stored(RowChange::Recorded, |_| true).then_some(ARCHIVE_STORE),
        F::MemoryPressure { .. } => Some(MEMORY),
        F::WallJump { .. } | F::ClockRate { .. } => Some(CLOCK),
        F::PeerBlock { .. }
        | F::Partition { .. }
        | F::Isolate { .. }
        | F::IsolateLeader { .. }
        | F::Bridge { .. }
        | F::MajoritiesRing { .. } => Some(PARTITION),
        F::PeerLatency { .. }
        | F::PeerBandwidth { .. }
        | F::PeerReset { .. }
        | F::PacketLoss { .. }
        | F::Flap { .. }
        | F::Clog { .. } => Some(BAD_LINK),
        F::Latency { .. }
        | F::Reset { .. }
        | F::HalfOpen { .. }
        | F::Stall { .. }
        | F::SlowReader { .. }
        | F::Fragment { .. } => Some(CLIENT_NETWORK),
        F::ClientCrash { .. } | F::ClientStall { .. } | F::LateAck { .. } | F::NoAck { .. } => Some(CLIENT),
        // These are settings and commands, whose effects are features, and the hooks of the core.
        F::Join { .. }
        | F::Leave { .. }
        | F::Drain { .. }
        | F::Replace { .. }
        | F::SetReplicas { .. }
        | F::Upgrade { .. }
        | F::UpgradeFrom { .. }
        | F::Stranger { .. }
        | F::RateLimit { .. }
        | F::EnhancedAuth { .. }
        | F::Backup { .. }
        | F::Salvage { .. }
        | F::BridgedSites { .. }
        | F::BridgeRules { .. }
        | F::AdministerBridges { .. }
        | F::ChangeSettings { .. }
        | F::Admin { .. }
        | F::Archive { .. }
        | F::Alert { .. }
        | F::AnnotateMessages { .. }
        | F::Configure { .. }
        | F::Mqtt31 { .. }
        | F::Buggify { .. }
        | F::LowThreshold { .. } => None,
    }
}
