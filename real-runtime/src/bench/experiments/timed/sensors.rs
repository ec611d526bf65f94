//! The CPU time and the latency of a sensor's reading, with and without a latency budget, and in the
//! replicated peers.

use super::{Testbed, durable_pairs, peers, samples, sd_card};
use crate::experiments::brokers::{Brokers, LOG_ERRORS, quorate};
use crate::experiments::large_state::nodes::LOG_SNAPSHOTS;
use crate::experiments::{Options, generated_by};
use quorate_common::error::Failure;
use quorate_loadgen::report::markdown::{header, median_and_range, row};
use quorate_loadgen::report::table::median;
use quorate_loadgen::results::RunResults;
use quorate_loadgen::{LoadPlan, PublishRate, Workload};
use quorate_process::DiskModel;
use std::path::Path;
use std::time::Duration;

/// The number of sensors. Each publishes once a second.
const SENSORS: u32 = 500;
const COLUMNS: [&str; 6] = [
    "CPU per message, µs",
    "÷ cheaper peer",
    "delivery (median, p99), ms",
    "PUBACK (median, p99), ms",
    "messages/s",
    "missing",
];

/// Returns a Markdown table with a row for each cluster, and a second table if the nodes have SD cards.
/// `baseline` is another `quorate` executable.
pub(crate) async fn run(
    options: &Options,
    budgets_ms: &[u32],
    baseline: Option<&Path>,
    time: Duration,
    has_sd_cards: bool,
) -> Result<String, Failure> {
    let plan = LoadPlan {
        workload: Workload::Logger,
        subscribers: 1,
        warm_up: Duration::from_secs(1),
        ..durable_pairs(SENSORS, PublishRate::Rate(SENSORS), time)
    };
    let program = quorate()?;
    let mut clusters = vec![("Quorate, default".to_owned(), program.as_path(), String::new())];
    for budget_ms in budgets_ms {
        let name = format!("Quorate, latency budget of {budget_ms} ms");
        clusters.push((name, program.as_path(), format!("latency_budget_ms = {budget_ms}\n")));
    }
    if let Some(baseline) = baseline {
        clusters.push(("Quorate, baseline".to_owned(), baseline, String::new()));
    }
    let mut testbed = Testbed::new()?;
    testbed.disk = has_sd_cards.then_some(DiskModel::SD_CARD);
    let log = if has_sd_cards { LOG_SNAPSHOTS } else { LOG_ERRORS };
    for (name, program, settings) in clusters {
        if options.selects(&name) {
            let nodes = Brokers::new(program)?.with_nodes(3, &format!("{log}{settings}"))?;
            testbed.add(name, nodes.with_disks(testbed.disk)?.start()?);
        }
    }
    peers::add_replicated(&mut testbed, options).await?;
    testbed.settle(options).await?;
    let rounds = options.rounds;
    let mut command = format!("bench --sensors --rounds {rounds} --seconds {}", time.as_secs());
    let tables = if has_sd_cards {
        command += " --sd-card";
        let (results, disks) = sd_card::measure(&mut testbed, &plan, rounds).await?;
        format!("{}\n{disks}", table(&testbed, &results))
    } else {
        let results = testbed.measure("sensors", &plan, rounds).await?;
        table(&testbed, &results)
    };
    Ok(generated_by(&command) + &tables)
}

fn table(testbed: &Testbed, results: &[Vec<RunResults>]) -> String {
    let costs = samples(results, |run| run.broker?.cpu_us_per_message);
    let cost = |index: usize| (!costs[index].is_empty()).then(|| median(&costs[index]));
    let peers = (0..costs.len()).filter(|index| testbed.peers.contains(&testbed.targets[*index].name));
    let peer_cost = peers.filter_map(cost).reduce(f64::min);
    let mut out = header("three nodes", COLUMNS);
    for (index, (target, runs)) in testbed.targets.iter().zip(results).enumerate() {
        let ratio = cost(index).zip(peer_cost).map(|(own, peer)| own / peer);
        let median_of = |value: fn(&RunResults) -> Option<f64>| median(&samples(results, value)[index]);
        let latency = |p50_us: f64, p99_us: f64| format!("{:.1}, {:.1}", p50_us / 1e3, p99_us / 1e3);
        let cells = [
            median_and_range(&costs[index], 1.0),
            ratio.map_or_else(|| "–".to_owned(), |ratio| format!("{ratio:.2}")),
            latency(
                median_of(|run| Some(run.latency.p50_us as f64)),
                median_of(|run| Some(run.latency.p99_us as f64)),
            ),
            latency(
                median_of(|run| Some(run.acknowledged?.p50_us as f64)),
                median_of(|run| Some(run.acknowledged?.p99_us as f64)),
            ),
            format!("{:.0}", median_of(|run| Some(run.per_second))),
            runs.iter().map(|run| run.lost + run.unsent).sum::<u64>().to_string(),
        ];
        out += &row(&target.name, cells);
    }
    out
}
