//! Detects a disk that hangs, or is much slower than those of the other members.
//!
//! A leader applies only the entries that it has synced itself, but sends heartbeats regardless. So no
//! election replaces a leader with a stalled disk, and the member must give up its leaderships.
//!
//! ```text
//!   healthy ── latency ≥ 4 × reference for 2 s ──► stalled
//!      ▲                                              │
//!      └────── latency < 2 × reference for 2 s ◄──────┘
//! ```
//! The reference is the median latency of the linked members, so equally slow disks move no leadership.
//! The periods count ticks, so a suspended process does not mistake its pause for a stall.

use super::OwnershipNode;
use super::peer::frame::{DiskLatency, Frame, Frames, OutgoingFrame};
use super::slow_disks::SlowDisks;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use crate::event::Event;
use crate::gateway::LoopTurn;
use crate::view::health::HealthProblem;
use std::collections::BTreeMap;

/// The bounds of the reference latency, with which this node's disk latency is compared. Lower latencies are
/// reported as 0. The upper bound is used if no peer can report, and detects a majority of hung disks.
const REFERENCE_MIN: Duration = Duration::from_millis(250);
const REFERENCE_MAX: Duration = Duration::from_secs(5);

const STALL_FACTOR: u32 = 4;
const RECOVERY_FACTOR: u32 = 2;
/// For how many ticks the latency must stay high or low before the disk counts as stalled or recovered.
const PERIOD_TICKS: u32 = 20;

/// Once a write has been unsynced this long, a leader steps down without waiting for a leadership transfer.
const STEP_DOWN_AGE: Duration = Duration::from_secs(4);

/// The disk latency of this node and of its linked peers.
#[derive(Debug, Default)]
pub(super) struct DiskStalls {
    /// The latency of the last write that was synced.
    last_write: Duration,
    is_stalled: bool,
    /// The consecutive ticks whose latency contradicts `is_stalled`.
    contrary_ticks: u32,
    /// The reports of peers. A missing entry stands for a fast disk.
    received: BTreeMap<NodeId, DiskLatency>,
    sent: BTreeMap<NodeId, DiskLatency>,
    pub(super) slow: SlowDisks,
}

impl DiskStalls {
    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    pub(super) fn stalled_peers(&self) -> impl Iterator<Item = NodeId> {
        self.received.iter().filter(|(_, report)| report.is_stalled).map(|(peer, _)| *peer)
    }

    pub(super) fn is_peer_stalled(&self, peer: NodeId) -> bool {
        self.stalled_peers().any(|stalled| stalled == peer)
    }

    pub(super) fn was_last_write_slow(&self) -> bool {
        self.last_write >= REFERENCE_MIN
    }

    pub(super) fn on_synced(&mut self, latency: Duration) {
        self.last_write = latency;
    }

    pub(super) fn on_report(&mut self, peer: NodeId, report: DiskLatency) {
        self.received.insert(peer, report);
    }

    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.received.remove(&peer);
        self.sent.remove(&peer);
    }

    /// A health problem to report for each member with a stalled disk. `own` is this node.
    pub(super) fn problems(&self, own: NodeId) -> Vec<HealthProblem> {
        self.stalled_peers().chain(self.is_stalled.then_some(own)).map(HealthProblem::stalled_disk).collect()
    }

    /// The upper median of the latencies of `peers` members, within the bounds.
    fn reference(&self, peers: usize) -> Duration {
        if peers == 0 {
            return REFERENCE_MAX;
        }
        let latencies = || self.received.values().map(|report| report.millis);
        let is_common = |millis: &u32| 2 * latencies().filter(|other| other >= millis).count() >= peers;
        let median = latencies().filter(is_common).max().unwrap_or(0);
        Duration::from_millis(median.into()).clamp(REFERENCE_MIN, REFERENCE_MAX)
    }

    /// Compares the disk `latency` over the last `ticks` with `reference`. Returns whether the disk has just
    /// stalled or recovered.
    fn observe(&mut self, ticks: u32, latency: Duration, reference: Duration) -> bool {
        let is_contrary = if self.is_stalled {
            latency < reference * RECOVERY_FACTOR
        } else {
            latency >= reference * STALL_FACTOR
        };
        self.contrary_ticks = if is_contrary { self.contrary_ticks + ticks } else { 0 };
        let has_changed = self.contrary_ticks >= PERIOD_TICKS;
        if has_changed {
            (self.is_stalled, self.contrary_ticks) = (!self.is_stalled, 0);
        }
        has_changed
    }

    fn report(&self, latency: Duration) -> DiskLatency {
        let millis = latency.min(REFERENCE_MAX).as_millis() as u32;
        let millis = if latency < REFERENCE_MIN { 0 } else { millis.next_power_of_two() };
        DiskLatency { millis, is_stalled: self.is_stalled }
    }
}

impl OwnershipNode {
    /// Called each tick. Checks whether this node's disk is stalled, and reports changes to the peers.
    pub(super) fn check_disk_latency(
        &mut self,
        ticks: u32,
        now: Instant,
        turn: &mut LoopTurn,
        out: &mut Frames,
    ) {
        // Writes also wait on a full disk, which has its own handling.
        let is_full = self.disk_quota.is_short();
        let age = self.log.unsynced_age(now);
        let latency = if is_full { Duration::ZERO } else { age.max(self.disk_stalls.last_write) };
        let reference = self.disk_stalls.reference(self.peers.up().len());
        if self.disk_stalls.observe(ticks, latency, reference) {
            turn.event(if self.disk_stalls.is_stalled { Event::DiskStalled } else { Event::DiskRecovered });
            self.update_leadership_avoidance(now);
        }
        if self.disk_stalls.is_stalled && age >= STEP_DOWN_AGE {
            self.step_down(false);
        }
        // Write a no-op record to measure the latency again. An idle node would keep its last measurement.
        let is_suspect = self.disk_stalls.is_stalled || self.disk_stalls.contrary_ticks > 0;
        if is_suspect && !is_full && self.log.is_idle() {
            self.log.append_noop();
        }
        let report = self.disk_stalls.report(latency);
        self.update_slow_shares(ticks, report);
        for &to in self.peers.up() {
            if self.disk_stalls.sent.get(&to).copied().unwrap_or_default() != report {
                self.disk_stalls.sent.insert(to, report);
                out.push(OutgoingFrame { to, frame: Frame::DiskLatency(report) });
            }
        }
    }

    fn update_slow_shares(&mut self, ticks: u32, own: DiskLatency) {
        let DiskStalls { slow, received, .. } = &mut self.disk_stalls;
        slow.observe(self.node, ticks, own);
        for peer in self.peers.up() {
            slow.observe(*peer, ticks, received.get(peer).copied().unwrap_or_default());
        }
        slow.retain_members(|node| self.metadata.members().contains_key(&node));
        if own.millis > 0 && self.log.is_idle() && slow.take_probe(self.node, ticks) {
            self.log.append_noop();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskLatency, DiskStalls, Duration, NodeId, REFERENCE_MIN};

    #[test]
    fn reference_is_the_bounded_upper_median() {
        let cases: [(&[u32], usize, u64); 6] = [
            (&[], 2, 250),
            (&[], 0, 5_000),
            (&[1_024], 2, 1_024),
            (&[8_192], 2, 5_000),
            (&[8_192], 4, 250),
            (&[8_192, 512], 4, 512),
        ];
        for (reports, peers, expected_ms) in cases {
            let mut stalls = DiskStalls::default();
            for (peer, &millis) in (1..).zip(reports) {
                stalls.on_report(NodeId(peer), DiskLatency { millis, is_stalled: false });
            }
            assert_eq!(stalls.reference(peers), Duration::from_millis(expected_ms), "{reports:?} of {peers}");
        }
    }

    #[test]
    fn only_a_lasting_change_counts() {
        let mut stalls = DiskStalls::default();
        let steps = [
            (19, 60_000, false),
            (1, 5, false),
            (19, 1_000, false),
            (1, 1_000, true),
            (500, 600, true),
            (19, 5, true),
            (1, 5, false),
        ];
        for (ticks, latency_ms, is_stalled) in steps {
            stalls.observe(ticks, Duration::from_millis(latency_ms), REFERENCE_MIN);
            assert_eq!(stalls.is_stalled(), is_stalled, "after {ticks} ticks of {latency_ms} ms");
        }
    }
}
