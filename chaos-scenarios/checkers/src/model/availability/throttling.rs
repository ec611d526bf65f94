//! The delay that a low limit on uncommitted entries adds under load.

use super::before;
use super::budget::{LEASE, LatencyBudget};
use crate::model::Model;
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, Packet};

/// A limit on uncommitted bytes of at least this size delays no simulated workload.
const AMPLE_BYTES: u64 = 1 << 20;
/// An upper bound on the size of the entries for one packet, without its payload.
const ENTRY_BYTES: u64 = 128;
/// The number of retained `$SYS` messages in one report of a node's statistics.
const REPORT_MESSAGES: u64 = 11;

/// The load of a run whose leaders have a low limit on uncommitted bytes.
#[derive(Debug)]
pub(super) struct ThrottledWorkload {
    /// A leader at its limit accepts at least this many bytes in each replication round.
    bytes_per_round: u64,
    /// The size of the log entries for one `$SYS` report of every node. All nodes may report at once.
    report_bytes: u64,
    /// For each packet that a client sent: its time, and the cumulative size of the log entries for all
    /// packets up to it.
    load: Vec<(Instant, u64)>,
}

impl ThrottledWorkload {
    /// `None` if the limit on uncommitted bytes is too high to delay anything.
    pub(super) fn new(model: &Model<'_>) -> Option<Self> {
        let limits = model.scenario.topology.nodes.iter().map(|spec| spec.groups.uncommitted_bytes_max);
        let limit = limits.min().filter(|limit| model.faults.is_cluster() && *limit < AMPLE_BYTES)?;
        let mut total = 0;
        let load = model.history.records.iter().filter_map(|record| {
            let EventKind::Sent { packet, .. } = &record.kind else { return None };
            let payload = if let Packet::Publish(publish) = packet { publish.payload.len() } else { 0 };
            total += ENTRY_BYTES + payload as u64;
            Some((record.at, total))
        });
        let reporters = model.scenario.topology.nodes.iter().filter(|spec| spec.report_every_ms.is_some());
        let report_bytes = reporters.count() as u64 * REPORT_MESSAGES * ENTRY_BYTES;
        Some(ThrottledWorkload { bytes_per_round: limit.max(1), report_bytes, load: load.collect() })
    }

    /// The time to commit the requests that may be queued at `at`. No request stays queued for longer than a
    /// gateway lease.
    pub(super) fn delay(&self, budget: &LatencyBudget, at: Instant) -> Duration {
        let total = |until: Instant| {
            let sent = &self.load[..self.load.partition_point(|(at, _)| *at <= until)];
            sent.last().map_or(0, |(_, total)| *total)
        };
        let rounds = (total(at) - total(before(at, LEASE)) + self.report_bytes) / self.bytes_per_round;
        (budget.commit + budget.timeout(Duration::ZERO)) * u32::try_from(rounds).unwrap_or(u32::MAX)
    }
}
