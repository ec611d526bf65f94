//! Campaigns: many seeds, run on several threads. Each run has its own simulated world. The results are
//! merged in the order of the seeds, so they do not depend on the number of threads.

mod summary;

// Public only for the `chaos` command. These modules are not part of the stable API.
#[doc(hidden)]
pub mod checkpoints;
#[doc(hidden)]
pub mod manifest;
#[doc(hidden)]
pub mod result_file;

pub use summary::Summary;

use crate::check::trial::{TrialOutcome, TrialResult};
use crate::explain::violation_trace;
use crate::generate::families::{self, ScenarioFamily};
use crate::run::regressions;
use broker_core::internal::base::collect::CollectBTree as _;
use chaos_checkers::coverage_points;
use sans_io_sim::search::{SearchTarget, SeedRunner, SeedSchedule};
use std::collections::BTreeSet;

/// One planned run.
#[derive(Clone, Copy, Debug)]
pub struct PlannedRun {
    /// The family.
    pub family: &'static ScenarioFamily,
    /// The seed.
    pub seed: u64,
    /// Whether this is a known regression seed, which once found a bug. It runs in addition to the requested
    /// seeds.
    pub regression: bool,
}

/// The tasks for `seeds` seeds from `from` on. The regressions come first. Then all families take
/// turns, unless `only` names a single one.
pub fn tasks(from: u64, seeds: u64, only: Option<&'static ScenarioFamily>) -> Vec<PlannedRun> {
    let known = known(|family| match only {
        Some(only) => only.name == family.name,
        None => families::ALL.iter().any(|single| single.name == family.name),
    });
    let fresh = (from..from.saturating_add(seeds)).map(|seed| PlannedRun {
        family: only.unwrap_or_else(|| families::turn(seed)),
        seed,
        regression: false,
    });
    known.into_iter().chain(fresh).collect()
}

/// Like [`tasks`], with the families of several nodes.
pub fn tasks_of_cluster(from: u64, seeds: u64) -> Vec<PlannedRun> {
    let seeds = from..from.saturating_add(seeds);
    let fresh = seeds.map(|seed| PlannedRun {
        family: families::cluster::campaign_turn(seed),
        seed,
        regression: false,
    });
    known(ScenarioFamily::is_of_cluster).into_iter().chain(fresh).collect()
}

/// Like [`tasks`], with the families of an architecture.
pub fn tasks_of_architecture(name: &str, from: u64, seeds: u64) -> Vec<PlannedRun> {
    match name {
        "centralized" => return tasks(from, seeds, None),
        "ownership" => return tasks_of_cluster(from, seeds),
        _ => {}
    }
    let seeds = from..from.saturating_add(seeds);
    let fresh = seeds.map(|seed| PlannedRun {
        family: families::by_architecture::turn(name, seed),
        seed,
        regression: false,
    });
    known(|family| families::by_architecture::belongs_to(family, name)).into_iter().chain(fresh).collect()
}

/// The regressions of the families that `concerned` selects.
fn known(concerned: impl Fn(&ScenarioFamily) -> bool) -> Vec<PlannedRun> {
    let known = regressions::all().into_iter().filter_map(|regression| {
        let family = families::find(&regression.family).filter(|family| concerned(family))?;
        Some(PlannedRun { family, seed: regression.seed, regression: true })
    });
    known.collect()
}

/// Executes all runs on `jobs` threads. Calls `done` for each run when it ends, in no particular order.
pub fn run(tasks: &[PlannedRun], jobs: usize, done: impl FnMut(&TrialResult)) -> Summary {
    run_by(tasks, jobs, |task| violation_trace::run(task.family, task.seed, None), done)
}

/// Like [`run`], but `perform` makes each run.
pub fn run_by(
    tasks: &[PlannedRun],
    jobs: usize,
    perform: impl Fn(&PlannedRun) -> TrialResult + Sync,
    done: impl FnMut(&TrialResult),
) -> Summary {
    run_while(tasks, jobs, perform, false, || true, done)
}

/// Like [`run_by`], but can stop early. With `until_failure`, the summary ends at the first failed run in the
/// order of the tasks, and omits later runs that other threads have finished. No new run begins once
/// `goes_on` returns false.
pub(crate) fn run_while(
    tasks: &[PlannedRun],
    jobs: usize,
    perform: impl Fn(&PlannedRun) -> TrialResult + Sync,
    until_failure: bool,
    goes_on: impl Fn() -> bool + Sync,
    done: impl FnMut(&TrialResult),
) -> Summary {
    let runner =
        SeedRunner::new(jobs).stop_at_failure(until_failure).cancel_when(|| !goes_on()).on_progress(done);
    let mut summary = empty_summary(tasks);
    let mut lists_markers = false;
    let target = PlannedRuns { tasks, jobs, perform, is_failure };
    runner.run(&target, 0..tasks.len() as u64, |index, trial| {
        let task = tasks[index as usize];
        // Only the simulator reports the core's coverage markers.
        let is_marker = |name: &&str| coverage_points::markers::minimum_per_mille(name).is_some();
        if !lists_markers && trial.coverage_points.keys().any(is_marker) {
            lists_markers = true;
            let markers = coverage_points::markers::names(task.family.architecture(trial.seed));
            summary.coverage_points.extend(markers.map(|name| (name, 0)));
        }
        summary.count(trial, task.regression);
    });
    summary
}

/// Adapts a list of tasks to the campaign runner, which passes a task's index as the seed.
struct PlannedRuns<'a, P> {
    tasks: &'a [PlannedRun],
    jobs: usize,
    perform: P,
    is_failure: fn(&TrialResult) -> bool,
}

impl<P: Fn(&PlannedRun) -> TrialResult + Sync> SearchTarget for PlannedRuns<'_, P> {
    type Report = TrialResult;
    type Coverage = ();
    type Corpus = ();

    fn run(&self, index: u64, (): &()) -> (TrialResult, ()) {
        ((self.perform)(&self.tasks[index as usize]), ())
    }

    fn is_failure(&self, trial: &TrialResult) -> bool {
        (self.is_failure)(trial)
    }

    /// The results of a batch stay in memory until its slowest run has ended. Batches are large, so that
    /// threads rarely wait for that run.
    fn schedule(&self) -> SeedSchedule {
        SeedSchedule::independent(self.jobs.max(1) as u64 * 500)
    }
}

fn is_failure(trial: &TrialResult) -> bool {
    trial.ending() != TrialOutcome::Holds
}

/// Removes the known regression seeds, so that a seeded bug must be found by search.
pub fn unknown(tasks: Vec<PlannedRun>) -> Vec<PlannedRun> {
    let known: BTreeSet<(&'static str, u64)> =
        known(|_| true).iter().map(|task| (task.family.name, task.seed)).collect_btree();
    tasks.into_iter().filter(|task| !known.contains(&(task.family.name, task.seed))).collect()
}

/// An empty summary that lists the coverage points which `tasks` can reach.
fn empty_summary(tasks: &[PlannedRun]) -> Summary {
    let mut summary = Summary::default();
    let together = tasks.iter().any(|task| task.family.is_of_cluster());
    let of_cluster = coverage_points::names_of_cluster().filter(|_| together);
    for name in coverage_points::names().chain(of_cluster) {
        summary.coverage_points.insert(name, 0);
    }
    for shortcoming in tasks.iter().flat_map(|task| task.family.shortcomings()) {
        summary.coverage_points.insert(shortcoming.what, 0);
    }
    summary
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::trial;

    /// The indexes and seeds of the runs that a campaign reports if it stops at the first seed ending in 3 or
    /// 8.
    fn places_run(jobs: usize) -> Vec<(u64, u64)> {
        let tasks = tasks(0, 40, None);
        let tasks: Vec<PlannedRun> = unknown(tasks).into_iter().take(12).collect();
        let perform = |task: &PlannedRun| trial::run(task.family, task.seed);
        let target = PlannedRuns { tasks: &tasks, jobs, perform, is_failure: |trial| trial.seed % 5 == 3 };
        let mut runs = Vec::new();
        SeedRunner::new(jobs)
            .stop_at_failure(true)
            .run(&target, 0..12, |index, trial| runs.push((index, trial.seed)));
        runs
    }

    #[test]
    fn a_campaign_ends_at_the_first_failure_in_order_on_however_many_threads() {
        let ran = places_run(1);
        assert_eq!(ran, [(0, 0), (1, 1), (2, 2), (3, 3)]);
        assert_eq!(places_run(4), ran);
    }

    #[test]
    fn what_failed_once_is_no_discovery() {
        let tasks = tasks_of_cluster(0, 100);
        let regressions = tasks.iter().filter(|task| task.regression).count();
        assert!(regressions > 0);
        let unknown = unknown(tasks);
        assert!(unknown.iter().all(|task| !task.regression));
        let of_swarm = |task: &&PlannedRun| task.family.name == "cluster-swarm";
        assert!(unknown.iter().filter(of_swarm).all(|task| task.seed != 9 && task.seed != 16));
    }
}
