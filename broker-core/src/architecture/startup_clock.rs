//! The wall clock of a restarted node, which may not have been set yet. See `docs/internals/time.md`.

use crate::base::time::{CLOCK_TOLERANCE, CORRECTION_WINDOW, ClockOffset, Instant, WallTime};

/// The first reading of the wall clock after a restart, and a shard's clock offset from before the restart.
#[derive(Clone, Copy, Debug)]
pub(super) struct StartupClockReading {
    pub(super) started_at: Instant,
    pub(super) first_wall: WallTime,
    pub(super) recorded: ClockOffset,
}

impl StartupClockReading {
    /// The shard time if the wall clock, which reads `wall`, is right now and was right before the restart.
    pub(super) fn time_by_wall(self, wall: WallTime) -> WallTime {
        self.recorded.time(wall)
    }

    /// Whether the host has booted in the past and is still expected to correct its clock. The offset of
    /// such a clock is not recorded: after another restart, its whole error would count as downtime.
    pub(super) fn is_unset(self, now: Instant, wall: WallTime, shard_time: WallTime) -> bool {
        let uptime = now.saturating_since(self.started_at);
        uptime < CORRECTION_WINDOW
            && self.time_by_wall(wall) + CLOCK_TOLERANCE < shard_time
            && wall.agrees_with(self.first_wall + uptime)
    }
}
