//! The clocks, the timer and the outputs of the archive.

use crate::archive::api::{ArchiveOutput, ArchiveTimer};
use crate::base::ids::NodeId;
use crate::base::rng::Rng;
use crate::base::time::{Duration, Instant};
use std::ops::Range;
use std::task::Poll;

/// The numbers of the archive's connections, jobs and commands. Drivers count from 1, and bridges from the end of
/// this range.
pub(crate) const ID_RANGE: Range<u64> = 1 << 61..1 << 62;

/// The interval of a holder's barriers and comparisons. The intervals of other periodic work are multiples of it.
pub(super) fn interval() -> Duration {
    Duration::from_millis(threshold!(ArchiveIntervalMs, 30_000))
}

/// The part of the archive's state that all its tasks use.
pub(super) struct ArchiveTurn {
    pub(super) own: NodeId,
    pub(super) now: Instant,
    /// The system time.
    pub(super) now_ms: i64,
    pub(super) rng: Rng,
    ids_used: u64,
    pub(super) outputs: Vec<ArchiveOutput>,
    /// The earliest time that a task has waited for in this pass.
    pub(super) deadline: Option<(Instant, ArchiveTimer)>,
    /// Whether a task may be able to continue, so that all are polled again.
    pub(super) needs_pass: bool,
    /// Whether the gateway or the shards have new work.
    pub(super) has_node_work: bool,
}

impl ArchiveTurn {
    pub(super) fn new(own: NodeId, rng: Rng) -> Self {
        ArchiveTurn {
            own,
            now: Instant::ZERO,
            now_ms: 0,
            rng,
            ids_used: 0,
            outputs: Vec::new(),
            deadline: None,
            needs_pass: true,
            has_node_work: false,
        }
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.ids_used += 1;
        ID_RANGE.start + self.ids_used
    }

    /// Whether the time `at` has come. If not, the tasks are polled again by then.
    pub(super) fn is_due(&mut self, timer: ArchiveTimer, at: Instant) -> bool {
        if at > self.now && self.deadline.is_none_or(|(earliest, _)| at < earliest) {
            self.deadline = Some((at, timer));
        }
        at <= self.now
    }

    /// Like [`ArchiveTurn::is_due`], for `ready!`.
    pub(super) fn poll_until(&mut self, timer: ArchiveTimer, at: Instant) -> Poll<()> {
        if self.is_due(timer, at) { Poll::Ready(()) } else { Poll::Pending }
    }
}
