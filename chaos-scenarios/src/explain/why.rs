//! Finds the time in a failing run at which the failure became almost inevitable.
//!
//! [`ReseedSamplingPlan`] repeats the run with other random numbers from various times on.

use super::established::established_at;
use crate::check::case::SimCase;
use crate::check::trial;
use broker_core::time::Instant;
use sans_io_sim::search::{CausalityConclusion, FailureRate, ReseedSamplingPlan};
use sim::RunOptions;
use sim::time::{to_core, to_engine};

/// The result of [`why`].
#[derive(Clone, Debug)]
pub struct CausalityReport {
    /// The message of the violation.
    pub reason: String,
    /// The earliest time at which the run's history proves the violation.
    pub seen_at: Instant,
    /// The failure rate for each time at which the run was reseeded, in chronological order.
    pub chances: Vec<FailureRate>,
}

/// Measures when the failure of a run became almost inevitable, by repeating the run with other random
/// numbers from various times on. The first pass divides the time up to the failure into `points` intervals.
/// The second pass subdivides the interval in which the failure becomes inevitable. Each sampled time gets
/// `runs` repetitions, and the ends of the final interval get more. Calls `on_run` after each repetition.
/// Returns `None` if the run does not fail.
pub fn why(
    case: &SimCase,
    points: u64,
    runs: usize,
    jobs: usize,
    on_run: &dyn Fn(),
) -> Option<CausalityReport> {
    let outcome = case.perform(RunOptions::default());
    let judged = trial::judge(case.family, &case.scenario, &outcome);
    let cause = judged.cause()?;
    let seen_at = established_at(&case.scenario, &outcome.history, &judged);
    let fails = |at: sans_io_sim::Instant, seed| {
        let reseed = Some((to_core(at), seed));
        let outcome = case.perform(RunOptions { reseed, ..RunOptions::default() });
        trial::judge(case.family, &case.scenario, &outcome).causes().contains(&cause)
    };
    // Sample densely only up to the last history record that the violation cites: most failures are
    // inevitable by then.
    let cited = judged.finding().and_then(|finding| finding.violation.causes.last());
    let cited_at = cited.map_or(seen_at, |index| outcome.history.records[*index].at.min(seen_at));
    let chances = ReseedSamplingPlan::new(points, runs).measure(
        to_engine(cited_at),
        to_engine(seen_at),
        jobs,
        fails,
        on_run,
    );
    let reason = judged.finding().map(|finding| finding.violation.statement().to_owned());
    Some(CausalityReport { reason: reason.or(judged.crash).unwrap_or_default(), seen_at, chances })
}

impl CausalityReport {
    /// The conclusion that the measured failure rates support.
    pub(crate) fn conclusion(&self) -> CausalityConclusion {
        CausalityConclusion::of(&self.chances)
    }
}
