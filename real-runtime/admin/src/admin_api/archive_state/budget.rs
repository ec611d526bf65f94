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
#[derive(Clone, Copy, Debug)]
pub(in crate::admin_api) struct DiskSample {
    pub(super) total_bytes: u64,
    pub(super) free_bytes: u64,
    /// The size of the copy's queue, if that is on another disk and will move to this one.
    pub(super) incoming_bytes: u64,
    /// The space above the log's reserve, if the log is on this disk. It shrinks and recovers with each snapshot
    /// interval, so it gets no margin.
    pub(super) log_room_bytes: u64,
}

/// The state of a copy's file.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::admin_api) struct FileUsage {
    pub(in crate::admin_api) bytes: u64,
    pub(in crate::admin_api) is_stopped: bool,
    pub(in crate::admin_api) is_discarding: bool,
}

/// The limits of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::admin_api) struct ArchiveBudget {
    /// The size at which the copy stops, or reaches its explicit limit.
    pub(in crate::admin_api) bytes: u64,
    /// The size from which even the readings of its queue are discarded.
    pub(in crate::admin_api) discard_bytes: u64,
    /// Whether its queue must count as full.
    pub(in crate::admin_api) is_stopped: bool,
}

impl DiskSample {
    /// The space by which files may grow before the copy stops.
    pub(super) fn room(self) -> u64 {
        self.above_stop().min(self.log_room_bytes)
    }

    pub(super) fn budget(self, usage: FileUsage, size_max_bytes: Option<u64>) -> ArchiveBudget {
        let limit = size_max_bytes.unwrap_or(u64::MAX);
        let resumed_limit = if usage.is_discarding { limit - limit / RESUME_SHARE } else { limit };
        // The hysteresis covers the log's segments, which come and go.
        let needed = if usage.is_stopped { self.stop_bytes() / 2 } else { 0 };
        let above_floor = self.free_bytes.saturating_sub(self.stop_bytes() / FLOOR_SHARE);
        ArchiveBudget {
            bytes: limit.min(usage.bytes.saturating_add(self.room())),
            discard_bytes: resumed_limit.min(usage.bytes.saturating_add(above_floor)),
            is_stopped: (self.above_stop() <= needed || self.log_room_bytes == 0) && usage.bytes < limit,
        }
    }

    fn above_stop(self) -> u64 {
        self.free_bytes.saturating_sub(self.incoming_bytes + self.stop_bytes())
    }

    fn stop_bytes(self) -> u64 {
        STOP_BYTES.min(self.total_bytes / 8)
    }
}

#[cfg(test)]
mod tests {
    use super::{ArchiveBudget, DiskSample, FileUsage};

    const USAGE: FileUsage = FileUsage { bytes: 9_000 << 20, is_stopped: false, is_discarding: false };

    fn budget(free_mib: u64, usage: FileUsage, limit_mib: Option<u64>) -> (u64, u64, bool) {
        let disk = DiskSample {
            total_bytes: 10 << 30,
            free_bytes: free_mib << 20,
            incoming_bytes: 0,
            log_room_bytes: u64::MAX,
        };
        let ArchiveBudget { bytes, discard_bytes, is_stopped } =
            disk.budget(usage, limit_mib.map(|mib| mib << 20));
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
