//! The clocks of a node. The monotonic clock may drift from simulated time, and the wall clock may
//! jump.

use crate::time::Instant;

const MILLION: u128 = 1_000_000;

/// The clocks of one node.
#[derive(Clone, Copy, Debug)]
pub struct NodeClock {
    /// The simulator's time when this clock was last restarted or changed its rate.
    world: Instant,
    /// The node's monotonic time at the simulator's time `world`.
    local: Instant,
    ppm: i32,
    wall_ms: i64,
}

impl NodeClock {
    /// A clock whose wall time is `wall_ms` at the start of the run.
    pub fn new(wall_ms: u64) -> Self {
        let wall_ms = i64::try_from(wall_ms).unwrap_or(i64::MAX);
        NodeClock { world: Instant::ZERO, local: Instant::ZERO, ppm: 0, wall_ms }
    }

    /// Restarts the monotonic clock from zero, as happens with a new process.
    pub(crate) fn restart(&mut self, now: Instant) {
        *self = NodeClock { world: now, local: Instant::ZERO, ..*self };
    }

    /// Changes the rate of the monotonic clock.
    pub(crate) fn set_rate(&mut self, now: Instant, ppm: i32) {
        *self = NodeClock { world: now, local: self.local(now), ppm, ..*self };
    }

    /// Steps the wall clock by `by_ms`.
    pub(crate) fn jump(&mut self, by_ms: i64) {
        self.wall_ms = self.wall_ms.saturating_add(by_ms);
    }

    /// The node's monotonic time at the simulator's global time `now`.
    pub fn local(&self, now: Instant) -> Instant {
        let elapsed = u128::from(now.as_nanos().saturating_sub(self.world.as_nanos()));
        Instant::from_nanos(
            self.local.as_nanos().saturating_add(saturating_u64(elapsed * self.rate() / MILLION)),
        )
    }

    /// The simulator's global time at which the node's monotonic clock reaches `local`.
    pub fn world(&self, local: Instant) -> Instant {
        let elapsed = u128::from(local.as_nanos().saturating_sub(self.local.as_nanos()));
        let elapsed = saturating_u64((elapsed * MILLION).div_ceil(self.rate()));
        Instant::from_nanos(self.world.as_nanos().saturating_add(elapsed))
    }

    /// The node's wall-clock time, in milliseconds since 1970.
    pub fn wall(&self, now: Instant) -> u64 {
        let elapsed_ms = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
        u64::try_from(self.wall_ms.saturating_add(elapsed_ms)).unwrap_or(0)
    }

    /// The nanoseconds that pass on the node's clock per million nanoseconds of simulated time. The clock
    /// never runs at less than half speed.
    fn rate(&self) -> u128 {
        u128::try_from(1_000_000 + i64::from(self.ppm)).unwrap_or(0).max(MILLION / 2)
    }
}

fn saturating_u64(nanos: u128) -> u64 {
    u64::try_from(nanos).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{Instant, NodeClock};

    #[test]
    fn a_deadline_is_due_when_its_world_time_has_come() {
        for ppm in [-300_000, -7, 0, 3, 999_999] {
            let mut clock = NodeClock::new(0);
            clock.set_rate(Instant::from_nanos(17), ppm);
            for local in [18, 1_000_003, 77_777_777_777] {
                let local = Instant::from_nanos(local);
                let due = clock.world(local);
                assert!(clock.local(due) >= local, "{ppm} {local:?}");
                let before = Instant::from_nanos(due.as_nanos().saturating_sub(3));
                assert!(clock.local(before) < local, "{ppm} {local:?}");
            }
        }
    }

    #[test]
    fn a_wall_clock_jump_does_not_affect_the_monotonic_clock() {
        let mut clock = NodeClock::new(1_000);
        let now = Instant::from_millis(5);
        clock.jump(-600);
        assert_eq!(clock.wall(now), 405);
        assert_eq!(clock.local(now), now);
        clock.restart(now);
        assert_eq!(clock.local(now), Instant::ZERO);
        assert_eq!(clock.wall(now), 405);
    }
}
