//! Shard time at this node's replicas, and how far the node's wall clock is ahead of it.

use super::Ownership;
use crate::base::level::Level;
use crate::base::time::{ClockOffset, Instant, WallTime};
use crate::message::Message;
use crate::replication::raft::TICK;
use crate::session::mirror::Pushed;
use std::rc::Rc;

impl Ownership {
    /// The wall clock shows `wall`. A step of the clock is recorded: after all replicas of a shard
    /// were down, its next leader has only its own clock to tell for how long.
    pub fn set_wall(&mut self, now: Instant, wall: WallTime) {
        if now < self.next_look {
            return;
        }
        self.next_look = now + TICK;
        let recorded = self.log.clocks();
        let mut stepped = false;
        let clocks = self.replicas.look_after().map(|(shard, replica)| {
            let before = recorded.get(&shard).copied().unwrap_or_default();
            let offset = replica.look_at_wall(now, wall, before);
            stepped |= offset.is_step_from(before);
            (shard, offset)
        });
        let clocks: Vec<_> = clocks.collect();
        // Before the level rises, a member must be able to go back to the older program.
        if stepped && self.directory.level() >= Level::OWNED_SESSIONS {
            self.log.set_clocks(clocks.into_iter().collect());
        }
    }
}

/// What a replica knows about the time since the last entry.
///
/// A leader counts from the beginning of its term, not from its own entries. Their times are whole
/// milliseconds, and the fractions that are cut off would add up, until the time of a busy shard
/// stood still.
#[derive(Debug, Default)]
pub(super) struct ShardClock {
    /// A shard time, and this node's monotonic time at that moment. `None` until the wall clock was
    /// read.
    known: Option<(WallTime, Instant)>,
    /// Whether this replica leads.
    leads: bool,
}

impl ShardClock {
    /// Shard time, as a leader would put it into an entry. `applied` is the time of the last entry.
    pub(super) fn time(&self, applied: WallTime, now: Instant, wall: WallTime) -> WallTime {
        match self.known {
            Some((time, at)) => applied.max(time + now.saturating_since(at)),
            None => applied.max(wall),
        }
    }

    /// The wall clock shows `wall`, and its recorded offset is `recorded`. Returns its present
    /// offset.
    ///
    /// If the last entry arrived before the node started, nobody knows how much time has passed
    /// since. The wall clock decides until an entry comes.
    pub(super) fn look(
        &mut self,
        applied: WallTime,
        now: Instant,
        wall: WallTime,
        recorded: ClockOffset,
    ) -> ClockOffset {
        self.known.get_or_insert((recorded.time(wall), now));
        ClockOffset::between(wall, self.time(applied, now, wall))
    }

    /// This replica becomes leader.
    pub(super) fn lead(&mut self, applied: WallTime, now: Instant, wall: WallTime) {
        self.known = Some((self.time(applied, now, wall), now));
        self.leads = true;
    }

    /// This replica is not the leader.
    pub(super) fn follow(&mut self) {
        self.leads = false;
    }

    /// An entry was applied, and shard time is now `applied`. The entry arrived at `came_at`;
    /// `None` if that time is unknown.
    pub(super) fn entry(&mut self, came_at: Option<Instant>, applied: WallTime, now: Instant) {
        match came_at {
            Some(came_at) if !self.leads => self.known = Some((applied, came_at)),
            // The leader's own entry, or one of an earlier leader that was ahead.
            _ => self.at_least(applied, now),
        }
    }

    /// The whole state has come from another replica, or from disk.
    pub(super) fn restored(&mut self, applied: WallTime, now: Instant) {
        self.at_least(applied, now);
    }

    fn at_least(&mut self, applied: WallTime, now: Instant) {
        if self.known.is_some_and(|(time, at)| time + now.saturating_since(at) < applied) {
            self.known = Some((applied, now));
        }
    }
}

/// A message with its expiry converted from one clock to another.
pub(super) fn moved(message: Rc<Message>, from: WallTime, to: WallTime) -> Rc<Message> {
    match message.expires_at {
        None => message,
        Some(at) => {
            let mut message = Rc::unwrap_or_clone(message);
            message.expires_at = Some(to + at.saturating_since(from));
            Rc::new(message)
        }
    }
}

/// A pushed item, with its expiry converted to this gateway's clock.
pub(super) fn moved_item(item: Pushed, from: WallTime, to: WallTime) -> Pushed {
    match item {
        Pushed::Message { queued, message } => Pushed::Message { queued, message: moved(message, from, to) },
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::{ClockOffset, Instant, ShardClock, WallTime};

    const WALL: WallTime = WallTime::from_millis(1_000_000);

    fn at_us(us: u64) -> Instant {
        Instant::from_nanos(us * 1_000)
    }

    #[test]
    fn the_time_of_a_busy_shard_passes_as_any_other() {
        let (mut clock, mut applied) = (ShardClock::default(), WallTime::default());
        clock.lead(applied, at_us(0), WALL);
        for number in 1..=10_000 {
            let now = at_us(number * 300);
            applied = clock.time(applied, now, WALL);
            clock.entry(Some(now), applied, now);
        }
        assert_eq!(applied, WallTime::from_millis(1_003_000));
        // A replica that has followed all of it continues from there.
        let mut next = ShardClock::default();
        next.entry(Some(at_us(3_000_500)), applied, at_us(3_000_500));
        next.lead(applied, at_us(4_000_500), WALL);
        assert_eq!(next.time(applied, at_us(4_500_500), WALL), WallTime::from_millis(1_004_500));
    }

    #[test]
    fn a_leader_that_was_behind_counts_on_from_the_entry_that_was_ahead() {
        let mut clock = ShardClock::default();
        clock.lead(WallTime::default(), at_us(0), WALL);
        let ahead = WallTime::from_millis(1_005_000);
        clock.entry(Some(at_us(500)), ahead, at_us(1_000));
        assert_eq!(clock.time(ahead, at_us(1_001_000), WALL), WallTime::from_millis(1_006_000));
    }

    #[test]
    fn after_a_start_the_wall_clock_has_to_do() {
        let (behind, ahead) = (WallTime::from_millis(5), WallTime::from_millis(2_000_000));
        let mut clock = ShardClock::default();
        assert_eq!(clock.time(behind, at_us(0), WALL), WALL);
        let offset = clock.look(behind, at_us(0), WALL, ClockOffset::default());
        assert_eq!(
            (offset, clock.time(behind, at_us(3_000), WALL)),
            (ClockOffset::default(), later(WALL, 3))
        );
        // The clock shows less than when that was written, so time continues from the entry.
        clock.entry(None, ahead, at_us(4_000));
        assert_eq!(clock.time(ahead, at_us(7_000), WALL), later(ahead, 3));
        let offset = clock.look(ahead, at_us(7_000), later(WALL, 7), offset);
        assert_eq!(offset, ClockOffset::between(later(WALL, 7), later(ahead, 3)));
        // The leader is right.
        clock.entry(Some(at_us(7_000)), behind, at_us(8_000));
        assert_eq!(clock.time(behind, at_us(9_000), WALL), later(behind, 2));
        clock.restored(behind, at_us(10_000));
        assert_eq!(clock.time(behind, at_us(10_000), WALL), later(behind, 3), "it knows the time already");
    }

    #[test]
    fn a_wall_clock_that_was_set_does_not_change_shard_time_at_the_next_start() {
        let month = std::time::Duration::from_secs(30 * 86_400);
        let mut clock = ShardClock::default();
        let mut offset = clock.look(WALL, at_us(0), WALL, ClockOffset::default());
        // Another replica leads. Its clock was a month behind as well. Then both are corrected.
        clock.entry(Some(at_us(1_000)), later(WALL, 1), at_us(1_000));
        offset = clock.look(later(WALL, 1), at_us(2_000), later(WALL, 2) + month, offset);
        assert_eq!(offset, ClockOffset::between(WALL + month, WALL));
        let mut next = ShardClock::default();
        next.look(WallTime::default(), at_us(0), later(WALL, 2_000) + month, offset);
        next.restored(later(WALL, 1), at_us(10));
        next.lead(later(WALL, 1), at_us(1_000), WALL);
        assert_eq!(next.time(later(WALL, 1), at_us(1_000), WALL), later(WALL, 2_001));
    }

    fn later(time: WallTime, by_ms: u64) -> WallTime {
        time + std::time::Duration::from_millis(by_ms)
    }
}
