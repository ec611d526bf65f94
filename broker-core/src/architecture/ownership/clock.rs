//! Shard time (the clock by which sessions and messages expire) at this node's replicas, and its
//! offset from the node's wall clock.

use super::OwnershipNode;
use crate::architecture::startup_clock::StartupClockReading;
use crate::base::collect::CollectBTree as _;
use crate::base::time::{ClockOffset, Duration, Instant, WallTime};
use crate::gateway::outbound::queue_cache::PushedItem;
use crate::message::Message;
use crate::raft::TICK;
use std::rc::Rc;

impl OwnershipNode {
    /// Handles a wall clock reading, and persists the clock offsets if the clock has stepped. The
    /// offsets are needed after all replicas of a shard were down: each replica then estimates
    /// shard time from its wall clock and its stored offset.
    pub fn set_wall(&mut self, now: Instant, wall: WallTime) {
        if now < self.next_clock_check {
            return;
        }
        self.next_clock_check = now + TICK;
        let recorded = self.log.clocks();
        let mut stepped = false;
        let has_just_restarted = self.clocks.wall.replace((wall, now)).is_none() && self.log.boot_epoch() > 1;
        let startup = &mut self.clocks.startup;
        let clocks = self.replicas.iter_mut_untracked().map(|(shard, replica)| {
            let before = recorded.get(&shard).copied().unwrap_or_default();
            let offset = replica.wall_clock_offset(now, wall, before);
            if has_just_restarted {
                startup.insert(
                    shard,
                    StartupClockReading { started_at: now, first_wall: wall, recorded: before },
                );
            }
            if startup.get(&shard).is_some_and(|clock| clock.is_unset(now, wall, offset.time(wall))) {
                return (shard, before);
            }
            stepped |= offset.is_step_from(before);
            (shard, offset)
        });
        let clocks: Vec<_> = clocks.collect();
        if stepped {
            self.log.set_clocks(clocks.into_iter().collect_btree());
        }
        self.update_agreed_times(now);
    }
}

/// One moment on a replica's two clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockReading {
    /// Shard time, for entries and message expiry.
    pub(super) time: WallTime,
    /// The node's monotonic time, for timeouts.
    pub(super) now: Instant,
}

/// The shard time according to all replicas that this node has reports of.
#[derive(Clone, Copy, Debug)]
pub(super) struct AgreedShardTime {
    pub(super) time: WallTime,
    /// This node's monotonic time at `time`.
    pub(super) at: Instant,
    /// Whether `time` is that of a synchronized replica.
    pub(super) is_measured: bool,
    /// Whether all of these replicas were down, so that `time` depends on wall clocks.
    pub(super) ends_outage: bool,
}

/// A replica's estimate of the current shard time.
///
/// A leader measures time from the start of its term, not from its last entry. Entry timestamps are
/// truncated to milliseconds, so a clock measured from the last entry would stand still whenever
/// entries are less than a millisecond apart.
#[derive(Debug, Default)]
pub(super) struct ShardClock {
    /// The reference point: a shard time, and this node's monotonic time at that moment. `None`
    /// until the wall clock has been read.
    known: Option<(WallTime, Instant)>,
    /// Whether this replica leads.
    leads: bool,
    /// Whether an entry has set the reference point since the replica started. Until then, the
    /// estimate depends on the wall clock.
    is_synchronized: bool,
    /// Replaces an unsynchronized estimate at an election.
    pub(super) agreed: Option<AgreedShardTime>,
}

impl ShardClock {
    /// The current shard time, as a leader would stamp it on an entry. `applied` is the timestamp
    /// of the last applied entry.
    pub(super) fn time(&self, applied: WallTime, now: Instant, wall: WallTime) -> WallTime {
        match self.known {
            Some((time, at)) => applied.max(time + now.saturating_since(at)),
            None => applied.max(wall),
        }
    }

    /// Returns the current offset of the wall clock `wall` from shard time. `recorded` is the
    /// offset stored on disk.
    ///
    /// If the last entry arrived before the node started, its age is unknown. Shard time is then
    /// derived from the wall clock until the next entry arrives.
    pub(super) fn measure_offset(
        &mut self,
        applied: WallTime,
        now: Instant,
        wall: WallTime,
        recorded: ClockOffset,
    ) -> ClockOffset {
        self.known.get_or_insert((recorded.time(wall), now));
        ClockOffset::between(wall, self.time(applied, now, wall))
    }

    /// Discards an estimate from this node's wall clock if the other replicas contradict it. A new leader
    /// calls this before it stamps an entry, because shard time never goes back.
    pub(super) fn adopt_agreed_time(&mut self, applied: WallTime, now: Instant, wall: WallTime) {
        /// The resolution of the recorded clock offset.
        const LEAD_MAX: Duration = Duration::from_millis(100);
        let Some(agreed) = self.agreed.filter(|_| !self.is_synchronized) else { return };
        let (own, others) = (self.time(applied, now, wall), agreed.time + now.saturating_since(agreed.at));
        // Shard time can have fallen behind at a failover that this replica missed.
        if !own.agrees_with(others) || (agreed.is_measured && own > others + LEAD_MAX) {
            self.known = Some((agreed.time, agreed.at));
        }
    }

    /// Whether this replica would be the first leader after an outage of the shard.
    pub(super) fn ends_outage(&self) -> bool {
        !self.is_synchronized && self.agreed.is_some_and(|agreed| agreed.ends_outage)
    }

    /// Anchors the shard's clock to this node's monotonic clock when this replica becomes leader.
    pub(super) fn on_elected(&mut self, applied: WallTime, now: Instant, wall: WallTime) {
        self.known = Some((self.time(applied, now, wall), now));
        self.leads = true;
    }

    /// Records that this replica is not the leader.
    pub(super) fn on_step_down(&mut self) {
        self.leads = false;
    }

    /// Whether the estimate is independent of this node's wall clock.
    pub(super) fn is_synchronized(&self) -> bool {
        self.is_synchronized
    }

    /// Updates the clock after an entry has advanced shard time to `applied`. `arrived_at` is the
    /// entry's arrival time, if known.
    pub(super) fn entry(&mut self, arrived_at: Option<Instant>, applied: WallTime, now: Instant) {
        self.is_synchronized |= arrived_at.is_some();
        match arrived_at {
            Some(arrived_at) if !self.leads => self.known = Some((applied, arrived_at)),
            // On the leader, or if the arrival time is unknown, an entry only moves the clock
            // forward.
            Some(arrived_at) => self.at_least(applied + now.saturating_since(arrived_at), now),
            None => self.at_least(applied, now),
        }
    }

    /// Updates the clock after a snapshot from another replica or from disk was restored.
    pub(super) fn restored(&mut self, applied: WallTime, now: Instant) {
        self.at_least(applied, now);
    }

    fn at_least(&mut self, applied: WallTime, now: Instant) {
        if self.known.is_some_and(|(time, at)| time + now.saturating_since(at) < applied) {
            self.known = Some((applied, now));
        }
    }
}

/// Converts a message's expiry time between two clocks whose current readings are `from` and `to`.
pub(super) fn convert_expiry(message: Rc<Message>, from: WallTime, to: WallTime) -> Rc<Message> {
    match message.expires_at {
        None => message,
        Some(at) => {
            let mut message = Rc::unwrap_or_clone(message);
            message.expires_at = Some(to + at.saturating_since(from));
            Rc::new(message)
        }
    }
}

/// Converts the expiry time of a queue item from the shard leader's clock, which reads `from`, to
/// this gateway's clock, which reads `to`.
pub(super) fn convert_item_expiry(item: PushedItem, from: WallTime, to: WallTime) -> PushedItem {
    match item {
        PushedItem::Message { queued, message } => {
            PushedItem::Message { queued, message: convert_expiry(message, from, to) }
        }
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
    fn busy_shard_clock_does_not_drift() {
        let (mut clock, mut applied) = (ShardClock::default(), WallTime::default());
        clock.on_elected(applied, at_us(0), WALL);
        for number in 1..=10_000 {
            let now = at_us(number * 300);
            applied = clock.time(applied, now, WALL);
            clock.entry(Some(now), applied, now);
        }
        assert_eq!(applied, WallTime::from_millis(1_003_000));
        // A follower that has applied these entries and then becomes leader continues from the same
        // time.
        let mut next = ShardClock::default();
        next.entry(Some(at_us(3_000_500)), applied, at_us(3_000_500));
        next.on_elected(applied, at_us(4_000_500), WALL);
        assert_eq!(next.time(applied, at_us(4_500_500), WALL), WallTime::from_millis(1_004_500));
    }

    #[test]
    fn leader_clock_advances_to_later_entry_timestamp() {
        let mut clock = ShardClock::default();
        clock.on_elected(WallTime::default(), at_us(0), WALL);
        let ahead = WallTime::from_millis(1_005_000);
        clock.entry(Some(at_us(500)), ahead, at_us(1_000));
        assert_eq!(clock.time(ahead, at_us(1_001_000), WALL), WallTime::from_millis(1_006_000));
    }

    #[test]
    fn new_leader_counts_from_the_arrival_of_an_unapplied_entry() {
        let mut clock = ShardClock::default();
        clock.entry(Some(at_us(0)), WALL, at_us(0));
        clock.on_elected(WALL, at_us(1_000_000), WALL);
        let fresh = later(WALL, 5_000);
        clock.entry(Some(at_us(0)), fresh, at_us(1_000_000));
        assert_eq!(clock.time(fresh, at_us(1_000_000), WALL), later(fresh, 1_000));
    }

    #[test]
    fn shard_time_falls_back_to_wall_clock_after_restart() {
        let (behind, ahead) = (WallTime::from_millis(5), WallTime::from_millis(2_000_000));
        let mut clock = ShardClock::default();
        assert_eq!(clock.time(behind, at_us(0), WALL), WALL);
        let offset = clock.measure_offset(behind, at_us(0), WALL, ClockOffset::default());
        assert_eq!(
            (offset, clock.time(behind, at_us(3_000), WALL)),
            (ClockOffset::default(), later(WALL, 3))
        );
        // The wall clock is behind the entry's timestamp, so time continues from the entry.
        clock.entry(None, ahead, at_us(4_000));
        assert_eq!(clock.time(ahead, at_us(7_000), WALL), later(ahead, 3));
        let offset = clock.measure_offset(ahead, at_us(7_000), later(WALL, 7), offset);
        assert_eq!(offset, ClockOffset::between(later(WALL, 7), later(ahead, 3)));
        // A follower adopts the leader's time, even if that moves its clock back.
        clock.entry(Some(at_us(7_000)), behind, at_us(8_000));
        assert_eq!(clock.time(behind, at_us(9_000), WALL), later(behind, 2));
        clock.restored(behind, at_us(10_000));
        assert_eq!(
            clock.time(behind, at_us(10_000), WALL),
            later(behind, 3),
            "a snapshot does not move a known clock back"
        );
    }

    #[test]
    fn wall_clock_step_does_not_change_shard_time_after_restart() {
        let month = std::time::Duration::from_secs(30 * 86_400);
        let mut clock = ShardClock::default();
        let mut offset = clock.measure_offset(WALL, at_us(0), WALL, ClockOffset::default());
        // An entry arrives from a leader whose wall clock is also a month behind. Then this node's
        // wall clock is corrected.
        clock.entry(Some(at_us(1_000)), later(WALL, 1), at_us(1_000));
        offset = clock.measure_offset(later(WALL, 1), at_us(2_000), later(WALL, 2) + month, offset);
        assert_eq!(offset, ClockOffset::between(WALL + month, WALL));
        let mut next = ShardClock::default();
        next.measure_offset(WallTime::default(), at_us(0), later(WALL, 2_000) + month, offset);
        next.restored(later(WALL, 1), at_us(10));
        next.on_elected(later(WALL, 1), at_us(1_000), WALL);
        assert_eq!(next.time(later(WALL, 1), at_us(1_000), WALL), later(WALL, 2_001));
    }

    fn later(time: WallTime, by_ms: u64) -> WallTime {
        time + std::time::Duration::from_millis(by_ms)
    }
}
