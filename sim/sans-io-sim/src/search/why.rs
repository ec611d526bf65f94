//! Measures where the failure rate of reseeded repetitions of a run rises most steeply.
//!
//! The steepest rise can be far from the event that decides the failure.
//! [`SamplingPlan`](super::SamplingPlan) finds that event, and campaigns use it.

use super::parallel::in_order;
use crate::rng::mix;
use crate::time::Instant;
use std::cmp::Reverse;

/// How often a failing run still fails if its random number generator is reseeded at a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailureRate {
    /// The simulated time at which the run's random numbers are reseeded.
    pub from: Instant,
    /// The number of repetitions that fail.
    pub failed: usize,
    /// The number of repetitions.
    pub runs: usize,
}

impl FailureRate {
    /// `failed` of `runs` repetitions fail if they are reseeded at `from`.
    pub const fn new(from: Instant, failed: usize, runs: usize) -> Self {
        FailureRate { from, failed, runs }
    }
}

/// Measures how often a run that fails at `until` still fails if it is reseeded at various earlier times. The
/// results are sorted by time, and do not depend on `jobs`, the number of threads.
///
/// The first pass divides the time up to `until` into `intervals` parts, and the second pass divides the
/// part with the steepest rise again. Each moment gets `runs` repetitions. `fails(moment, seed)` makes one
/// repetition, and `on_run` is called after each.
///
/// ```
/// use sans_io_sim::Instant;
/// use sans_io_sim::search::{decisive_window, failure_chances};
///
/// // The failure is rare before 250 ms, and certain afterwards.
/// let fails = |moment: Instant, seed: u64| moment.as_millis() >= 250 || seed % 10 == 0;
/// let chances = failure_chances(Instant::from_millis(1_000), 10, 20, 1, fails, &|| {});
/// let (before, after) = decisive_window(&chances).unwrap();
/// assert_eq!((before.from.as_millis(), after.from.as_millis()), (240, 250));
/// ```
pub fn failure_chances(
    until: Instant,
    intervals: u64,
    runs: usize,
    jobs: usize,
    fails: impl Fn(Instant, u64) -> bool + Sync,
    on_run: &dyn Fn(),
) -> Vec<FailureRate> {
    let measure = |from: Instant, until: Instant| -> Vec<FailureRate> {
        let moments = divide(from, until, intervals).into_iter();
        let seeds = (1..=runs as u64).map(mix);
        let reseeds: Vec<(Instant, u64)> =
            moments.clone().flat_map(|moment| seeds.clone().map(move |seed| (moment, seed))).collect();
        let failed =
            in_order(&reseeds, jobs, |&(at, seed)| fails(at, seed), || true, |_| false, |_| on_run());
        let count = |index: usize| (index * runs..(index + 1) * runs).filter(|run| failed[run]).count();
        moments.enumerate().map(|(index, from)| FailureRate { from, failed: count(index), runs }).collect()
    };
    let mut chances = measure(Instant::ZERO, until);
    if let Some((before, after)) = steepest_rise(&chances) {
        chances.extend(measure(before.from, after.from));
        chances.sort_by_key(|chance| chance.from);
        chances.dedup_by_key(|chance| chance.from);
    }
    chances
}

/// Divides the time from `from` to `until` into `parts` equal intervals, and returns their boundaries.
pub(super) fn divide(from: Instant, until: Instant, parts: u64) -> Vec<Instant> {
    let length = u128::from(until.as_nanos() - from.as_nanos());
    let offset = |index: u64| (length * u128::from(index) / u128::from(parts.max(1))) as u64;
    (0..=parts).map(|index| Instant::from_nanos(from.as_nanos() + offset(index))).collect()
}

/// The two consecutive reseeding times between which the failure rate rises most. `None` if it rises by less
/// than 40 percentage points. The rate may still be far from 100 % after that rise; see
/// [`CausalityConclusion`](super::CausalityConclusion) for the window in which a failure is decided.
pub fn decisive_window(chances: &[FailureRate]) -> Option<(FailureRate, FailureRate)> {
    steepest_rise(chances).filter(|(before, after)| 5 * (after.failed - before.failed) >= 2 * after.runs)
}

/// The two consecutive samples between which the failure rate rises most. On a tie, the earliest pair.
fn steepest_rise(chances: &[FailureRate]) -> Option<(FailureRate, FailureRate)> {
    let pairs = chances.windows(2).map(|pair| (pair[0], pair[1]));
    let rising = pairs.filter(|(before, after)| after.failed > before.failed);
    rising.min_by_key(|(before, after)| Reverse(after.failed - before.failed))
}

#[cfg(test)]
mod tests {
    use super::{Instant, decisive_window, failure_chances};

    const UNTIL: Instant = Instant::from_millis(1_000);

    #[test]
    fn a_gradual_rise_has_no_decisive_window() {
        let fails = |moment: Instant, seed: u64| seed % 1_000 < moment.as_millis();
        let chances = failure_chances(UNTIL, 10, 50, 1, fails, &|| {});
        assert_eq!((chances[0].failed, chances[chances.len() - 1].failed), (0, 50));
        assert_eq!(decisive_window(&chances), None);
        assert_eq!(chances, failure_chances(UNTIL, 10, 50, 3, fails, &|| {}));
    }

    #[test]
    fn a_certain_failure_needs_only_one_pass() {
        let chances = failure_chances(UNTIL, 4, 3, 2, |_, _| true, &|| {});
        let moments: Vec<u64> = chances.iter().map(|chance| chance.from.as_millis()).collect();
        assert_eq!(moments, [0, 250, 500, 750, 1_000]);
    }
}
