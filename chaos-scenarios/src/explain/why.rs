//! Finds the moment that decided a failure of the broker.
//!
//! The failing run is repeated many times. Each repetition is identical up to a chosen moment, and uses other
//! random numbers from then on. The failure is *decided* in the window after which nearly all repetitions
//! fail. An earlier rise only makes the failure more likely.

use super::established::established_at;
use crate::check::case::Case;
use crate::check::trial;
use broker_core::time::Instant;
use sans_io_sim::rng::mix;
use sans_io_sim::search::{self, decisive_window, in_order};
use sim::RunOptions;
use std::ops::Range;

/// The share of failing repetitions from which a failure counts as decided, in percent.
#[doc(hidden)]
pub const DECIDED_PERCENT: usize = 90;
/// The two ends of the window are measured again with this multiple of the repetitions, and with new seeds.
/// The first measurements selected the window, so they cannot also confirm it.
const CONFIRMATION_FACTOR: usize = 3;
const CONFIRMATIONS_MAX: usize = 3;
/// A rise is attributed to sampling noise if noise alone produces it with more than this probability.
const SIGNIFICANCE_LEVEL: f64 = 0.01;

/// How often a run still fails with the same cause if it is reseeded at a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chance {
    /// The moment of the reseeding.
    pub from: Instant,
    /// The number of repetitions that fail.
    pub failed: usize,
    /// The number of repetitions.
    pub runs: usize,
}

/// The result of [`why`].
#[derive(Clone, Debug)]
pub struct Why {
    /// The message of the violation.
    pub because: String,
    /// The time at which the violation is established.
    pub seen_at: Instant,
    /// The chances, in the order of time.
    pub chances: Vec<Chance>,
}

/// Measures when the failure of a run was decided. The first pass divides the time up to the failure into
/// `points` intervals, and the second pass divides the interval in which the failure is decided again. Each
/// moment gets `runs` repetitions, and the ends of the final window get more. `on_run` is called after each.
/// Returns `None` if the run does not fail.
pub fn why(case: &Case, points: u64, runs: usize, jobs: usize, on_run: &dyn Fn()) -> Option<Why> {
    let outcome = case.perform(RunOptions::default());
    let judged = trial::judge(case.story, &case.scenario, &outcome);
    let cause = judged.cause()?;
    let seen_at = established_at(&case.scenario, &outcome.history, &judged);
    let measure = |from: Instant, seeds: Range<usize>| {
        let seeds: Vec<u64> = seeds.map(|seed| mix(seed as u64 + 1)).collect();
        let fails = |seed: &u64| {
            let outcome = case.perform(RunOptions { reseed: Some((from, *seed)), ..RunOptions::default() });
            trial::judge(case.story, &case.scenario, &outcome).causes().contains(&cause)
        };
        let results = in_order(&seeds, jobs, fails, || true, |_| false, |_| on_run());
        Chance { from, failed: results.values().filter(|fails| **fails).count(), runs: seeds.len() }
    };
    let extend = |chances: &mut Vec<Chance>, moments: Vec<Instant>| {
        for at in moments {
            if let Err(index) = chances.binary_search_by_key(&at, |chance| chance.from) {
                chances.insert(index, measure(at, 0..runs));
            }
        }
    };
    // Sample only up to the violation's last cited record: most failures are decided by then.
    let cited = judged.finding().and_then(|finding| finding.because.causes.last());
    let cited_at = cited.map_or(seen_at, |index| outcome.history.records[*index].at.min(seen_at));
    let (mut chances, coarse) =
        (Vec::new(), [divide(Instant::ZERO, cited_at, points), vec![seen_at]].concat());
    extend(&mut chances, coarse.clone());
    // Measuring the window's ends again can move the window. The new one is then refined and measured too.
    for _ in 0..CONFIRMATIONS_MAX {
        let Some(index) = last_undecided(&chances) else { break };
        let (from, until) = (chances[index].from, chances[index + 1].from);
        if coarse.contains(&from) && coarse.contains(&until) {
            extend(&mut chances, divide(from, until, points));
        }
        let Some(index) = last_undecided(&chances) else { break };
        for chance in chances[index..=index + 1].iter_mut().filter(|chance| chance.runs == runs) {
            *chance = measure(chance.from, runs..(CONFIRMATION_FACTOR + 1) * runs);
        }
    }
    let because = judged.finding().map(|finding| finding.because.statement().to_owned());
    Some(Why { because: because.or(judged.crash).unwrap_or_default(), seen_at, chances })
}

/// The number of repetitions that [`why`] makes if its first window is confirmed.
#[doc(hidden)]
pub fn expected_runs(points: u64, runs: usize) -> u64 {
    (2 * points + 1 + 2 * CONFIRMATION_FACTOR as u64) * runs as u64
}

/// The ends of `parts` equal intervals.
fn divide(from: Instant, until: Instant, parts: u64) -> Vec<Instant> {
    let length = u128::from(until.as_nanos() - from.as_nanos());
    let offset = |index: u64| (length * u128::from(index) / u128::from(parts.max(1))) as u64;
    (0..=parts).map(|index| Instant::from_nanos(from.as_nanos() + offset(index))).collect()
}

impl Chance {
    fn is_decided(&self) -> bool {
        100 * self.failed >= DECIDED_PERCENT * self.runs
    }
}

/// The index of the last moment at which the failure is not decided, if a later moment follows.
fn last_undecided(chances: &[Chance]) -> Option<usize> {
    chances.iter().rposition(|chance| !chance.is_decided()).filter(|index| index + 1 < chances.len())
}

/// The statement that the measurements support.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conclusion {
    /// The failure is decided between these adjacent moments.
    Decided(Chance, Chance),
    /// The failure seems to be decided between these moments, but sampling noise can explain the rise.
    Insignificant(Chance, Chance),
    /// The failure is decided at every moment, so it hardly depends on the random numbers.
    Always,
    /// The failure is not decided at the last moment.
    Never,
}

impl Conclusion {
    /// Judges `chances`, which are in the order of time.
    pub fn of(chances: &[Chance]) -> Self {
        match last_undecided(chances).map(|index| (chances[index], chances[index + 1])) {
            Some((before, after)) if p_value(before, after) <= SIGNIFICANCE_LEVEL => {
                Conclusion::Decided(before, after)
            }
            Some((before, after)) => Conclusion::Insignificant(before, after),
            None if chances.iter().all(Chance::is_decided) => Conclusion::Always,
            None => Conclusion::Never,
        }
    }
}

/// Fisher's exact test, one-sided: the probability that `after` gets at least its share of the failures if
/// both moments have the same chance.
fn p_value(before: Chance, after: Chance) -> f64 {
    let ln_choose = |n: usize, k: usize| (0..k).map(|i| ((n - i) as f64 / (i + 1) as f64).ln()).sum::<f64>();
    let failed = before.failed + after.failed;
    let all = ln_choose(before.runs + after.runs, failed);
    let splits = after.failed..=failed.min(after.runs);
    splits.map(|late| (ln_choose(after.runs, late) + ln_choose(before.runs, failed - late) - all).exp()).sum()
}

/// The two adjacent moments between which the chance of failure rises most. `None` if it rises by less than
/// 40 percentage points. The chance may still be far from 100 % after that rise.
pub fn decisive(chances: &[Chance]) -> Option<(Chance, Chance)> {
    let convert = |chance: &Chance| search::Chance::new(to_engine(chance.from), chance.failed, chance.runs);
    let (before, after) = decisive_window(&chances.iter().map(convert).collect::<Vec<_>>())?;
    Some((from_engine(before), from_engine(after)))
}

fn to_engine(at: Instant) -> sans_io_sim::Instant {
    sans_io_sim::Instant::from_nanos(at.as_nanos())
}

fn from_engine(chance: search::Chance) -> Chance {
    Chance { from: Instant::from_nanos(chance.from.as_nanos()), failed: chance.failed, runs: chance.runs }
}

#[cfg(test)]
mod tests {
    use super::{Chance, Conclusion, Instant, p_value};

    /// One moment for each number of failures among `runs` repetitions.
    fn chances(runs: usize, failed: &[usize]) -> Vec<Chance> {
        (0..)
            .zip(failed)
            .map(|(at, &failed)| Chance { from: Instant::from_millis(at), failed, runs })
            .collect()
    }

    #[test]
    fn a_steep_rise_that_leaves_the_failure_open_is_not_blamed() {
        let all = chances(60, &[6, 42, 42, 42, 60, 60]);
        assert_eq!(Conclusion::of(&all), Conclusion::Decided(all[3], all[4]));
        assert_eq!(Conclusion::of(&all[..4]), Conclusion::Never);
    }

    #[test]
    fn a_rise_that_noise_can_explain_is_not_blamed() {
        let few = chances(10, &[6, 10]);
        assert_eq!(Conclusion::of(&few), Conclusion::Insignificant(few[0], few[1]));
        // All 4 passes fall among 10 of 20 repetitions in C(10, 4) of C(20, 4) cases.
        assert!((p_value(few[0], few[1]) - 210.0 / 4845.0).abs() < 1e-9);
        assert_eq!(Conclusion::of(&chances(20, &[19, 18, 20])), Conclusion::Always);
    }
}
