//! A simulated host: the disk, the clocks and the random stream that outlive a node's processes.

mod clock;

pub use clock::NodeClock;

use crate::disk::Disk;
use crate::rng::{RandomRange, RngStream};
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A node, identified by its index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Node(pub usize);

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Counts the process starts of a node. Events that an earlier process scheduled are discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootEpoch(pub u64);

/// The combined effect of the active faults on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeFaults {
    /// The process is suspended.
    pub paused: bool,
    /// The extra duration of each sync.
    pub slow_sync: Duration,
    /// The rate error of the monotonic clock, in parts per million.
    pub ppm: i32,
}

/// A crash that is armed for a later disk call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CrashPoint {
    /// The running process crashes during a disk call.
    Serving {
        /// Whether the host loses power. Otherwise only the process dies.
        power: bool,
    },
    /// Each of the next `times` restarts crashes during a disk call of its recovery.
    Recovering {
        /// The number of disk calls that succeed before the crash.
        ops: u64,
        /// The number of recoveries that crash.
        times: u32,
    },
}

/// The change that a fault makes to a host when the fault starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultAction {
    /// No change.
    None,
    /// Flips bits of synced data.
    Rot {
        /// The number of bits.
        bits: u32,
    },
    /// Replaces the disk with an empty one.
    Wipe,
    /// Arms a crash during a later disk call. The number counts the disk calls that succeed first.
    Crash(CrashPoint, u64),
    /// Makes syncs fail until the fault ends or the process exits.
    FailSyncs,
    /// Makes writes fail until the fault ends or the process exits.
    FailWrites,
    /// Steps the wall clock.
    WallJump {
        /// The size of the step in milliseconds.
        by_ms: i64,
    },
}

/// The hardware of one node.
#[derive(Debug)]
pub struct SimHost {
    /// The disk.
    pub disk: Disk,
    /// The monotonic clock and the wall clock.
    pub clock: NodeClock,
    /// The random stream of the host and its processes.
    pub rng: RngStream,
    faults: NodeFaults,
    crash_point: Option<CrashPoint>,
    epoch: u64,
    powered_off: bool,
}

impl SimHost {
    /// Creates a host with an empty disk, whose wall clock shows `wall_ms` at time zero.
    pub fn new(rng: RngStream, wall_ms: u64) -> Self {
        SimHost {
            disk: Disk::new(rng.fork("disk")),
            clock: NodeClock::new(wall_ms),
            rng,
            faults: NodeFaults::default(),
            crash_point: None,
            epoch: 0,
            powered_off: false,
        }
    }

    /// Prepares the start of a process, whose monotonic clock starts at zero.
    pub(crate) fn boot(&mut self, now: Instant) -> BootEpoch {
        if let Some(CrashPoint::Recovering { ops, .. }) = self.crash_point {
            self.disk.crash_after_ops(ops);
        }
        self.epoch += 1;
        self.powered_off = false;
        self.clock.restart(now);
        self.epoch()
    }

    /// The boot epoch (start counter) of the host's latest process.
    pub fn epoch(&self) -> BootEpoch {
        BootEpoch(self.epoch)
    }

    /// Ends the process. With `power_loss`, unsynced data may be lost, and the host stays powered off
    /// until the next boot.
    pub fn halt(&mut self, power_loss: bool) {
        self.powered_off = power_loss;
        if power_loss {
            self.disk.power_loss(self.rng.stream());
        } else {
            self.disk.process_crash();
        }
        self.disk.set_syncs_fail(false);
        self.disk.set_writes_fail(false);
    }

    /// Whether the host has no power. Such a host does not even refuse connections.
    pub fn is_powered_off(&self) -> bool {
        self.powered_off
    }

    /// Whether the process is suspended.
    pub fn is_paused(&self) -> bool {
        self.faults.paused
    }

    /// Replaces the effect of the active faults, and returns the previous effect.
    pub(crate) fn set_faults(&mut self, now: Instant, faults: NodeFaults) -> NodeFaults {
        let before = std::mem::replace(&mut self.faults, faults);
        if before.ppm != faults.ppm {
            self.clock.set_rate(now, faults.ppm);
        }
        before
    }

    /// Draws the duration of a sync that starts now.
    pub fn sync_time(&mut self, usual_us: RandomRange) -> Duration {
        self.rng.micros(usual_us) + self.faults.slow_sync
    }

    /// Takes the armed crash after it has interrupted a disk call. Returns whether the host loses power, and
    /// whether a supervisor restarts the process.
    pub fn take_crash(&mut self) -> (bool, bool) {
        match &mut self.crash_point {
            Some(CrashPoint::Serving { power }) => (*power, false),
            Some(CrashPoint::Recovering { times, .. }) if *times > 1 => {
                *times -= 1;
                (true, true)
            }
            _ => {
                self.crash_point = None;
                (true, true)
            }
        }
    }

    /// Cancels the crash that is armed for a later disk call.
    pub(crate) fn disarm(&mut self) {
        self.crash_point = None;
        self.disk.crash_after_ops(u64::MAX);
    }

    /// Applies the action of a fault that starts.
    pub fn inject(&mut self, action: FaultAction) {
        match action {
            FaultAction::None => {}
            FaultAction::Rot { bits } => {
                for _ in 0..bits {
                    self.disk.rot_random("", self.rng.stream());
                }
            }
            FaultAction::Wipe => self.disk.wipe(),
            FaultAction::Crash(point, ops) => {
                self.crash_point = Some(point);
                if matches!(point, CrashPoint::Serving { .. }) {
                    self.disk.crash_after_ops(ops);
                }
            }
            FaultAction::FailSyncs => self.disk.set_syncs_fail(true),
            FaultAction::FailWrites => self.disk.set_writes_fail(true),
            FaultAction::WallJump { by_ms } => self.clock.jump(by_ms),
        }
    }

    /// Reverts the action of a fault that ends. Damage to data and clock steps are permanent.
    pub fn clear(&mut self, action: FaultAction) {
        match action {
            FaultAction::None
            | FaultAction::Rot { .. }
            | FaultAction::Wipe
            | FaultAction::WallJump { .. } => {}
            FaultAction::Crash(..) => self.disarm(),
            FaultAction::FailSyncs => self.disk.set_syncs_fail(false),
            FaultAction::FailWrites => self.disk.set_writes_fail(false),
        }
    }
}
