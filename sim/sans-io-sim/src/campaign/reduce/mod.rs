//! Turns a failing plan into a [`Failure`]: checks that its run is deterministic, shrinks it, and explains it.

mod cuts;
mod shrinker;
#[cfg(test)]
mod tests;

use super::determinism::flaky;
use super::inspect::{CausalityReport, InspectionOptions};
use super::steps::format::counted;
use super::{Campaign, Failure};
use crate::machine::{self, InvariantFailure, Machine, RunOptions, RunOutcome, RunPlan};
use crate::search::ReseedSamplingPlan;
use shrinker::PlanSize;

/// [`Campaign::why`] divides the run into this many time intervals in each pass, and reruns it `WHY_RUNS`
/// times from each interval boundary.
const WHY_INTERVALS: u64 = 12;
const WHY_RUNS: usize = 20;

impl<M: Machine> Campaign<M> {
    /// Finds when a failure was decided: repeats the shrunk run about 600 times, reseeding the random
    /// numbers at different times, and measures how often it still fails. `SIM_WHY=1` makes [`Campaign::run`]
    /// print the result.
    ///
    /// Returns `None` if the failure has no run, or if that run does not fail in this campaign.
    pub fn why(&self, failure: &Failure) -> Option<CausalityReport> {
        let plan = self.plan_of_case(failure.seed.map(|_| &failure.case)?);
        let fails = |reseed| {
            let outcome = machine::run(&self.setup, &plan, RunOptions { reseed, ..RunOptions::default() });
            self.violates(&outcome, failure.invariant)
        };
        let jobs = std::thread::available_parallelism().map_or(1, usize::from);
        let fails_after = |at, seed| fails(Some((at, seed)));
        let (sampling, until) = (ReseedSamplingPlan::new(WHY_INTERVALS, WHY_RUNS), failure.seen_at);
        let chances = fails(None).then(|| sampling.measure(until, until, jobs, fails_after, &|| {}))?;
        Some(CausalityReport::new(chances, failure.transitions()))
    }

    /// Writes the failure's files and returns its report, followed by the details that `inspection` asks for.
    pub(super) fn report(&self, failure: &Failure, inspection: InspectionOptions) -> String {
        let mut sections = vec![failure.with_files()];
        if failure.seed.is_some() {
            let steps = || failure.transitions().iter().map(|step| format!("{step}\n")).collect::<String>();
            sections.extend(inspection.step.then(|| format!("all steps:\n{}", steps())));
            sections.extend(inspection.at.map(|at| failure.state_at(at).to_string()));
            sections.extend(inspection.why.then(|| self.why(failure)).flatten().map(|why| why.to_string()));
        }
        sections.join("\n")
    }

    /// Shrinks and explains the failing `plan` of `seed`.
    pub(super) fn explain(&self, seed: u64, plan: &RunPlan<M::Request>, jobs: usize) -> Failure {
        if let Some(difference) = self.find_difference(plan) {
            return self.nondeterminism(seed, plan, difference);
        }
        let Some(InvariantFailure { invariant, .. }) = self.judge(&self.perform(plan, false)) else {
            return flaky(seed);
        };
        let (shrunk, runs) = self.shrink(plan, jobs, &|finding| finding.invariant == invariant);
        self.describe_shrunk(seed, plan, &shrunk, runs)
    }

    /// Shrinks `plan` as long as its run has a violation that `is_wanted` accepts. Returns the result with
    /// the number of runs.
    pub(super) fn shrink(
        &self,
        plan: &RunPlan<M::Request>,
        jobs: usize,
        is_wanted: &(dyn Fn(&InvariantFailure) -> bool + Sync),
    ) -> (RunPlan<M::Request>, usize) {
        let perform = |plan: &RunPlan<M::Request>, keep_points| {
            machine::run(&self.setup, plan, RunOptions { keep_points, ..RunOptions::default() })
        };
        let fails = |outcome: &RunOutcome<M>| self.judge(outcome).is_some_and(|finding| is_wanted(&finding));
        shrinker::shrink(plan.clone(), perform(plan, false).events, jobs, &perform, &fails)
    }

    /// Explains the run of `shrunk`, which `runs` runs have derived from `original`.
    pub(super) fn describe_shrunk(
        &self,
        seed: u64,
        original: &RunPlan<M::Request>,
        shrunk: &RunPlan<M::Request>,
        runs: usize,
    ) -> Failure {
        let (before, PlanSize { faults, requests }) = (PlanSize::of(original), PlanSize::of(shrunk));
        let (faults_before, requests_before) =
            (counted(before.faults, "fault"), counted(before.requests, "request"));
        let reduced = format!("{faults_before} -> {faults}, {requests_before} -> {requests}, in {runs} runs");
        let outcome = self.perform(shrunk, true);
        match self.judge(&outcome) {
            Some(finding) => Failure::new(seed, finding, self.setup.nodes, shrunk, &outcome, reduced),
            None => flaky(seed),
        }
    }

    fn violates(&self, outcome: &RunOutcome<M>, invariant: &str) -> bool {
        self.judge(outcome).is_some_and(|finding| finding.invariant == invariant)
    }
}
