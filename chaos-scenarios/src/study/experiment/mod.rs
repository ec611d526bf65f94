//! The parts that all comparisons of architectures share: the layout of a run, its faults, its metrics, and
//! their statistics over seeds.

mod breakdown;
mod capacity;
mod costs;
mod delays;
mod estimate;
mod fault;
pub(crate) mod format;
mod layout;
mod metric;
mod observation;
mod outage;
mod placement;
pub(crate) mod plot;
mod profile;
mod sample;
mod site_links;
mod site_map;
mod tally;
mod traffic;

pub(crate) use breakdown::Breakdown;
pub(crate) use costs::{CpuCosts, calibrated_costs, read_costs};
pub(crate) use estimate::{
    Estimate, EstimatedRow, MetricEstimates, Percentiles, estimates, round, significant,
};
pub(crate) use fault::{FaultClass, FaultTarget};
pub(crate) use layout::{ComparedArchitecture, Experiment, LIVENESS_MS, READY_MS, periodic, qos};
pub(crate) use metric::{Metric, RunSample, SATURATED_PERCENT, percent};
pub(crate) use observation::IndexedHistory;
pub(crate) use profile::ClientProfile;
pub(crate) use sample::RunMetrics;
pub(crate) use site_map::{Link, OutageSchedule, SiteMap};
pub(crate) use tally::RunTally;
pub(crate) use traffic::SiteTraffic;

use sans_io_sim::search::in_order;
use std::ops::Range;

/// Runs each case with each seed on `jobs` threads, and returns the results of each case in seed order.
pub(crate) fn run_seeds<C: Sync, R: Send>(
    cases: &[C],
    seeds: Range<u64>,
    jobs: usize,
    run: impl Fn(&C, u64) -> Result<R, String> + Sync,
    done: &mut dyn FnMut(),
) -> Result<Vec<Vec<R>>, String> {
    let runs: Vec<(usize, u64)> =
        (0..cases.len()).flat_map(|case| seeds.clone().map(move |seed| (case, seed))).collect();
    let mut results: Vec<Vec<R>> = cases.iter().map(|_| Vec::new()).collect();
    let run = |(case, seed): &(usize, u64)| run(&cases[*case], *seed);
    for (index, result) in in_order(&runs, jobs, run, || true, Result::is_err, |_| done()) {
        results[runs[index].0].push(result?);
    }
    Ok(results)
}

/// Serializes `rows` as a JSON array with one row per line, so that a diff shows which row changed.
///
/// # Errors
/// If a row cannot be serialized.
pub(crate) fn json_lines<R: serde::Serialize>(rows: &[R]) -> Result<String, String> {
    let lines: Result<Vec<String>, _> = rows.iter().map(serde_json::to_string).collect();
    Ok(format!("[\n{}\n]\n", lines.map_err(|error| error.to_string())?.join(",\n")))
}
