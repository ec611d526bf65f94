//! Finds the time in a failing run at which the failure became almost inevitable.
//!
//! The run is repeated many times. Each repetition is identical up to a chosen time, and is then reseeded, so
//! that it continues with other random numbers. The failure is *decided* in the time window after which
//! nearly all repetitions fail. An earlier rise of the failure rate only makes the failure more likely.

use super::established::established_at;
use crate::check::case::Case;
use crate::check::trial;
use broker_core::time::Instant;
use sans_io_sim::rng::mix;
use sans_io_sim::search::{self, decisive_window, in_order};
use sim::RunOptions;
use std::ops::Range;

/// A failure counts as inevitable (*decided*) at a given time if at least this percentage of the repetitions
/// that are reseeded at that time still fail.
#[doc(hidden)]
pub const DECIDED_PERCENT: usize = 90;
/// Once the time window in which a failure becomes inevitable is found, the failure rates at its two ends are
/// measured again, with new seeds and this many times the repetitions. The first measurements selected the
/// window, so they cannot also confirm it.
const CONFIRMATION_FACTOR: usize = 3;
const CONFIRMATIONS_MAX: usize = 3;
/// The largest p-value at which a rise of the failure rate counts as real, and not as sampling noise.
const SIGNIFICANCE_LEVEL: f64 = 0.01;

/// A measured failure rate: how often a failing run still fails for the same cause if it is repeated with
/// other random numbers from a given time on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chance {
    /// The simulated time from which the repetitions of the run use other random numbers.
    pub from: Instant,
    /// The number of reseeded repetitions of the run that still fail.
    pub failed: usize,
    /// The total number of reseeded repetitions of the run.
    pub runs: usize,
}

/// The result of [`why`].
#[derive(Clone, Debug)]
pub struct Why {
    /// The message of the violation.
    pub because: String,
    /// The earliest time at which the run's history proves the violation.
    pub seen_at: Instant,
    /// The failure rate for each time at which the run was reseeded, in chronological order.
    pub chances: Vec<Chance>,
}

/// Measures when the failure of a run became almost inevitable, by repeating the run with other random
/// numbers from various times on. The first pass divides the time up to the failure into `points` intervals.
/// The second pass subdivides the interval in which the failure becomes inevitable. Each sampled time gets
/// `runs` repetitions, and the ends of the final interval get more. Calls `on_run` after each repetition.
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
    // Sample densely only up to the last history record that the violation cites: most failures are
    // inevitable by then.
    let cited = judged.finding().and_then(|finding| finding.because.causes.last());
    let cited_at = cited.map_or(seen_at, |index| outcome.history.records[*index].at.min(seen_at));
    let (mut chances, coarse) =
        (Vec::new(), [divide(Instant::ZERO, cited_at, points), vec![seen_at]].concat());
    extend(&mut chances, coarse.clone());
    // Confirm the time window in which the failure becomes inevitable, by measuring its ends again. If the
    // new measurements move the window, refine and confirm the new window too.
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

/// The number of repetitions of the run that [`why`] makes, unless its confirming measurements contradict the
/// first ones.
#[doc(hidden)]
pub fn expected_runs(points: u64, runs: usize) -> u64 {
    (2 * points + 1 + 2 * CONFIRMATION_FACTOR as u64) * runs as u64
}

/// Divides the time from `from` to `until` into `parts` equal intervals, and returns their boundaries.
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

/// The index of the last measurement whose failure rate is below [`DECIDED_PERCENT`]. `None` if there is no
/// such measurement, or if it is the final one.
fn last_undecided(chances: &[Chance]) -> Option<usize> {
    chances.iter().rposition(|chance| !chance.is_decided()).filter(|index| index + 1 < chances.len())
}

/// What the failure rates of reseeded repetitions show about when a run's failure became inevitable.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conclusion {
    /// The failure becomes almost inevitable between these two consecutive measurements of the failure rate.
    Decided(Chance, Chance),
    /// The failure seems to become inevitable between these two measurements, but sampling noise can explain
    /// the rise of the failure rate.
    Insignificant(Chance, Chance),
    /// Nearly all repetitions fail, whenever they are reseeded, so the failure hardly depends on random
    /// numbers.
    Always,
    /// The failure never becomes inevitable: even when reseeded at the last sampled time, many repetitions
    /// pass.
    Never,
}

impl Conclusion {
    /// Draws the conclusion from the measured failure rates `chances`, which are in chronological order.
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

/// Fisher's exact test, one-sided: the probability of seeing at least this many of the failures in the sample
/// `after`, if the samples `before` and `after` have the same true failure rate.
fn p_value(before: Chance, after: Chance) -> f64 {
    let ln_choose = |n: usize, k: usize| (0..k).map(|i| ((n - i) as f64 / (i + 1) as f64).ln()).sum::<f64>();
    let failed = before.failed + after.failed;
    let all = ln_choose(before.runs + after.runs, failed);
    let splits = after.failed..=failed.min(after.runs);
    splits.map(|late| (ln_choose(after.runs, late) + ln_choose(before.runs, failed - late) - all).exp()).sum()
}

/// The two consecutive measurements between which the failure rate of reseeded runs rises most. `None` if it
/// rises by less than 40 percentage points. The rate may still be far from 100 % after that rise.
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

    /// Builds one measurement for each element of `failed`, with that many failures in `runs` repetitions.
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
        // Of 20 runs, 4 pass. The probability that all 4 are among the first 10 is C(10, 4) / C(20, 4).
        assert!((p_value(few[0], few[1]) - 210.0 / 4845.0).abs() < 1e-9);
        assert_eq!(Conclusion::of(&chances(20, &[19, 18, 20])), Conclusion::Always);
    }
}
