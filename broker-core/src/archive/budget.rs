//! Decides when a copy of the archive gives way on a filling disk.
//!
//! ```text
//!   free space  ├── 1 GiB ─────── backlog's margin ───── stop ────────────── floor ── 0
//!   backups     │ refused ───────────────────────────────────────────────────────────►
//!   queues of absent clients      │ full, the largest first ─────────────────────────►
//!   the archive                                          │ takes no new readings ────►
//!   readings that its queue already has                                      │ lost ─►
//! ```
//! The explicit limit `archive.size_max_mib` is different: beyond it, the copy discards readings, and publishers do not
//! notice.

/// The free space at which a copy stops. A small disk keeps an eighth of its size instead.
const STOP_BYTES: u64 = 64 << 20;
/// This share of the space at the stop stays free in any case, for SQLite's log and for deletions.
const FLOOR_SHARE: u64 = 4;
/// A copy that has discarded readings at its explicit limit resumes once this share of the limit is free.
const RESUME_SHARE: u64 = 20;

/// The disk of a copy at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSample {
    /// Its size.
    pub total_bytes: u64,
    /// Its free space.
    pub free_bytes: u64,
    /// Whether the write-ahead log is on the same disk.
    pub has_log: bool,
}

/// The values of the node on which the budget of its copy depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BudgetRule {
    /// The explicit limit.
    pub(crate) size_max_bytes: Option<u64>,
    /// The space that the log has for new messages.
    pub(crate) unreserved_log_bytes: u64,
    /// The size of the copy's queue.
    pub(crate) queue_bytes: u64,
}

/// The state of a copy's file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FileUsage {
    pub(crate) bytes: u64,
    pub(crate) is_stopped: bool,
    pub(crate) is_discarding: bool,
}

/// The limits of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ArchiveBudget {
    /// The size at which the copy stops, or reaches its explicit limit.
    pub(crate) bytes: u64,
    /// The size from which even the readings of its queue are discarded.
    pub(crate) discard_bytes: u64,
    /// Whether its queue must count as full.
    pub(crate) is_stopped: bool,
}

impl DiskSample {
    /// The space by which files may grow before a copy stops.
    pub fn above_stop(self) -> u64 {
        self.free_bytes.saturating_sub(self.stop_bytes())
    }

    /// The space for readings that would otherwise be lost.
    pub fn above_floor(self) -> u64 {
        self.free_bytes.saturating_sub(self.stop_bytes() / FLOOR_SHARE)
    }

    fn stop_bytes(self) -> u64 {
        STOP_BYTES.min(self.total_bytes / 8)
    }
}

impl BudgetRule {
    /// Leaves only the disk's own size as a limit.
    #[cfg(test)]
    pub(crate) const UNLIMITED: BudgetRule =
        BudgetRule { size_max_bytes: None, unreserved_log_bytes: u64::MAX, queue_bytes: 0 };

    pub(crate) fn budget(self, disk: DiskSample, usage: FileUsage) -> ArchiveBudget {
        // The log counts each byte of a message at least twice: in a segment, and in the next snapshot. Its space
        // shrinks and recovers with each snapshot interval, so it gets no margin.
        let log_room = if disk.has_log { self.unreserved_log_bytes.saturating_mul(2) } else { u64::MAX };
        // A queue on another disk will move to this one.
        let above_stop = disk.above_stop().saturating_sub(if disk.has_log { 0 } else { self.queue_bytes });
        let limit = self.size_max_bytes.unwrap_or(u64::MAX);
        let resumed_limit = if usage.is_discarding { limit - limit / RESUME_SHARE } else { limit };
        // The hysteresis covers the log's segments, which come and go.
        let needed = if usage.is_stopped { disk.stop_bytes() / 2 } else { 0 };
        ArchiveBudget {
            bytes: limit.min(usage.bytes.saturating_add(above_stop.min(log_room))),
            discard_bytes: resumed_limit.min(usage.bytes.saturating_add(disk.above_floor())),
            is_stopped: (above_stop <= needed || log_room == 0) && usage.bytes < limit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ArchiveBudget, BudgetRule, DiskSample, FileUsage};

    const USAGE: FileUsage = FileUsage { bytes: 9_000 << 20, is_stopped: false, is_discarding: false };

    fn budget(free_mib: u64, usage: FileUsage, limit_mib: Option<u64>) -> (u64, u64, bool) {
        let disk = DiskSample { total_bytes: 10 << 30, free_bytes: free_mib << 20, has_log: false };
        let rule = BudgetRule { size_max_bytes: limit_mib.map(|mib| mib << 20), ..BudgetRule::UNLIMITED };
        let ArchiveBudget { bytes, discard_bytes, is_stopped } = rule.budget(disk, usage);
        (bytes >> 20, discard_bytes >> 20, is_stopped)
    }

    #[test]
    fn a_copy_stops_before_it_has_to_discard_and_resumes_with_a_margin() {
        assert_eq!(budget(164, USAGE, None), (9_100, 9_148, false));
        assert_eq!(budget(64, USAGE, None), (9_000, 9_048, true));
        let stopped = FileUsage { is_stopped: true, ..USAGE };
        assert_eq!([96, 97].map(|free_mib| budget(free_mib, stopped, None).2), [true, false]);
    }

    #[test]
    fn an_explicit_limit_discards_instead_of_stopping() {
        assert_eq!(budget(1_000, USAGE, Some(9_000)), (9_000, 9_000, false));
        assert_eq!(
            budget(20, FileUsage { is_discarding: true, ..USAGE }, Some(9_000)),
            (9_000, 8_550, false)
        );
        assert!(budget(64, USAGE, Some(20_000)).2, "the disk is full first");
    }
}
