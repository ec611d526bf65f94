//! The snapshot policy. A snapshot costs a write of the whole state, and allows earlier WAL records
//! to be deleted.
//!
//! A snapshot is taken when the log written since the previous one reaches either of these sizes:
//! 1. [`LOG_BYTES_MIN`] and [`LOG_PER_STATE`] times the current state size. A log of delivered
//!    messages is thus compacted soon, while messages that are still stored are not rewritten
//!    repeatedly.
//! 2. The configured size and twice the size of the previous snapshot.
//!
//! Under the first rule, a node writes at most 0.25 snapshot bytes for each log byte. Under the
//! second rule, which applies to larger states, it writes at most 0.5 snapshot bytes for each log
//! byte, plus the growth of the state. That growth is at most the size of the log.
//!
//! Records are deleted in whole segments once two later snapshots are stored. The log on disk is
//! therefore at most two snapshot intervals long, plus the records written during a snapshot, plus
//! two segments. When the disk is nearly full, snapshots are taken sooner. The driver can also request one,
//! to replace damaged files or to erase the log.

use super::disk_quota::DiskQuota;
use crate::base::time::{Duration, Instant};

/// The delay between snapshots while the disk is full or after a snapshot did not fit. It grows by
/// one second for each [`BYTES_PER_SECOND`] of snapshot size, so that snapshots do not monopolize
/// the node.
const PAUSE: Duration = Duration::from_secs(2);
const BYTES_PER_SECOND: u64 = 10 << 20;

/// While the disk is full, a snapshot is taken at once when the log since the last snapshot exceeds
/// the reserved disk space divided by this number.
///
/// The WAL sets aside the size of the next snapshot plus 25 %. The log, which is allocated in whole
/// segments, must fit in that 25 %. Otherwise the snapshot might not fit, and without a snapshot no
/// log space can be freed.
const URGENT_SHARE: u64 = 16;
/// While the disk is nearly full, no snapshot is taken until the log reaches the reserved disk
/// space divided by this number.
const WORTHWHILE_SHARE: u64 = 32;

/// The minimum log size for a snapshot ahead of the configured threshold. It equals the usual WAL
/// segment size, because only whole segments can be deleted.
const LOG_BYTES_MIN: u64 = 16 << 20;
/// A snapshot is taken ahead of the configured threshold only if the log is at least this many
/// times as large as the state.
const LOG_PER_STATE: u64 = 4;

/// The state of a node's snapshot policy.
#[derive(Debug)]
pub(super) struct SnapshotPolicy {
    /// The configured log size that triggers a snapshot.
    log_bytes_max: u64,
    last_bytes: u64,
    /// The estimated size of the state when the last snapshot was taken.
    last_state_bytes: u64,
    is_pending: bool,
    was_discarded: bool,
    /// Whether the driver has requested a snapshot that has not begun yet.
    is_requested: bool,
    /// Whether a second snapshot is needed to free disk space. WAL records are deleted only up to
    /// the older of the last two snapshots, so one snapshot does not free the records that it
    /// covers.
    wants_another: bool,
    /// Whether a no-op WAL record was written so that the next snapshot can be taken.
    for_another: bool,
    /// When the last snapshot finished. `None` from its completion until the next call of `is_due`,
    /// which supplies the time.
    ended_at: Option<Instant>,
}

impl SnapshotPolicy {
    /// Creates a policy that takes a snapshot at the latest when the log reaches both
    /// `log_bytes_max` and twice `last_bytes`, the size of the last snapshot.
    pub(super) fn new(log_bytes_max: u64, last_bytes: u64) -> Self {
        SnapshotPolicy {
            log_bytes_max,
            last_bytes,
            last_state_bytes: last_bytes,
            is_pending: false,
            was_discarded: false,
            is_requested: false,
            wants_another: false,
            for_another: false,
            ended_at: None,
        }
    }

    /// Whether to take a snapshot at the end of this event-loop turn. `log_bytes` is the log size
    /// since the last snapshot, and `state_bytes` estimates the size of the state.
    pub(super) fn is_due(
        &mut self,
        log_bytes: u64,
        state_bytes: impl Fn() -> u64,
        disk_quota: &DiskQuota,
        now: Instant,
    ) -> bool {
        let ended_at = *self.ended_at.get_or_insert(now);
        if self.is_pending || log_bytes == 0 {
            return false;
        }
        if self.is_requested || log_bytes >= self.log_bytes_max.max(2 * self.last_bytes) {
            return true;
        }
        if log_bytes >= LOG_BYTES_MIN && log_bytes / LOG_PER_STATE >= self.cost(state_bytes()) {
            return true;
        }
        let space = disk_quota.space();
        if disk_quota.is_short() || self.was_discarded {
            // Take a snapshot before the log of client acknowledgements uses up the disk space that
            // the snapshot needs, unless the last snapshot was already too large.
            let is_urgent = log_bytes * URGENT_SHARE > space.reserve && !self.was_discarded;
            // Skip the pause if the state has halved: its snapshot may fit now, but not once the log has
            // grown. All such retries together write less than the first snapshot.
            let has_halved = 2 * self.cost(state_bytes()) < self.last_bytes;
            return is_urgent || has_halved || now.saturating_since(ended_at) >= self.pause();
        }
        log_bytes >= space.unreserved().max(space.reserve / WORTHWHILE_SHARE) || buggify!(EarlySnapshot)
    }

    /// Makes a snapshot due regardless of the log's size. It follows a snapshot that is in progress.
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Whether a snapshot could start now, although none is due.
    pub(super) fn may_start_early(&self, disk_quota: &DiskQuota) -> bool {
        !self.is_pending && !self.was_discarded && !disk_quota.is_short()
    }

    /// Estimates the size of a new snapshot: the size of the last one plus the change in state size
    /// since.
    fn cost(&self, state_bytes: u64) -> u64 {
        (self.last_bytes + state_bytes).saturating_sub(self.last_state_bytes)
    }

    fn pause(&self) -> Duration {
        PAUSE + Duration::from_secs(self.last_bytes / BYTES_PER_SECOND)
    }

    /// Returns when the pause between snapshots ends, if the node is short of disk space and is
    /// waiting to take the next snapshot.
    pub(super) fn next_check_at(&self, disk_quota: &DiskQuota, now: Instant) -> Option<Instant> {
        let waits = !self.is_pending && (disk_quota.is_short() || self.was_discarded);
        self.ended_at.filter(|_| waits).map(|ended_at| ended_at + self.pause()).filter(|at| *at > now)
    }

    /// Whether to append a no-op WAL record, because a snapshot needs at least one new record. A
    /// full disk accepts no client data, so the second snapshot, which allows old records to be
    /// deleted, would otherwise never be taken. Nor would a requested snapshot of an idle node.
    pub(super) fn needs_record(&mut self, log_bytes: u64, disk_quota: &DiskQuota, now: Instant) -> bool {
        let frees_space = disk_quota.is_short()
            && self.wants_another
            && self.ended_at.is_some_and(|ended_at| now.saturating_since(ended_at) >= self.pause());
        if !(frees_space || self.is_requested) || log_bytes > 0 || self.is_pending || self.for_another {
            return false;
        }
        self.for_another = true;
        true
    }

    /// Records the start of a snapshot of a state whose estimated size is `state_bytes`.
    pub(super) fn begin(&mut self, state_bytes: u64) {
        self.last_state_bytes = state_bytes;
        (self.is_pending, self.is_requested) = (true, false);
        marker!(SnapshotStarted);
        self.wants_another = !std::mem::take(&mut self.for_another);
    }

    /// Records the encoded size of the pending snapshot.
    pub(super) fn note_size(&mut self, bytes: u64) {
        marker!(SnapshotEncoded);
        self.last_bytes = bytes;
    }

    /// Records that the pending snapshot was stored, or discarded for lack of disk space.
    pub(super) fn end(&mut self, is_stored: bool) {
        marker!(SnapshotDiscarded, if !is_stored);
        (self.is_pending, self.was_discarded, self.ended_at) = (false, !is_stored, None);
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskQuota, Instant, LOG_BYTES_MIN, LOG_PER_STATE, SnapshotPolicy};
    use crate::wal::DiskSpace;

    fn take(snapshots: &mut SnapshotPolicy, bytes: u64, state_bytes: u64) {
        snapshots.begin(state_bytes);
        snapshots.note_size(bytes);
    }

    #[test]
    fn snapshot_is_due_when_the_log_grows_and_sooner_on_a_nearly_full_disk() {
        let (mut snapshots, mut disk_quota) = (SnapshotPolicy::new(1_000, 0), DiskQuota::default());
        let due = |snapshots: &mut SnapshotPolicy, disk_quota: &DiskQuota, bytes| {
            snapshots.is_due(bytes, || 0, disk_quota, Instant::ZERO)
        };
        assert!(!due(&mut snapshots, &disk_quota, 999) && due(&mut snapshots, &disk_quota, 1_000));
        disk_quota.set(DiskSpace { bytes: 310, reserve: 10 });
        assert!(!due(&mut snapshots, &disk_quota, 299) && due(&mut snapshots, &disk_quota, 300));
        take(&mut snapshots, 600, 0);
        assert!(!due(&mut snapshots, &disk_quota, 5_000), "a snapshot is in progress");
        snapshots.end(true);
        assert!(due(&mut snapshots, &disk_quota, 300), "a snapshot larger than the log still frees it");
        disk_quota.set(DiskSpace::AMPLE);
        assert!(!due(&mut snapshots, &disk_quota, 1_199) && due(&mut snapshots, &disk_quota, 1_200));
    }

    #[test]
    fn log_is_compacted_early_only_if_its_messages_are_no_longer_stored() {
        const MIB: u64 = 1 << 20;
        let mut snapshots = SnapshotPolicy::new(256 * MIB, 0);
        let disk_quota = DiskQuota::default();
        // Returns the MiB logged until the next snapshot, given the state size as a function of the
        // log size.
        let mut next = |state_bytes: &dyn Fn(u64) -> u64| {
            let due = |log: &u64| {
                snapshots.is_due(log * MIB, || state_bytes(log * MIB), &disk_quota, Instant::ZERO)
            };
            let log = (1..1_000).find(due).expect("a snapshot becomes due eventually");
            let state_bytes = state_bytes(log * MIB);
            // Each snapshot has a fixed overhead beyond the estimated state size.
            take(&mut snapshots, state_bytes + MIB, state_bytes);
            snapshots.end(true);
            log
        };
        assert_eq!(next(&|_| 0), LOG_BYTES_MIN / MIB, "no message is stored");
        assert_eq!(next(&|log| log), 256, "all messages are stored");
        assert_eq!(next(&|_| 256 * MIB), 514, "twice the size of the previous snapshot");
        assert_eq!(next(&|_| 10 * MIB), 11 * LOG_PER_STATE, "most messages were consumed");
        assert_eq!(next(&|_| 0), LOG_BYTES_MIN / MIB, "all messages were consumed");
    }

    #[test]
    fn a_state_of_any_size_costs_a_bounded_part_of_the_log() {
        for state_mib in [0, 1, 5, 50, 500, 5_000_u64] {
            let mut snapshots = SnapshotPolicy::new(256 << 20, state_mib << 20);
            let (mut logged, mut written) = (0, 0);
            for _ in 0..20 {
                let due = |log: &u64| {
                    snapshots.is_due(log << 20, || state_mib << 20, &DiskQuota::default(), Instant::ZERO)
                };
                logged += (1..).find(due).expect("a snapshot becomes due eventually");
                written += state_mib;
                take(&mut snapshots, state_mib << 20, state_mib << 20);
                snapshots.end(true);
            }
            let part = if state_mib <= 50 { LOG_PER_STATE } else { 2 };
            assert!(written * part <= logged, "{written} MiB for {logged} of log");
        }
    }

    #[test]
    fn second_snapshot_gets_a_no_op_record_if_the_log_is_idle() {
        let (mut snapshots, mut disk_quota) = (SnapshotPolicy::new(1_000, 0), DiskQuota::default());
        disk_quota.set(DiskSpace { bytes: 5, reserve: 20 });
        let at = Instant::from_millis;
        assert!(!snapshots.needs_record(0, &disk_quota, at(9_000)), "no snapshot was taken yet");
        take(&mut snapshots, 1, 0);
        snapshots.end(true);
        assert!(
            !snapshots.is_due(0, || 0, &disk_quota, at(10_000))
                && !snapshots.needs_record(0, &disk_quota, at(11_999))
        );
        assert!(snapshots.needs_record(0, &disk_quota, at(12_000)));
        assert!(snapshots.is_due(1, || 0, &disk_quota, at(12_000)));
        take(&mut snapshots, 1, 0);
        snapshots.end(true);
        assert!(
            !snapshots.is_due(0, || 0, &disk_quota, at(13_000))
                && !snapshots.needs_record(0, &disk_quota, at(60_000)),
            "two snapshots are enough"
        );
    }

    #[test]
    fn a_request_causes_one_snapshot_even_of_an_idle_log() {
        let (mut snapshots, disk_quota) = (SnapshotPolicy::new(1_000, 0), DiskQuota::default());
        snapshots.request();
        assert_eq!([(); 2].map(|()| snapshots.needs_record(0, &disk_quota, Instant::ZERO)), [true, false]);
        assert!(snapshots.is_due(1, || 0, &disk_quota, Instant::ZERO));
        take(&mut snapshots, 1, 0);
        snapshots.end(true);
        assert!(!snapshots.is_due(1, || 0, &disk_quota, Instant::ZERO));
    }

    #[test]
    fn a_full_disk_takes_a_snapshot_before_the_log_has_used_its_margin() {
        let (mut snapshots, mut disk_quota) = (SnapshotPolicy::new(1_000, 0), DiskQuota::default());
        disk_quota.set(DiskSpace { bytes: 100, reserve: 160 });
        assert!(!snapshots.is_due(10, || 0, &disk_quota, Instant::ZERO));
        assert!(snapshots.is_due(11, || 0, &disk_quota, Instant::ZERO));
    }

    #[test]
    fn a_discarded_snapshot_is_retried_as_soon_as_the_state_has_halved() {
        let (mut snapshots, mut disk_quota) = (SnapshotPolicy::new(1_000, 0), DiskQuota::default());
        disk_quota.set(DiskSpace { bytes: 100, reserve: 160 });
        let due = |snapshots: &mut SnapshotPolicy, state_bytes: u64| {
            snapshots.is_due(50, || state_bytes, &disk_quota, Instant::ZERO)
        };
        take(&mut snapshots, 400, 400);
        snapshots.end(false);
        assert!(!due(&mut snapshots, 200) && due(&mut snapshots, 199));
        take(&mut snapshots, 199, 199);
        snapshots.end(false);
        assert!(!due(&mut snapshots, 199), "the same state is retried only after the pause");
        assert!(due(&mut snapshots, 99));
    }

    #[test]
    fn snapshots_are_periodic_while_the_disk_is_full() {
        let (mut snapshots, mut disk_quota) = (SnapshotPolicy::new(1_000, 0), DiskQuota::default());
        disk_quota.set(DiskSpace { bytes: 5, reserve: 20 });
        let at = Instant::from_millis;
        assert!(
            !snapshots.is_due(1, || 0, &disk_quota, at(0))
                && !snapshots.is_due(1, || 0, &disk_quota, at(1_999))
        );
        assert!(!snapshots.is_due(0, || 0, &disk_quota, at(2_000)), "the log is empty");
        assert!(snapshots.is_due(1, || 0, &disk_quota, at(2_000)));
        take(&mut snapshots, 1, 0);
        snapshots.end(false);
        disk_quota.set(DiskSpace::AMPLE);
        assert!(
            !snapshots.is_due(1, || 0, &disk_quota, at(3_000))
                && !snapshots.is_due(1, || 0, &disk_quota, at(4_999))
        );
        assert!(snapshots.is_due(1, || 0, &disk_quota, at(5_000)), "the last snapshot did not fit");
    }
}
