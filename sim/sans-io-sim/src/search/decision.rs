//! Finds the time in a failing run at which the failure became almost inevitable.
//!
//! The run is repeated many times. Each repetition is identical up to a chosen time, and uses other random
//! numbers from then on (see [`SimConfig::reseed`](crate::world::SimConfig::reseed)). The failure is
//! *decided* in the time window after which nearly all repetitions fail. An earlier rise of the failure rate
//! only makes the failure more likely. The window locates random draws, and need not contain the defect.

use super::parallel::in_order;
use crate::rng::mix;
use crate::time::Instant;
use std::fmt;
use std::ops::Range;

/// A failure is decided at a time if at least this percentage of the repetitions that are reseeded then fail.
const DECIDED_PERCENT: usize = 90;
/// The failure rates at the ends of a window are measured again, with new seeds and this many times the
/// repetitions. The first measurements selected the window, so they cannot also confirm it.
const CONFIRMATION_FACTOR: usize = 3;
/// The maximum number of first-pass intervals that are subdivided.
const SUBDIVISIONS_MAX: usize = 3;
/// The largest p-value at which a rise of the failure rate counts as real, and not as sampling noise.
const SIGNIFICANCE_LEVEL: f64 = 0.01;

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

/// The plan for measuring how often a failing run still fails if it is reseeded at various times.
///
/// ```
/// use sans_io_sim::Instant;
/// use sans_io_sim::search::{CausalityConclusion, ReseedSamplingPlan};
///
/// // The failure is rare before 250 ms, and certain afterwards.
/// let fails = |at: Instant, seed: u64| at.as_millis() >= 250 || seed % 10 == 0;
/// let end = Instant::from_millis(1_000);
/// let chances = ReseedSamplingPlan::new(10, 20).measure(end, end, 1, fails, &|| {});
/// let (before, after) = CausalityConclusion::of(&chances).window().unwrap();
/// assert_eq!((before.from.as_millis(), after.from.as_millis()), (240, 250));
/// ```
#[derive(Clone, Copy, Debug)]
pub struct ReseedSamplingPlan {
    intervals: u64,
    runs: usize,
}

impl ReseedSamplingPlan {
    /// Each pass divides its period into `intervals` parts, and repeats the run `runs` times from each
    /// boundary.
    pub const fn new(intervals: u64, runs: usize) -> Self {
        ReseedSamplingPlan { intervals, runs }
    }

    /// The usual total number of repetitions. More are needed if a confirmation moves the window.
    pub const fn expected_runs(self) -> u64 {
        (2 * self.intervals + 1 + 2 * CONFIRMATION_FACTOR as u64) * self.runs as u64
    }

    /// Measures the failure rates of a run that has failed by `until`. The results are sorted by time, and do
    /// not depend on `jobs`, the number of threads.
    ///
    /// The first pass divides the time up to `dense_until`, and also samples `until`. The second pass divides
    /// the interval in which the failure is decided. The ends of the final window are then measured again with
    /// new seeds. `fails(time, seed)` makes one repetition, and `on_run` is called after each.
    pub fn measure(
        self,
        dense_until: Instant,
        until: Instant,
        jobs: usize,
        fails: impl Fn(Instant, u64) -> bool + Sync,
        on_run: &dyn Fn(),
    ) -> Vec<FailureRate> {
        let ReseedSamplingPlan { intervals, runs } = self;
        let measure = |from: Instant, seeds: Range<usize>| {
            let seeds: Vec<u64> = seeds.map(|seed| mix(seed as u64 + 1)).collect();
            let results = in_order(&seeds, jobs, |seed| fails(from, *seed), || true, |_| false, |_| on_run());
            FailureRate { from, failed: results.values().filter(|fails| **fails).count(), runs: seeds.len() }
        };
        let extend = |chances: &mut Vec<FailureRate>, times: &[Instant]| {
            for at in times {
                if let Err(index) = chances.binary_search_by_key(at, |chance| chance.from) {
                    chances.insert(index, measure(*at, 0..runs));
                }
            }
        };
        let coarse = [divide(Instant::ZERO, dense_until, intervals), vec![until]].concat();
        let (mut chances, mut subdivisions) = (Vec::new(), 0);
        extend(&mut chances, &coarse);
        while let Some(index) = last_undecided(&chances) {
            let window = &mut chances[index..=index + 1];
            let (from, until) = (window[0].from, window[1].from);
            if subdivisions < SUBDIVISIONS_MAX && coarse.contains(&from) && coarse.contains(&until) {
                subdivisions += 1;
                extend(&mut chances, &divide(from, until, intervals));
            } else if let Some(chance) = window.iter_mut().find(|chance| chance.runs == runs) {
                *chance = measure(chance.from, runs..(CONFIRMATION_FACTOR + 1) * runs);
            } else {
                break;
            }
        }
        chances
    }
}

/// Divides the time from `from` to `until` into `parts` equal intervals, and returns their boundaries.
fn divide(from: Instant, until: Instant, parts: u64) -> Vec<Instant> {
    let length = u128::from(until.as_nanos() - from.as_nanos());
    let offset = |index: u64| (length * u128::from(index) / u128::from(parts.max(1))) as u64;
    (0..=parts).map(|index| Instant::from_nanos(from.as_nanos() + offset(index))).collect()
}

fn is_decided(chance: &FailureRate) -> bool {
    100 * chance.failed >= DECIDED_PERCENT * chance.runs
}

/// The index of the last measurement whose failure rate is below [`DECIDED_PERCENT`]. `None` if there is no
/// such measurement, or if it is the final one.
fn last_undecided(chances: &[FailureRate]) -> Option<usize> {
    chances.iter().rposition(|chance| !is_decided(chance)).filter(|index| index + 1 < chances.len())
}

/// The conclusion that the failure rates of [`ReseedSamplingPlan::measure`] support. `Display` prints it as a
/// sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CausalityConclusion {
    /// From the second of these consecutive measurements on, at least 90 % of the repetitions fail, and the
    /// rise from the first is significant (Fisher's exact test, p ≤ 0.01).
    Decided(FailureRate, FailureRate),
    /// Like `Decided`, but sampling noise can explain the rise.
    Insignificant(FailureRate, FailureRate),
    /// At least 90 % of the repetitions fail at every sampled time.
    Always,
    /// Fewer than 90 % of the repetitions fail at the last sampled time.
    Never,
}

impl CausalityConclusion {
    /// Draws the conclusion from the failure rates `chances`, which are in chronological order.
    pub fn of(chances: &[FailureRate]) -> Self {
        match last_undecided(chances).map(|index| (chances[index], chances[index + 1])) {
            Some((before, after)) if p_value(before, after) <= SIGNIFICANCE_LEVEL => {
                CausalityConclusion::Decided(before, after)
            }
            Some((before, after)) => CausalityConclusion::Insignificant(before, after),
            None if chances.iter().all(is_decided) => CausalityConclusion::Always,
            None => CausalityConclusion::Never,
        }
    }

    /// The measurements at the ends of the window in which the failure is decided, if there is one.
    pub const fn window(self) -> Option<(FailureRate, FailureRate)> {
        match self {
            CausalityConclusion::Decided(before, after) => Some((before, after)),
            CausalityConclusion::Insignificant(..)
            | CausalityConclusion::Always
            | CausalityConclusion::Never => None,
        }
    }
}

impl fmt::Display for CausalityConclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const NO_WINDOW: &str = "the measurements support no window";
        let rise = |before: &FailureRate, after: &FailureRate| {
            let [from, until] = [before, after].map(|chance| chance.from.as_nanos() as f64 / 1e9);
            format!(
                "between {from:.4} s and {until:.4} s: the failures rise from {} of {} runs to {} of {}",
                before.failed, before.runs, after.failed, after.runs
            )
        };
        match self {
            CausalityConclusion::Decided(before, after) => {
                write!(f, "the failure is decided {}", rise(before, after))
            }
            CausalityConclusion::Insignificant(before, after) => {
                write!(f, "{NO_WINDOW}; sampling noise can explain the change {}", rise(before, after))
            }
            CausalityConclusion::Always => write!(
                f,
                "{NO_WINDOW}: at least {DECIDED_PERCENT} % of the runs fail in this way at every sampled time"
            ),
            CausalityConclusion::Never => write!(
                f,
                "{NO_WINDOW}: fewer than {DECIDED_PERCENT} % of the runs fail in this way, even if they are \
                 reseeded at the last sampled time"
            ),
        }
    }
}

/// Fisher's exact test, one-sided: the probability of seeing at least this many of the failures in the sample
/// `after`, if the samples `before` and `after` have the same true failure rate.
fn p_value(before: FailureRate, after: FailureRate) -> f64 {
    let ln_choose = |n: usize, k: usize| (0..k).map(|i| ((n - i) as f64 / (i + 1) as f64).ln()).sum::<f64>();
    let failed = before.failed + after.failed;
    let all = ln_choose(before.runs + after.runs, failed);
    let splits = after.failed..=failed.min(after.runs);
    splits.map(|late| (ln_choose(after.runs, late) + ln_choose(before.runs, failed - late) - all).exp()).sum()
}

#[cfg(test)]
mod tests {
    use super::{CausalityConclusion, FailureRate, Instant, ReseedSamplingPlan, mix, p_value};

    /// Builds one measurement for each element of `failed`, with that many failures in `runs` repetitions.
    fn chances(runs: usize, failed: &[usize]) -> Vec<FailureRate> {
        (0..)
            .zip(failed)
            .map(|(at, &failed)| FailureRate { from: Instant::from_millis(at), failed, runs })
            .collect()
    }

    #[test]
    fn a_steep_rise_that_leaves_the_failure_open_is_not_blamed() {
        let all = chances(60, &[6, 42, 42, 42, 60, 60]);
        assert_eq!(CausalityConclusion::of(&all), CausalityConclusion::Decided(all[3], all[4]));
        assert_eq!(CausalityConclusion::of(&all[..4]), CausalityConclusion::Never);
    }

    #[test]
    fn a_rise_that_noise_can_explain_is_not_blamed() {
        let few = chances(10, &[6, 10]);
        assert_eq!(CausalityConclusion::of(&few), CausalityConclusion::Insignificant(few[0], few[1]));
        // Of 20 runs, 4 pass. The probability that all 4 are among the first 10 is C(10, 4) / C(20, 4).
        assert!((p_value(few[0], few[1]) - 210.0 / 4845.0).abs() < 1e-9);
        assert_eq!(CausalityConclusion::of(&chances(20, &[19, 18, 20])), CausalityConclusion::Always);
    }

    #[test]
    fn a_window_that_only_the_first_seeds_support_is_not_blamed() {
        // Only the first 20 seeds fail from 100 ms on. All seeds fail from 900 ms on.
        let first: Vec<u64> = (1..=20).map(mix).collect();
        let fails = |at: Instant, seed| at.as_millis() >= if first.contains(&seed) { 100 } else { 900 };
        let end = Instant::from_millis(1_000);
        let chances = ReseedSamplingPlan::new(10, 20).measure(end, end, 1, fails, &|| {});
        let (before, after) = CausalityConclusion::of(&chances).window().expect("the failure is decided");
        assert_eq!((before.failed, before.runs, after.runs, after.from.as_millis()), (0, 60, 60, 900));
    }
}
