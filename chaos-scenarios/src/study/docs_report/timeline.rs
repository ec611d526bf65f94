//! Follows the deliveries of an experiment file second by second.

use crate::study::experiment::{CpuCosts, Estimate, IndexedHistory, run_seeds};
use crate::study::sweep::{Axis, SweepPlan, SweepPoint};
use broker_core::time::Instant;
use serde_json::{Value, json};
use std::path::Path;

const ARCHITECTURES: [&str; 3] = ["flooding", "routes", "ownership"];

/// Returns a row for each architecture and second. Each message of `file` must have one subscriber.
pub(super) fn measure(
    file: &Path,
    costs: CpuCosts,
    seeds: u64,
    jobs: usize,
    done: &mut dyn FnMut(),
) -> Result<Vec<Value>, String> {
    let axis = Axis::parse(&format!("architecture={}", ARCHITECTURES.join(",")))?;
    let plan = SweepPlan::read(&[file.to_owned()], &[axis], costs)?;
    if plan.points.len() != ARCHITECTURES.len() {
        return Err(format!("{}: a timeline can vary only the architecture", file.display()));
    }
    let run = |point: &SweepPoint, seed| {
        let experiment = point.experiment(seed);
        let (observation, times_ms) =
            (experiment.run()?, (experiment.start_ms..=experiment.end_ms).step_by(1_000));
        Ok(Vec::from_iter(times_ms.map(|ms| totals(&observation, Instant::from_millis(ms)))))
    };
    let mut rows = Vec::new();
    for (architecture, runs) in ARCHITECTURES.iter().zip(run_seeds(&plan.points, 0..seeds, jobs, run, done)?)
    {
        for second in 1..runs[0].len() {
            let delivered = Vec::from_iter(runs.iter().map(|run| run[second].1 - run[second - 1].1));
            let outstanding = Vec::from_iter(runs.iter().map(|run| run[second].0 - run[second].1));
            let estimates = json!({ "delivered_per_s": Estimate::of(&delivered), "outstanding": Estimate::of(&outstanding) });
            rows.push(json!({ "architecture": architecture, "second": second, "estimates": estimates }));
        }
    }
    Ok(rows)
}

/// The readings that were produced until `time`, and those that had arrived.
fn totals(observation: &IndexedHistory, time: Instant) -> (f64, f64) {
    let messages = observation.clients.iter().flat_map(|log| &log.messages);
    let produced = messages.filter(|message| message.produced.is_some_and(|at| at <= time));
    let arrived =
        produced.clone().filter(|message| message.arrivals.iter().any(|arrival| arrival.at <= time));
    (produced.count() as f64, arrived.count() as f64)
}
