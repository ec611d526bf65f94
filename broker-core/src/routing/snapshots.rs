//! Decides when a node takes a snapshot. A snapshot costs as many bytes as the state has, and lets
//! the records before it be deleted.
//!
//! One is taken when the log since the last one has
//! - [`LOG_BYTES_MIN`], and [`LOG_PER_STATE`] times what the state has now. So a log of messages that
//!   are gone is soon deleted, and one of messages that are still held is not copied again and again;
//! - at the latest the configured size, and twice that of the last snapshot.
//!
//! So a node writes at most a quarter of a byte of snapshots for each byte of log, as long as the
//! first rule decides. With a state too large for that it is half a byte, and what the state has
//! grown by, which is at most what was logged.
//!
//! Records go when the second snapshot after them is stored, in whole segments. So the log on disk is
//! at most twice as long as what lies between two snapshots, plus what comes while one is written, and
//! two segments. Where the disk is nearly full, snapshots are taken sooner.

use super::allowance::Allowance;
use crate::base::time::{Duration, Instant};

/// The pause between snapshots while the disk is full, or had no room for one. It is a second
/// longer for each [`BYTES_A_SECOND`], so that the node does not spend all its time on snapshots.
const PAUSE: Duration = Duration::from_secs(2);
const BYTES_A_SECOND: u64 = 10 << 20;

/// While the disk is full, a snapshot is taken at once when the log has used this fraction of the
/// reserve.
const URGENT_SHARE: u64 = 8;
/// While the disk is nearly full, a log below this fraction of the reserve is not worth a snapshot.
const WORTHWHILE_SHARE: u64 = 32;

/// A log shorter than this is not worth a snapshot: it is a segment of the usual length, and only
/// whole segments are deleted.
const LOG_BYTES_MIN: u64 = 16 << 20;
/// So many bytes of log are worth a byte of snapshot.
const LOG_PER_STATE: u64 = 4;

/// The snapshots of a node.
#[derive(Debug)]
pub(super) struct Snapshots {
    /// The configured size of the log.
    log_bytes_max: u64,
    last_bytes: u64,
    /// What the state had by its own count when the last one was taken, or about as much.
    last_state_bytes: u64,
    is_pending: bool,
    was_given_up: bool,
    /// Whether another one is needed: records are deleted up to the older of the last two, and that
    /// is from before the disk was full.
    wants_another: bool,
    /// Whether a record without effect was written only for that.
    for_another: bool,
    /// When the last one ended. `None` until the end of that turn.
    ended_at: Option<Instant>,
}

impl Snapshots {
    /// A snapshot is taken at the latest after `log_bytes_max` bytes of records, and twice the size
    /// of the last one, which had `last_bytes`.
    pub(super) fn new(log_bytes_max: u64, last_bytes: u64) -> Self {
        Snapshots {
            log_bytes_max,
            last_bytes,
            last_state_bytes: last_bytes,
            is_pending: false,
            was_given_up: false,
            wants_another: false,
            for_another: false,
            ended_at: None,
        }
    }

    /// Whether to take a snapshot at the end of this turn. `log_bytes` were written since the last
    /// one, and `state_bytes` counts what the state has, roughly.
    pub(super) fn is_due(
        &mut self,
        log_bytes: u64,
        state_bytes: impl Fn() -> u64,
        allowance: &Allowance,
        now: Instant,
    ) -> bool {
        let ended_at = *self.ended_at.get_or_insert(now);
        if self.is_pending || log_bytes == 0 {
            return false;
        }
        if log_bytes >= self.log_bytes_max.max(2 * self.last_bytes) {
            return true;
        }
        if log_bytes >= LOG_BYTES_MIN && log_bytes / LOG_PER_STATE >= self.cost(state_bytes()) {
            return true;
        }
        let room = allowance.room();
        if allowance.is_short() || self.was_given_up {
            // Consumers must not use up the space that the snapshot needs, and the space that they
            // have freed should return soon.
            let is_urgent =
                log_bytes * URGENT_SHARE > room.reserve || 2 * self.cost(state_bytes()) < self.last_bytes;
            return (is_urgent && !self.was_given_up) || now.saturating_since(ended_at) >= self.pause();
        }
        log_bytes >= room.unreserved().max(room.reserve / WORTHWHILE_SHARE)
    }

    /// How many bytes a snapshot would have now: those of the last one, and by how much the state has
    /// grown or shrunk since.
    fn cost(&self, state_bytes: u64) -> u64 {
        (self.last_bytes + state_bytes).saturating_sub(self.last_state_bytes)
    }

    fn pause(&self) -> Duration {
        PAUSE + Duration::from_secs(self.last_bytes / BYTES_A_SECOND)
    }

    /// When to check again, if time alone can make one due.
    pub(super) fn next_look(&self, allowance: &Allowance, now: Instant) -> Option<Instant> {
        let waits = !self.is_pending && (allowance.is_short() || self.was_given_up);
        self.ended_at.filter(|_| waits).map(|ended_at| ended_at + self.pause()).filter(|at| *at > now)
    }

    /// Whether to write a record without effect, so that another snapshot differs from the last
    /// one. Without it, deleted records would keep their room for as long as everything new is
    /// refused.
    pub(super) fn needs_record(&mut self, log_bytes: u64, allowance: &Allowance, now: Instant) -> bool {
        let is_over = !self.is_pending
            && !self.for_another
            && self.ended_at.is_some_and(|ended_at| now.saturating_since(ended_at) >= self.pause());
        if !(allowance.is_short() && self.wants_another && log_bytes == 0 && is_over) {
            return false;
        }
        self.for_another = true;
        true
    }

    /// A snapshot was begun of a state that counts `state_bytes`.
    pub(super) fn begin(&mut self, state_bytes: u64) {
        self.last_state_bytes = state_bytes;
        self.is_pending = true;
        self.wants_another = !std::mem::take(&mut self.for_another);
    }

    /// It is encoded, and has `bytes`.
    pub(super) fn note_size(&mut self, bytes: u64) {
        self.last_bytes = bytes;
    }

    /// It is on disk, or there was no room for it.
    pub(super) fn end(&mut self, is_stored: bool) {
        (self.is_pending, self.was_given_up, self.ended_at) = (false, !is_stored, None);
    }
}

#[cfg(test)]
mod tests {
    use super::{Allowance, Instant, LOG_BYTES_MIN, LOG_PER_STATE, Snapshots};
    use crate::storage::Room;

    fn take(snapshots: &mut Snapshots, bytes: u64, state_bytes: u64) {
        snapshots.begin(state_bytes);
        snapshots.note_size(bytes);
    }

    #[test]
    fn one_is_taken_when_the_log_has_grown_and_sooner_where_there_is_little_room() {
        let (mut snapshots, mut allowance) = (Snapshots::new(1_000, 0), Allowance::default());
        let due = |snapshots: &mut Snapshots, allowance: &Allowance, bytes| {
            snapshots.is_due(bytes, || 0, allowance, Instant::ZERO)
        };
        assert!(!due(&mut snapshots, &allowance, 999) && due(&mut snapshots, &allowance, 1_000));
        allowance.set(Room { bytes: 310, reserve: 10 });
        assert!(!due(&mut snapshots, &allowance, 299) && due(&mut snapshots, &allowance, 300));
        take(&mut snapshots, 600, 0);
        assert!(!due(&mut snapshots, &allowance, 5_000), "one is under way");
        snapshots.end(true);
        assert!(due(&mut snapshots, &allowance, 300), "it is larger, and lets the log go all the same");
        allowance.set(Room::AMPLE);
        assert!(!due(&mut snapshots, &allowance, 1_199) && due(&mut snapshots, &allowance, 1_200));
    }

    #[test]
    fn a_log_of_what_is_gone_is_cut_early_and_one_of_what_is_held_is_not() {
        const MIB: u64 = 1 << 20;
        let mut snapshots = Snapshots::new(256 * MIB, 0);
        let allowance = Allowance::default();
        // How much is logged before the next one, if the state then has so much of that, or less.
        let mut next = |state_bytes: &dyn Fn(u64) -> u64| {
            let due =
                |log: &u64| snapshots.is_due(log * MIB, || state_bytes(log * MIB), &allowance, Instant::ZERO);
            let log = (1..1_000).find(due).expect("one is due some day");
            let state_bytes = state_bytes(log * MIB);
            // Beside what the state counts there is something in each.
            take(&mut snapshots, state_bytes + MIB, state_bytes);
            snapshots.end(true);
            log
        };
        assert_eq!(next(&|_| 0), LOG_BYTES_MIN / MIB, "nothing is held");
        assert_eq!(next(&|log| log), 256, "all is held");
        assert_eq!(next(&|_| 256 * MIB), 514, "twice the last one, which was large");
        assert_eq!(next(&|_| 10 * MIB), 11 * LOG_PER_STATE, "most of it has gone");
        assert_eq!(next(&|_| 0), LOG_BYTES_MIN / MIB, "all of it");
    }

    #[test]
    fn a_state_of_any_size_costs_a_bounded_part_of_the_log() {
        for state_mib in [0, 1, 5, 50, 500, 5_000_u64] {
            let mut snapshots = Snapshots::new(256 << 20, state_mib << 20);
            let (mut logged, mut written) = (0, 0);
            for _ in 0..20 {
                let due = |log: &u64| {
                    snapshots.is_due(log << 20, || state_mib << 20, &Allowance::default(), Instant::ZERO)
                };
                logged += (1..).find(due).expect("one is due some day");
                written += state_mib;
                take(&mut snapshots, state_mib << 20, state_mib << 20);
                snapshots.end(true);
            }
            let part = if state_mib <= 50 { LOG_PER_STATE } else { 2 };
            assert!(written * part <= logged, "{written} MiB for {logged} of log");
        }
    }

    #[test]
    fn the_second_one_has_a_record_of_its_own_if_nothing_else_is_written() {
        let (mut snapshots, mut allowance) = (Snapshots::new(1_000, 0), Allowance::default());
        allowance.set(Room { bytes: 5, reserve: 10 });
        let at = Instant::from_millis;
        assert!(!snapshots.needs_record(0, &allowance, at(9_000)), "there was no first one");
        take(&mut snapshots, 1, 0);
        snapshots.end(true);
        assert!(
            !snapshots.is_due(0, || 0, &allowance, at(10_000))
                && !snapshots.needs_record(0, &allowance, at(11_999))
        );
        assert!(snapshots.needs_record(0, &allowance, at(12_000)));
        assert!(snapshots.is_due(1, || 0, &allowance, at(12_000)));
        take(&mut snapshots, 1, 0);
        snapshots.end(true);
        assert!(
            !snapshots.is_due(0, || 0, &allowance, at(13_000))
                && !snapshots.needs_record(0, &allowance, at(60_000)),
            "two are enough"
        );
    }

    #[test]
    fn without_room_one_is_taken_now_and_then() {
        let (mut snapshots, mut allowance) = (Snapshots::new(1_000, 0), Allowance::default());
        allowance.set(Room { bytes: 5, reserve: 10 });
        let at = Instant::from_millis;
        assert!(
            !snapshots.is_due(1, || 0, &allowance, at(0))
                && !snapshots.is_due(1, || 0, &allowance, at(1_999))
        );
        assert!(!snapshots.is_due(0, || 0, &allowance, at(2_000)), "nothing new would be in it");
        assert!(snapshots.is_due(1, || 0, &allowance, at(2_000)));
        take(&mut snapshots, 1, 0);
        snapshots.end(false);
        allowance.set(Room::AMPLE);
        assert!(
            !snapshots.is_due(1, || 0, &allowance, at(3_000))
                && !snapshots.is_due(1, || 0, &allowance, at(4_999))
        );
        assert!(snapshots.is_due(1, || 0, &allowance, at(5_000)), "there was no room for the last one");
    }
}
