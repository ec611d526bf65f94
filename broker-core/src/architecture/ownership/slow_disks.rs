//! Finds the members whose disks are often slow, although they do not [stall](super::disk_stall).
//!
//! A slow follower delays no commit, so such a member still serves and votes, but should not lead. Each
//! member derives a *slow share* for itself and its peers from their latency reports: a moving average of the
//! time in which writes were slow.
//!
//! ```text
//!   0 ── is given leadership ── 12 % ── keeps its leaderships ── 25 % ── transfers them ── 100 %
//! ```
//! The gap prevents flapping. A share counts only if it is also a multiple of the other members' median, so
//! equally slow disks move no leadership, even if they are slow at different moments.

use super::peer::frame::DiskLatency;
use crate::base::ids::NodeId;
use std::collections::BTreeMap;

/// One percent, in the fixed-point unit of the shares.
const PERCENT: u32 = 10_000;
/// The time constant of the moving average: 30 s.
const AVERAGE_TICKS: u32 = 300;
/// The interval at which an idle member measures a slow disk again: 1 s.
const PROBE_INTERVAL_TICKS: u32 = 10;

/// A share is above a threshold if it reaches both `percent`, and `factor` times the median of the others.
#[derive(Clone, Copy)]
struct SlowDiskThreshold {
    percent: u32,
    factor: u32,
}

const PROBE: SlowDiskThreshold = SlowDiskThreshold { percent: 8, factor: 2 };
const SUSPECT: SlowDiskThreshold = SlowDiskThreshold { percent: 12, factor: 2 };
const SLOW: SlowDiskThreshold = SlowDiskThreshold { percent: 25, factor: 4 };

#[derive(Debug, Default)]
pub(super) struct SlowDisks {
    /// A peer's share outlasts its link. Otherwise a reconnect would make an equally slow disk look fast.
    shares: BTreeMap<NodeId, u32>,
    ticks_since_probe: u32,
}

impl SlowDisks {
    /// Accounts for `ticks` in which `node` has reported `latency`.
    pub(super) fn observe(&mut self, node: NodeId, ticks: u32, latency: DiskLatency) {
        let share = self.shares.entry(node).or_default();
        // A stalled member leads nothing, and may lead again as soon as a single stall is over.
        if !latency.is_stalled {
            let sample = if latency.millis > 0 { 100 * PERCENT } else { 0 };
            *share = (*share * (AVERAGE_TICKS - ticks) + sample * ticks) / AVERAGE_TICKS;
        }
    }

    pub(super) fn retain_members(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.shares.retain(|node, _| is_member(*node));
    }

    /// Whether `node` should transfer its leaderships.
    pub(super) fn is_slow(&self, node: NodeId) -> bool {
        self.exceeds(node, SLOW)
    }

    /// Whether `node` should be given no further leadership.
    pub(super) fn is_suspect(&self, node: NodeId) -> bool {
        self.exceeds(node, SUSPECT)
    }

    /// Called for the `ticks` in which this node, `own`, is idle after a slow write. Returns whether to write
    /// again, so that a single slow write cannot make the disk suspect.
    pub(super) fn take_probe(&mut self, own: NodeId, ticks: u32) -> bool {
        self.ticks_since_probe = self.ticks_since_probe.saturating_add(ticks);
        let is_due = self.ticks_since_probe >= PROBE_INTERVAL_TICKS && self.exceeds(own, PROBE);
        if is_due {
            self.ticks_since_probe = 0;
        }
        is_due
    }

    fn exceeds(&self, node: NodeId, SlowDiskThreshold { percent, factor }: SlowDiskThreshold) -> bool {
        self.shares.get(&node).filter(|share| **share >= percent * PERCENT).is_some_and(|share| {
            let faster = self.shares.values().filter(|other| **other * factor <= *share).count();
            2 * faster > self.shares.len() - 1
        })
    }
}
