//! Throughput against the number of nodes. A CPU quota for each node lets one host run them all.
//!
//! A cgroup limits each node to a tenth of a core (2 ms in 20 ms), with `net.io_threads_max = 0`. Each pair of
//! clients has one QoS 1 message in flight. A single node does not replicate, so the step to three nodes gains
//! less than the step to nine. The nodes share one disk, and the quota's pauses affect batching, so separate
//! machines may scale differently.

use super::{Testbed, durable_pairs, samples};
use crate::experiments::{Options, generated_by};
use quorate_common::error::Failure;
use quorate_loadgen::report::markdown::{header, median_and_range, row};
use quorate_loadgen::report::table::median;
use quorate_loadgen::results::RunResults;
use quorate_loadgen::round::SessionCleanup;
use quorate_loadgen::{LoadPlan, PublishRate};
use std::time::Duration;

/// Each node has the same number of clients in every cluster, and thus the same opportunity to batch.
const PAIRS_PER_NODE: u32 = 100;
const MEASURED_TIME: Duration = Duration::from_secs(3);

/// Returns a Markdown table with a row for each kind of session and cluster size.
pub(crate) async fn run(options: &Options) -> Result<String, Failure> {
    let mut testbed = Testbed::new()?;
    for (count, name) in [(1, "one node"), (3, "three nodes"), (9, "nine nodes")] {
        if options.selects(name) {
            testbed.add_throttled(name, "ownership", count)?;
        }
    }
    testbed.settle(options).await?;
    let rounds = options.rounds;
    let mut out = generated_by(&format!("bench --scaling --rounds {rounds}"));
    let relative = format!("relative to {}", testbed.targets[0].name);
    out += &header("sessions, nodes", ["thousand messages/s", &relative, "CPU per node"]);
    for (name, is_durable) in [("clean", false), ("durable", true)] {
        let mut results: Vec<Vec<RunResults>> = vec![Vec::new(); testbed.targets.len()];
        for round in 1..=rounds {
            for (target, runs) in results.iter_mut().enumerate() {
                let pairs = PAIRS_PER_NODE * testbed.targets[target].processes.len() as u32;
                let plan =
                    LoadPlan { is_durable, ..durable_pairs(pairs, PublishRate::Window(1), MEASURED_TIME) };
                let title = format!("{name}, round {round} of {rounds}");
                // Deleting takes a connect for each session and node. Later rounds use other topics.
                runs.push(testbed.measure_once(target, &title, &plan, SessionCleanup::Keep).await?);
            }
        }
        let rates = samples(&results, |run| Some(run.per_second));
        let cpu = samples(&results, |run| Some(run.broker.map_or(0.0, |usage| usage.cpu_percent)));
        let baseline = median(&rates[0]);
        for ((target, rates), cpu) in testbed.targets.iter().zip(&rates).zip(&cpu) {
            let cells = [
                median_and_range(rates, 1e3),
                format!("{:.1} ×", median(rates) / baseline),
                format!("{:.1} %", median(cpu) / target.processes.len() as f64),
            ];
            out += &row(&format!("{name}, {}", target.name), cells);
        }
    }
    Ok(out)
}
