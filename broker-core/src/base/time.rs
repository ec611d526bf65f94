//! Time types that the driver passes to the core, which never reads a clock.
//!
//! Unlike std's `Instant`, these can be constructed from numbers, so runs can be simulated and
//! replayed. [`Instant`] is monotonic and valid only until the node restarts. [`WallTime`] is for
//! deadlines that must survive a restart (session and message expiry).

use serde::{Deserialize, Serialize};
use std::ops::Add;
pub use std::time::Duration;

/// Clocks that differ by at most this much agree on a downtime.
pub(crate) const CLOCK_TOLERANCE: Duration = Duration::from_secs(10);

/// For this long after a restart, a step of the wall clock counts as the correction of a clock that stood
/// still while the host was off.
pub(crate) const CORRECTION_WINDOW: Duration = Duration::from_secs(1_800);

/// A point in monotonic time: nanoseconds since an origin that the driver chose at node startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Instant(u64);

impl Instant {
    /// The start of monotonic time, which the runtime or simulator chooses at node startup.
    pub const ZERO: Instant = Instant(0);

    /// `nanos` nanoseconds after the origin.
    pub const fn from_nanos(nanos: u64) -> Self {
        Instant(nanos)
    }

    /// `millis` milliseconds after the origin.
    pub const fn from_millis(millis: u64) -> Self {
        Instant(millis * 1_000_000)
    }

    /// Nanoseconds since the origin.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Whole milliseconds since the origin.
    pub const fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }

    /// The time from `earlier` to `self`, zero if `earlier` is later.
    pub const fn saturating_since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The instant `span` earlier, or zero.
    pub(crate) fn saturating_sub(self, span: Duration) -> Instant {
        Instant(self.0.saturating_sub(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    /// Saturates at the maximum, about 584 years after the origin.
    fn add(self, rhs: Duration) -> Instant {
        Instant(self.0.saturating_add(u64::try_from(rhs.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// A reading of a wall clock, or a time derived from one: milliseconds since 1970-01-01T00:00:00Z.
///
/// Stored in log entries and snapshots. Because the system clock can be stepped, the core derives
/// its time from the wall clock at startup plus the elapsed monotonic time. [`ClockOffset`] tracks
/// the difference from the current wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WallTime(u64);

impl WallTime {
    /// `millis` milliseconds after 1970-01-01T00:00:00Z.
    pub const fn from_millis(millis: u64) -> Self {
        WallTime(millis)
    }

    /// Milliseconds since 1970-01-01T00:00:00Z.
    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// The time from `earlier` to `self`, zero if `earlier` is later.
    pub const fn saturating_since(self, earlier: WallTime) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    /// Whether the two times are within [`CLOCK_TOLERANCE`].
    pub(crate) fn agrees_with(self, other: WallTime) -> bool {
        Duration::from_millis(self.0.abs_diff(other.0)) <= CLOCK_TOLERANCE
    }

    /// The time `span` earlier, or zero.
    pub(crate) fn saturating_sub(self, span: Duration) -> WallTime {
        WallTime(self.0.saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
    }
}

impl Add<Duration> for WallTime {
    type Output = WallTime;

    fn add(self, rhs: Duration) -> WallTime {
        WallTime(self.0.saturating_add(u64::try_from(rhs.as_millis()).unwrap_or(u64::MAX)))
    }
}

/// A node's wall clock minus shard time, in milliseconds. Negative if the wall clock is behind.
///
/// *Shard time* is the clock for session and message expiry. It advances with the monotonic clock,
/// so the offset is constant until the wall clock is stepped. After a restart, the offset converts
/// the wall clock to shard time, which gives the node's downtime. Comparing the wall clock directly
/// with the last entry's timestamp would not work: shard time may have started from a clock that
/// was wrong by months and has been corrected since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClockOffset(i64);

impl ClockOffset {
    /// Minimum change of the offset that counts as a clock step and is logged. Smaller corrections
    /// are usually slewed instead of stepped.
    const STEP_MS: u64 = 100;

    /// The offset of a clock that reads `wall` at shard time `time`.
    pub(crate) fn between(wall: WallTime, time: WallTime) -> Self {
        let signed = |at: WallTime| i64::try_from(at.0).unwrap_or(i64::MAX);
        ClockOffset(signed(wall).saturating_sub(signed(time)))
    }

    /// The shard time at which the clock reads `wall`, assuming that it has not been stepped.
    pub(crate) fn time(self, wall: WallTime) -> WallTime {
        let wall = i64::try_from(wall.0).unwrap_or(i64::MAX);
        WallTime(u64::try_from(wall.saturating_sub(self.0)).unwrap_or(0))
    }

    /// The clock's reading at shard time `time`. The inverse of [`ClockOffset::time`].
    pub(crate) fn wall(self, time: WallTime) -> WallTime {
        WallTime(time.0.saturating_add_signed(self.0))
    }

    /// The shard time at node startup, including the downtime, given the last entry's time `last`
    /// and the clock reading `wall`. If the clock went backwards, the downtime counts as zero.
    pub(crate) fn time_at_start(self, last: WallTime, wall: WallTime) -> WallTime {
        last.max(self.time(wall))
    }

    /// Whether the change from the offset `before` is large enough to count as a clock step.
    pub(crate) fn is_step_from(self, before: ClockOffset) -> bool {
        self.0.abs_diff(before.0) >= Self::STEP_MS
    }
}

#[cfg(test)]
mod tests {
    use super::{ClockOffset, Duration, WallTime};

    const TRUE_TIME: WallTime = WallTime::from_millis(1_800_000_000_000);
    const MONTH: i64 = 30 * 86_400_000;

    fn wrong(by_ms: i64) -> WallTime {
        WallTime::from_millis(TRUE_TIME.as_millis().checked_add_signed(by_ms).expect("after 1970"))
    }

    /// Returns the downtime that a node computes after being down for two seconds. `wrong_by_ms`
    /// holds the clock error at first startup and after each step while the node runs.
    /// `at_start_ms` is the clock error at the restart.
    fn computed_downtime_ms(wrong_by_ms: &[i64], at_start_ms: i64) -> u64 {
        let began = ClockOffset::default().time_at_start(WallTime::default(), wrong(wrong_by_ms[0]));
        let mut recorded = ClockOffset::default();
        for (second, by_ms) in (1..).zip(wrong_by_ms) {
            let passed = Duration::from_secs(second);
            let offset = ClockOffset::between(wrong(*by_ms) + passed, began + passed);
            if offset.is_step_from(recorded) {
                recorded = offset;
            }
        }
        let ran = Duration::from_secs(wrong_by_ms.len() as u64);
        let last = began + ran;
        let time = recorded.time_at_start(last, wrong(at_start_ms) + ran + Duration::from_secs(2));
        time.saturating_since(last).as_millis() as u64
    }

    #[test]
    fn downtime_is_correct_despite_earlier_clock_steps() {
        for set in [&[0][..], &[-MONTH, 0], &[MONTH, 0], &[-MONTH, MONTH, -5_000, 0], &[0, MONTH, 0]] {
            assert_eq!(computed_downtime_ms(set, 0), 2_000, "{set:?}");
        }
        assert_eq!(computed_downtime_ms(&[-MONTH], -MONTH), 2_000, "wrong all the time");
    }

    #[test]
    fn downtime_is_zero_if_clock_went_backwards() {
        for set in [&[0][..], &[MONTH, 0], &[-MONTH, 0]] {
            assert_eq!(computed_downtime_ms(set, -MONTH), 0, "{set:?}");
        }
    }

    #[test]
    fn small_correction_is_not_a_clock_step() {
        let offset = |ms| ClockOffset::between(wrong(ms), TRUE_TIME);
        assert!(!offset(99).is_step_from(offset(0)) && !offset(0).is_step_from(offset(99)));
        assert!(offset(100).is_step_from(offset(0)) && offset(-50).is_step_from(offset(50)));
    }

    #[test]
    fn offset_saturates_at_extreme_times() {
        let (first, last) = (WallTime::from_millis(0), WallTime::from_millis(u64::MAX));
        let most = ClockOffset::between(last, first);
        assert_eq!(most.time(first), first);
        assert_eq!(ClockOffset::between(first, last).time(last).as_millis(), i64::MAX as u64);
    }
}
