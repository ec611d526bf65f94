//! Campaigns: many seeds, run on several threads. Each run has its own simulated world. The results are
//! merged in the order of the seeds, so they do not depend on the number of threads.

pub(crate) mod checkpoints;
pub(crate) mod manifest;
pub(crate) mod result_file;
mod summary;

pub use summary::Summary;

use crate::check::trial::{TrialOutcome, TrialResult};
use crate::explain::violation_trace;
use crate::generate::families::{self, ScenarioFamily, by_architecture};
use crate::run::regressions;
use broker_core::internal::base::collect::CollectBTree as _;
use chaos_checkers::coverage_points;
use sans_io_sim::search::in_order;
use std::collections::BTreeSet;

/// The size of a batch, for each thread. The results of a batch stay in memory until its slowest run has
/// ended. Batches are large, so that threads rarely wait for that run.
const BATCH_RUNS_PER_JOB: usize = 500;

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

impl PlannedRun {
    /// A run that is not a known regression.
    pub const fn new(family: &'static ScenarioFamily, seed: u64) -> Self {
        PlannedRun { family, seed, regression: false }
    }
}

/// The tasks for `seeds` seeds from `from` on. The regressions come first. Then all families take
/// turns, unless `only` names a single one.
pub fn tasks(from: u64, seeds: u64, only: Option<&'static ScenarioFamily>) -> Vec<PlannedRun> {
    let known = known(|family| match only {
        Some(only) => only.name == family.name,
        None => families::ALL.iter().any(|single| single.name == family.name),
    });
    known.chain(fresh(from, seeds, |seed| only.unwrap_or_else(|| families::turn(seed)))).collect()
}

/// Like [`tasks`], with the families of several nodes.
pub fn tasks_of_cluster(from: u64, seeds: u64) -> Vec<PlannedRun> {
    known(ScenarioFamily::is_of_cluster).chain(fresh(from, seeds, families::cluster::campaign_turn)).collect()
}

/// Like [`tasks`], with the families of an architecture.
pub fn tasks_of_architecture(name: &str, from: u64, seeds: u64) -> Vec<PlannedRun> {
    match name {
        "centralized" => tasks(from, seeds, None),
        "ownership" => tasks_of_cluster(from, seeds),
        _ => {
            let known = known(|family| by_architecture::belongs_to(family, name));
            known.chain(fresh(from, seeds, |seed| by_architecture::turn(name, seed))).collect()
        }
    }
}

/// The runs of `seeds` seeds from `from` on. `turn` selects the family of a seed.
pub(super) fn fresh(
    from: u64,
    seeds: u64,
    turn: impl Fn(u64) -> &'static ScenarioFamily,
) -> impl Iterator<Item = PlannedRun> {
    (from..from.saturating_add(seeds)).map(move |seed| PlannedRun::new(turn(seed), seed))
}

/// The regressions of the families that `concerned` selects.
fn known(concerned: impl Fn(&ScenarioFamily) -> bool) -> impl Iterator<Item = PlannedRun> {
    regressions::all().into_iter().filter_map(move |regression| {
        let family = families::find(&regression.family).filter(|family| concerned(family))?;
        Some(PlannedRun { family, seed: regression.seed, regression: true })
    })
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
    mut done: impl FnMut(&TrialResult),
) -> Summary {
    let mut summary = empty_summary(tasks);
    let mut lists_markers = false;
    let is_last = |trial: &TrialResult| until_failure && trial.ending() != TrialOutcome::Holds;
    for batch in tasks.chunks(jobs.max(1).saturating_mul(BATCH_RUNS_PER_JOB)) {
        let trials = in_order(batch, jobs, &perform, &goes_on, is_last, &mut done);
        let is_over = trials.len() < batch.len() || trials.values().any(is_last);
        for (index, trial) in trials {
            let task = batch[index];
            // Only the simulator reports the core's coverage markers.
            let is_marker = |name: &&str| coverage_points::markers::minimum_per_mille(name).is_some();
            if !lists_markers && trial.coverage_points.keys().any(is_marker) {
                lists_markers = true;
                let markers = coverage_points::markers::names(task.family.architecture(trial.seed));
                summary.coverage_points.extend(markers.map(|name| (name, 0)));
            }
            summary.count(trial, task.regression);
        }
        if is_over {
            break;
        }
    }
    summary
}

/// Removes the known regression seeds, so that a seeded bug must be found by search.
pub fn unknown(tasks: Vec<PlannedRun>) -> Vec<PlannedRun> {
    let known: BTreeSet<(&'static str, u64)> =
        known(|_| true).map(|task| (task.family.name, task.seed)).collect_btree();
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

    #[test]
    fn a_campaign_ends_at_the_first_failure_in_order_on_however_many_threads() {
        let tasks = unknown(tasks(0, 12, None));
        let perform = |task: &PlannedRun| TrialResult {
            crash: (task.seed % 5 == 3).then(|| "a panic".to_owned()),
            ..trial::run(task.family, task.seed)
        };
        let json = |summary: &Summary| serde_json::to_string(summary).expect("a summary has a JSON form");
        let expected = run_by(&tasks[..4], 1, perform, |_| {});
        assert_eq!((expected.seeds, expected.crashes, expected.failures[0].seed), (4, 1, 3));
        for jobs in [1, 4] {
            assert_eq!(json(&run_while(&tasks, jobs, perform, true, || true, |_| {})), json(&expected));
        }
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
