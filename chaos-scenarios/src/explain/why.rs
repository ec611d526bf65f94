//! Finds the moment that decided a failure of the broker. [`failure_chances`] describes the method.

use crate::check::case::Case;
use crate::check::trial;
use broker_core::time::Instant;
use sans_io_sim::search::{self, decisive_window, failure_chances};
use sim::RunOptions;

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
    /// The time at which the violation becomes visible.
    pub seen_at: Instant,
    /// The chances, in the order of time.
    pub chances: Vec<Chance>,
}

/// Measures when the failure of a run was decided. The first pass divides the time up to the failure into
/// `points` intervals, and the second pass divides the interval with the steepest rise again. Each moment
/// gets `runs` repetitions, and `on_run` is called after each. Returns `None` if the run does not fail.
pub fn why(case: &Case, points: u64, runs: usize, jobs: usize, on_run: &dyn Fn()) -> Option<Why> {
    let judged = case.trial();
    let cause = judged.cause()?;
    // A lost message is reported at its acknowledgement. The crash that loses it comes later.
    let history = case.perform(RunOptions::default()).history;
    let causes = judged.finding().into_iter().flat_map(|finding| &finding.because.causes);
    let seen_at = causes.map(|index| history.records[*index].at).fold(judged.seen_at(), Instant::max);
    let fails = |at: sans_io_sim::Instant, seed| {
        let reseed = Some((Instant::from_nanos(at.as_nanos()), seed));
        let outcome = case.perform(RunOptions { reseed, ..RunOptions::default() });
        trial::judge(case.story, &case.scenario, &outcome).cause().as_ref() == Some(&cause)
    };
    let chances = failure_chances(to_engine(seen_at), points, runs, jobs, fails, on_run);
    let because = judged.finding().map(|finding| finding.because.what.clone());
    let chances = chances.into_iter().map(from_engine).collect();
    Some(Why { because: because.or(judged.crash).unwrap_or_default(), seen_at, chances })
}

/// The two adjacent moments between which the chance rises most. `None` if it rises by less than 40
/// percentage points, which sampling noise can explain.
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
