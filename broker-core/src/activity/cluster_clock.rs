//! Cluster time: a monotonic clock that is set to the median of the members' wall clocks. See
//! `docs/internals/time.md`.
//!
//! A wrong clock on a minority does not move the median. If the median moves, all recorded times move with
//! it, so their ages stay the same.

use crate::base::ids::NodeId;
use crate::base::time::{CORRECTION_WINDOW, Duration, Instant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A smaller difference is drift or a measurement error, and moves no records.
const STEP_MS_MIN: u64 = 1_000;
/// Members whose cluster times differ by more than this do not exchange records.
const DIFFERENCE_MS_MAX: u64 = 5_000;
/// The clock of an unreachable member counts for this long, so that a restart does not move the median.
const READING_AGE_MAX: Duration = Duration::from_secs(600);
/// A wall clock before 2020 has never been set.
const PLAUSIBLE_MS_MIN: u64 = 1_577_836_800_000;

/// A member's wall clock, as known to the sender.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ClockSample {
    node: NodeId,
    /// The Unix time, extrapolated to the moment of sending.
    wall_ms: u64,
    /// The time since the clock was read.
    age_ms: u64,
}

/// One node's cluster time.
#[derive(Debug, Default)]
pub struct ClusterClock {
    own: NodeId,
    time: ClockAnchor,
    /// The wall clocks of the other members, each with its age when it was received.
    peers: BTreeMap<NodeId, (ClockAnchor, Duration)>,
    restart: Option<RestartBoundary>,
    steps: u64,
}

/// A clock that read `ms` at the monotonic time `at`.
#[derive(Clone, Copy, Debug, Default)]
struct ClockAnchor {
    ms: u64,
    at: Instant,
}

/// Separates the records of the previous process from the new ones. A step soon after a restart corrects a
/// clock that only the new ones were dated by.
#[derive(Clone, Copy, Debug)]
struct RestartBoundary {
    started: ClockAnchor,
    /// The time after the newest loaded record, as it was stored.
    loaded_end_ms: u64,
}

/// Converts the recorded times when cluster time is stepped.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockStep {
    pub(super) by_ms: i64,
    /// The times before this one move by `older_by_ms` instead.
    from_ms: u64,
    older_by_ms: i64,
}

impl ClusterClock {
    pub(crate) fn new(own: NodeId, now: Instant, wall_ms: u64) -> Self {
        ClusterClock { own, time: ClockAnchor { ms: wall_ms, at: now }, ..ClusterClock::default() }
    }

    /// The cluster time, in Unix milliseconds.
    #[inline]
    pub fn now_ms(&self, now: Instant) -> u64 {
        self.time.ms_at(now)
    }

    /// The number of steps so far. Times from before a step cannot be compared with later ones.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// Whether a member whose cluster time is `other_ms` can merge this node's records.
    pub fn agrees_with(&self, now: Instant, other_ms: u64) -> bool {
        self.now_ms(now).abs_diff(other_ms) <= DIFFERENCE_MS_MAX
    }

    /// All known wall clocks, given that this node's reads `wall_ms`. The others are relayed, so that both
    /// ends of a broken link compute the same median.
    pub fn samples(&self, now: Instant, wall_ms: u64) -> Vec<ClockSample> {
        let wall_ms = if wall_ms < PLAUSIBLE_MS_MIN { self.now_ms(now) } else { wall_ms };
        let peers = self.peers.iter().filter_map(|(&node, (reading, age))| {
            let age = *age + now.saturating_since(reading.at);
            (age < READING_AGE_MAX).then(|| ClockSample {
                node,
                wall_ms: reading.ms_at(now),
                age_ms: age.as_millis() as u64,
            })
        });
        peers.chain([ClockSample { node: self.own, wall_ms, age_ms: 0 }]).collect()
    }

    /// Merges another member's [samples](Self::samples), which were requested at `asked_at`.
    pub fn merge(&mut self, samples: &[ClockSample], asked_at: Instant, now: Instant) {
        let round_trip = now.saturating_since(asked_at);
        for sample in samples.iter().filter(|sample| sample.node != self.own) {
            let (known, age) =
                (self.peers.get(&sample.node), Duration::from_millis(sample.age_ms) + round_trip);
            if known.is_some_and(|(reading, known_age)| *known_age + now.saturating_since(reading.at) < age) {
                continue;
            }
            // The sample is from some moment of the round trip, so a slow response refutes no estimate.
            let expected_ms = known.map_or(self.time, |(reading, _)| *reading).ms_at(now);
            let ms = expected_ms
                .clamp(sample.wall_ms, sample.wall_ms.saturating_add(round_trip.as_millis() as u64));
            self.peers.insert(sample.node, (ClockAnchor { ms, at: now }, age));
        }
    }

    /// Continues after the records of the previous process, of which the newest has the time `newest_ms`.
    pub(super) fn resume(&mut self, now: Instant, newest_ms: u64) {
        let loaded_end_ms = newest_ms.saturating_add(1);
        self.time = ClockAnchor { ms: self.now_ms(now).max(loaded_end_ms), at: now };
        self.restart = Some(RestartBoundary { started: self.time, loaded_end_ms });
    }

    /// The median of the wall clocks, if those of a majority of the `members` are known. Of two middle values
    /// it is the earlier one, which ends no ban early.
    pub(super) fn median_ms(&self, now: Instant, wall_ms: u64, members: usize) -> Option<u64> {
        let mut clocks = Vec::from_iter(self.samples(now, wall_ms).iter().map(|sample| sample.wall_ms));
        if 2 * clocks.len() <= members {
            return None;
        }
        clocks.sort_unstable();
        let plausible = &clocks[clocks.iter().position(|ms| *ms >= PLAUSIBLE_MS_MIN).unwrap_or(0)..];
        let median_ms = plausible[(plausible.len() - 1) / 2];
        // The own clock has no measurement error.
        Some(if median_ms.abs_diff(wall_ms) < STEP_MS_MIN / 2 { wall_ms } else { median_ms })
    }

    /// Sets the clock, and returns the step if the records must move.
    pub(super) fn set(&mut self, now: Instant, ms: u64) -> Option<ClockStep> {
        let by_ms = ms.wrapping_sub(self.now_ms(now)).cast_signed();
        self.time = ClockAnchor { ms, at: now };
        if by_ms.unsigned_abs() < STEP_MS_MIN {
            return None;
        }
        self.steps += 1;
        self.restart.take_if(|restart| now.saturating_since(restart.started.at) >= CORRECTION_WINDOW);
        let Some(RestartBoundary { started, loaded_end_ms }) = &mut self.restart else {
            return Some(ClockStep { by_ms, from_ms: 0, older_by_ms: 0 });
        };
        let from_ms = started.ms;
        started.ms = from_ms.saturating_add_signed(by_ms);
        // The loaded records move only as far as needed to precede the start, and return when they can.
        let older_by_ms =
            started.ms.min(*loaded_end_ms).wrapping_sub(from_ms.min(*loaded_end_ms)).cast_signed();
        Some(ClockStep { by_ms, from_ms, older_by_ms })
    }
}

impl ClockAnchor {
    #[inline]
    fn ms_at(self, now: Instant) -> u64 {
        self.ms.saturating_add(now.as_millis()).saturating_sub(self.at.as_millis())
    }
}

impl ClockStep {
    /// Converts a time. The value 0 stands for an unknown time, and stays.
    pub(super) fn apply(self, time_ms: &mut u64) {
        let moved = |ms: u64, by_ms| ms.saturating_add_signed(by_ms).max(1);
        *time_ms = match *time_ms {
            0 => 0,
            ms if ms >= self.from_ms => moved(ms, self.by_ms),
            ms => moved(ms, self.older_by_ms).min(moved(self.from_ms, self.by_ms)),
        };
    }
}
