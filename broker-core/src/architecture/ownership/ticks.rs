//! Schedules a member's periodic tick.
//!
//! Leaders send heartbeats on every second tick. While the node is idle, the tick in between is
//! merged into the next one, which halves the number of wake-ups.

use crate::base::time::Instant;
use crate::raft::TICK;

/// The time that has elapsed since the last processed tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ElapsedTicks {
    /// The number of ticks: 1, or 2 if a tick was skipped.
    pub(super) ticks: u32,
    /// Whether leaders send heartbeats on this tick.
    pub(super) beats: bool,
}

/// The tick schedule of a member.
#[derive(Debug)]
pub(super) struct TickSchedule {
    next: Instant,
    /// Whether leaders send heartbeats on the next tick.
    beats: bool,
    /// The deadline of the skipped tick, if one is merged into the next.
    skipped: Option<Instant>,
}

impl TickSchedule {
    pub(super) fn new(now: Instant) -> Self {
        TickSchedule { next: now + TICK, beats: true, skipped: None }
    }

    pub(super) fn next(&self) -> Instant {
        self.next
    }

    /// Returns the elapsed ticks if the deadline has passed. Lateness adds no ticks: a node that
    /// was paused must not mistake its own pause for a leader failure.
    pub(super) fn poll(&mut self, now: Instant) -> Option<ElapsedTicks> {
        if self.next > now {
            return None;
        }
        let ticks = if self.skipped.take().is_some() { 2 } else { 1 };
        let elapsed = ElapsedTicks { ticks, beats: self.beats };
        (self.next, self.beats) = (now + TICK, !self.beats);
        Some(elapsed)
    }

    /// Skips the next tick unless it carries heartbeats. Called when the node is idle.
    pub(super) fn skip_idle_tick(&mut self) {
        if !self.beats {
            self.skipped = Some(self.next);
            (self.next, self.beats) = (self.next + TICK, true);
        }
    }

    /// Reinstates the skipped tick, if its deadline has not passed yet.
    pub(super) fn restore_skipped_tick(&mut self, now: Instant) {
        if let Some(skipped) = self.skipped.take().filter(|skipped| *skipped > now) {
            (self.next, self.beats) = (skipped, false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ElapsedTicks, Instant, TICK, TickSchedule};

    const SINGLE: ElapsedTicks = ElapsedTicks { ticks: 1, beats: false };
    const WITH_HEARTBEATS: ElapsedTicks = ElapsedTicks { ticks: 1, beats: true };

    fn at(ticks: u32) -> Instant {
        Instant::from_nanos(0) + TICK * ticks
    }

    #[test]
    fn heartbeat_interval_is_unchanged_by_skipped_ticks() {
        let mut ticks = TickSchedule::new(at(0));
        assert_eq!(ticks.poll(at(0)), None);
        assert_eq!(ticks.poll(at(1)), Some(WITH_HEARTBEATS));
        assert_eq!(ticks.poll(at(2)), Some(SINGLE));
        ticks.skip_idle_tick();
        assert_eq!(ticks.poll(at(3)), Some(WITH_HEARTBEATS));
        ticks.skip_idle_tick();
        assert_eq!((ticks.next(), ticks.poll(at(4))), (at(5), None));
        assert_eq!(ticks.poll(at(5)), Some(ElapsedTicks { ticks: 2, beats: true }));
        assert_eq!(ticks.poll(at(6)), Some(SINGLE));
    }

    #[test]
    fn skipped_tick_is_restored_only_before_its_deadline() {
        for late in [false, true] {
            let mut ticks = TickSchedule::new(at(0));
            ticks.poll(at(1));
            ticks.skip_idle_tick();
            ticks.restore_skipped_tick(at(if late { 2 } else { 1 }));
            assert_eq!(ticks.poll(at(2)), (!late).then_some(SINGLE));
            assert_eq!(ticks.poll(at(3)), Some(WITH_HEARTBEATS));
            assert_eq!(ticks.poll(at(4)), Some(SINGLE));
        }
    }
}
