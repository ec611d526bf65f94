//! Finds the moment that decided that a run fails. The run is repeated many times. Up to a chosen
//! moment everything happens as before, and from then on chance falls out differently.

use crate::case::Case;
use crate::trial::{self, Cause};
use broker_core::internal::base::rng::mix;
use broker_core::time::Instant;
use sans_io_sim::search::in_order;
use sim::RunOptions;

/// How often a run fails for the same cause if chance falls out differently from a moment on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chance {
    /// The moment from which chance falls out differently.
    pub from: Instant,
    /// How many of the runs fail.
    pub failed: usize,
    /// How many runs there were.
    pub runs: usize,
}

/// What was found about a run.
#[derive(Clone, Debug)]
pub struct Why {
    /// Why the run fails, in the words of the failure.
    pub because: String,
    /// When that can be seen.
    pub seen_at: Instant,
    /// The chances, in the order of time.
    pub chances: Vec<Chance>,
}

/// Finds out when the failure of a run was decided. It first tries `points` moments from the
/// beginning to the failure. Then it tries as many again where the chance of failing rises most.
/// Each moment gets `runs` runs, and `heard` is called for each run. `None` if the run does not
/// fail.
pub fn why(case: &Case, points: u64, runs: usize, jobs: usize, heard: &dyn Fn()) -> Option<Why> {
    let judged = case.trial();
    let cause = judged.cause()?;
    // A lost message is reported at its acknowledgement. The crash that loses it comes later.
    let history = case.perform(RunOptions::default()).history;
    let causes = judged.finding().into_iter().flat_map(|finding| &finding.because.causes);
    let seen_at = causes.map(|place| history.records[*place].at).fold(judged.seen_at(), Instant::max);
    let mut chances = between(case, &cause, (Instant::ZERO, seen_at), points, runs, jobs, heard);
    if let Some((before, after)) = steepest(&chances) {
        chances.extend(between(case, &cause, (before.from, after.from), points, runs, jobs, heard));
        chances.sort_by_key(|chance| chance.from);
        chances.dedup_by_key(|chance| chance.from);
    }
    let because = judged.finding().map(|finding| finding.because.what.clone());
    Some(Why { because: because.or(judged.crash).unwrap_or_default(), seen_at, chances })
}

/// The neighbouring moments between which the chance of failing rises most. `None` if it rises by
/// less than two fifths, which luck may explain.
pub fn decisive(chances: &[Chance]) -> Option<(Chance, Chance)> {
    steepest(chances).filter(|(before, after)| 5 * (after.failed - before.failed) >= 2 * after.runs)
}

/// The neighbours between which the chance rises most, if it rises.
fn steepest(chances: &[Chance]) -> Option<(Chance, Chance)> {
    let pairs = chances.windows(2).map(|pair| (pair[0], pair[1]));
    let rising = pairs.filter(|(before, after)| after.failed > before.failed);
    // Of several equal rises this is the first.
    rising.min_by_key(|(before, after)| std::cmp::Reverse(after.failed - before.failed))
}

fn between(
    case: &Case,
    cause: &Cause,
    (from, until): (Instant, Instant),
    points: u64,
    runs: usize,
    jobs: usize,
    heard: &dyn Fn(),
) -> Vec<Chance> {
    let length = until.as_nanos().saturating_sub(from.as_nanos());
    let moments =
        (0..=points).map(|point| Instant::from_nanos(from.as_nanos() + length * point / points.max(1)));
    let tries: Vec<(Instant, u64)> =
        moments.clone().flat_map(|moment| (0..runs as u64).map(move |run| (moment, mix(run + 1)))).collect();
    let fails = |reseed: &(Instant, u64)| {
        let outcome = case.perform(RunOptions { reseed: Some(*reseed), ..RunOptions::default() });
        trial::judge(case.story, &case.scenario, &outcome).cause().as_ref() == Some(cause)
    };
    let failed = in_order(&tries, jobs, fails, || true, |_| false, |_| heard());
    let chance = |(place, from): (usize, Instant)| {
        let of_moment = place * runs..(place + 1) * runs;
        Chance { from, failed: of_moment.filter(|try_| failed[try_]).count(), runs }
    };
    moments.enumerate().map(chance).collect()
}
