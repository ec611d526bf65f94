//! Continues a campaign after failures, and groups the failures by cause.
//!
//! Shrinking every failing run would take too long. Each one is only classified with a few more runs, and
//! put into a *bucket* by its cause. That cause may be too severe, because removing a fault also changes the
//! timing. So the smallest runs of each bucket are shrunk and classified again, and buckets whose runs
//! shrink to the same cause form one group.

use super::classify::{FailureCause, is_same_violation};
use super::determinism::{self, DETERMINISM};
use super::inspect::InspectionOptions;
use super::runs::FailedRun;
use super::steps::format::counted;
use super::{Campaign, Failure, Strategy, Summary, inclusive};
use crate::machine::{Machine, RunPlan};
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range, RangeInclusive};

/// A campaign stops once it has this many buckets, which bounds its memory and the time for shrinking.
const BUCKETS_MAX: usize = 64;
/// The maximum number of runs that are shrunk for one bucket.
const EXAMPLES_MAX: usize = 3;

/// The failing runs of a campaign that have the same cause. See [`Campaign::keep_going`].
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct FailureGroup {
    /// The violated invariant and its cause, as in `linearizability, after a crash or restart`.
    pub cause: String,
    /// The number of failing runs. Only a few of them are shrunk, so some may belong to another group of the
    /// same invariant.
    pub runs: u64,
    /// One of the runs, shrunk.
    pub example: Failure,
}

/// The result of a campaign that continued after failures.
pub(super) struct FailureGroups {
    /// The number of runs, passing or failing.
    runs: u64,
    /// Whether the campaign stopped at [`BUCKETS_MAX`].
    stopped_early: bool,
    /// The groups, the largest first. There is at least one.
    pub(super) groups: Vec<FailureGroup>,
}

struct SameCauseRuns<R> {
    runs: u64,
    /// The runs with the fewest faults.
    examples: Vec<FailedRun<R>>,
}

impl<M: Machine> Campaign<M> {
    /// Makes [`Campaign::run`] continue after a failure, group the failures by cause, and report one shrunk
    /// run for each group. `SIM_KEEP_GOING=1` does the same.
    ///
    /// Two failures have the same cause if they agree in all of these:
    ///
    /// - The invariant.
    /// - The line that panicked or created the [`Violation`](crate::Violation), or the error that prevents a
    ///   node's recovery.
    /// - Except for panics, the most severe fault that the violation needs: none, `buggify`, a network fault
    ///   or delay, a clock fault, a restart, the loss of certain unsynced changes, a disk error, or
    ///   corruption.
    ///
    /// So one bug can form several groups, and two bugs can share a group. A run still ends at its first
    /// violation. The groups do not depend on the number of threads. The campaign stops early at 64 causes,
    /// counted before shrinking.
    #[must_use]
    pub fn keep_going(mut self) -> Self {
        self.keep_going = true;
        self
    }

    /// Runs these seeds, and groups their failures as [`Campaign::keep_going`] describes.
    ///
    /// # Errors
    /// The groups, the largest first.
    ///
    /// # Panics
    /// If there are no seeds or no nodes.
    pub fn try_run_grouped(&self, seeds: Range<u64>) -> Result<Summary, Vec<FailureGroup>> {
        self.run_grouped(inclusive(seeds), self.strategy).map_err(|failed| failed.groups)
    }

    pub(super) fn run_grouped(
        &self,
        seeds: RangeInclusive<u64>,
        strategy: Strategy,
    ) -> Result<Summary, FailureGroups> {
        let mut buckets: BTreeMap<FailureCause, SameCauseRuns<M::Request>> = BTreeMap::new();
        let summary = self.run_seeds(seeds, strategy, true, &mut |failed| {
            let cause = failed
                .classified
                .as_ref()
                .map_or_else(FailureCause::nondeterminism, |(cause, _)| cause.clone());
            let bucket = buckets.entry(cause).or_insert(SameCauseRuns { runs: 0, examples: Vec::new() });
            bucket.runs += 1;
            bucket.examples.push(failed);
            bucket.examples.sort_by_key(|example| (mildest(example).faults.len(), example.seed));
            bucket.examples.truncate(EXAMPLES_MAX);
            if buckets.len() < BUCKETS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let runs = summary.runs + buckets.values().map(|bucket| bucket.runs).sum::<u64>();
        let stopped_early = buckets.len() == BUCKETS_MAX;
        if !buckets.is_empty() {
            return Err(FailureGroups { runs, stopped_early, groups: self.merge(buckets) });
        }
        self.require_coverage(summary).map_err(|failure| {
            let group = FailureGroup { cause: failure.invariant.to_owned(), runs: 0, example: *failure };
            FailureGroups { runs, stopped_early, groups: vec![group] }
        })
    }

    /// Shrinks the examples of each bucket that no group explains yet.
    fn merge(&self, buckets: BTreeMap<FailureCause, SameCauseRuns<M::Request>>) -> Vec<FailureGroup> {
        let mut buckets = Vec::from_iter(buckets);
        buckets.sort_by_key(|(cause, _)| cause.loss_count());
        let mut groups: Vec<(FailureCause, FailureGroup)> = Vec::new();
        for (cause, SameCauseRuns { mut runs, examples }) in buckets {
            let mut examples = examples.into_iter().peekable();
            while let Some(example) = examples.next() {
                if let Some((_, group)) = groups.iter_mut().find(|(known, _)| known.covers(&cause)) {
                    group.runs += runs;
                    break;
                }
                let (found, example) = self.shrink_example(example);
                // The last example decides for the rest of the bucket.
                let share = if examples.peek().is_some() { 1 } else { runs };
                runs -= share;
                add(&mut groups, &found, FailureGroup { cause: found.to_string(), runs: share, example });
            }
        }
        groups.sort_by_key(|(_, group)| std::cmp::Reverse(group.runs));
        groups.into_iter().map(|(_, group)| group).collect()
    }

    /// Shrinks a failing run. Returns the cause of the shrunk run, and its report.
    fn shrink_example(&self, failed: FailedRun<M::Request>) -> (FailureCause, Failure) {
        let plan = mildest(&failed).clone();
        let FailedRun { seed, plan: original, difference, .. } = failed;
        if let Some(difference) = difference.or_else(|| self.find_difference(&plan)) {
            return (FailureCause::nondeterminism(), self.nondeterminism(seed, &plan, difference));
        }
        let flaky = || (FailureCause::nondeterminism(), determinism::flaky(seed));
        let Some(first) = self.judge(&self.perform(&plan, false)) else { return flaky() };
        let (shrunk, runs) = self.shrink(&plan, self.threads, &|other| is_same_violation(&first, other));
        let outcome = self.perform(&shrunk, false);
        let Some(finding) = self.judge(&outcome) else { return flaky() };
        let (cause, shrunk) = self.classify(shrunk, &finding, &outcome);
        let failure = self.describe_shrunk(seed, &original, &shrunk, runs);
        (if failure.invariant == DETERMINISM { FailureCause::nondeterminism() } else { cause }, failure)
    }

    /// Writes the files of each group's example. Returns their reports, followed by a table of the groups.
    pub(super) fn report_groups(&self, failed: &FailureGroups, inspection: InspectionOptions) -> String {
        let FailureGroups { runs, stopped_early, groups } = failed;
        let failing: u64 = groups.iter().map(|group| group.runs).sum();
        if failing == 0 {
            return self.report(&groups[0].example, inspection);
        }
        let (mut reports, mut rows) = (String::new(), String::new());
        for (number, FailureGroup { cause, runs, example }) in (1..).zip(groups) {
            let report = self.report(example, inspection);
            reports += &format!("=== group {number} of {}: {cause}\n\n{report}\n", groups.len());
            let seed = example.seed.map_or_else(|| "-".to_owned(), |seed| seed.to_string());
            rows += &format!("{number:>5} {runs:>6} {seed:>6}  {cause}\n");
        }
        if *stopped_early {
            rows +=
                "The campaign stopped early, at its limit of distinct failures. Fix some, and rerun it.\n";
        }
        let groups = counted(groups.len(), "group");
        format!("{reports}{failing} of {runs} runs fail, in {groups}:\ngroup   runs   seed  violated\n{rows}")
    }
}

/// The plan of a failing run with the mildest faults that are known to fail.
fn mildest<R>(run: &FailedRun<R>) -> &RunPlan<R> {
    run.classified.as_ref().map_or(&run.plan, |(_, plan)| plan)
}

/// Adds `group` to the known group that explains it. Otherwise it replaces the groups that it explains.
fn add(groups: &mut Vec<(FailureCause, FailureGroup)>, cause: &FailureCause, mut group: FailureGroup) {
    if let Some((_, known)) = groups.iter_mut().find(|(known, _)| known.covers(cause)) {
        known.runs += group.runs;
        return;
    }
    let explained = groups.extract_if(.., |(known, _)| cause.covers(known));
    group.runs += explained.map(|(_, known)| known.runs).sum::<u64>();
    groups.push((cause.clone(), group));
}
