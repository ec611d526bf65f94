//! The cost of a delivery to a durable session in one node, three nodes, RabbitMQ, NATS and mosquitto.
//!
//! Messages have QoS 1, subscribers stay connected, and clients are spread over the nodes. A sensor has one
//! message in flight, and any other publisher 16, except at the fixed rate. Latency runs from publish to
//! delivery, so it is mostly queueing in the saturated workloads.

use super::peers::{self, NATS, RABBITMQ};
use super::{Testbed, durable_pairs, samples};
use crate::experiments::brokers::Brokers;
use crate::experiments::{Options, generated_by};
use quorate_common::error::Failure;
use quorate_loadgen::report::markdown::{header, median_and_range, row};
use quorate_loadgen::report::table::median;
use quorate_loadgen::{LoadPlan, PublishRate, Workload};
use std::time::Duration;

const SATURATED: LoadPlan = durable_pairs(8, PublishRate::Window(16), Duration::from_millis(1_500));
const FAN_IN: LoadPlan = LoadPlan { workload: Workload::FanIn, publishers: 16, subscribers: 1, ..SATURATED };
const WORKLOADS: [(&str, LoadPlan); 5] = [
    ("16 to 1", FAN_IN),
    ("8 pairs", SATURATED),
    ("1 to 20", LoadPlan { workload: Workload::FanOut, publishers: 1, subscribers: 20, ..SATURATED }),
    ("300 sensors to a logger", LoadPlan { publishers: 300, speed: PublishRate::Window(1), ..FAN_IN }),
    // Linux counts CPU time in ticks of 10 ms, so a light load needs a longer round.
    ("8 pairs, 500 a second", durable_pairs(8, PublishRate::Rate(500), Duration::from_secs(4))),
];
const CLUSTER: &str = "three nodes";

/// Returns Markdown tables of the CPU time, the throughput and the latency.
pub(crate) async fn run(options: &Options) -> Result<String, Failure> {
    let mut testbed = start_brokers(options).await?;
    testbed.settle(options).await?;
    let names: Vec<String> = testbed.targets.iter().map(|target| target.name.clone()).collect();
    let ratio_title = format!("{CLUSTER} ÷ cheaper replicated peer");
    let mut cpu = header("CPU per delivery, µs", names.iter().chain([&ratio_title]));
    let mut throughput = header("thousand deliveries/s", &names);
    let mut latency = header("latency (median, p99), ms", &names);
    let mut losses = String::new();
    for (name, plan) in &WORKLOADS {
        let results = testbed.measure(name, plan, options.rounds).await?;
        let costs = samples(&results, |run| run.broker?.cpu_us_per_message);
        let ratio = ratio_to_peers(&names, &costs).map_or_else(|| "–".to_owned(), |it| format!("{it:.2}"));
        cpu += &row(name, costs.iter().map(|costs| median_and_range(costs, 1.0)).chain([ratio]));
        let rates = samples(&results, |run| Some(run.per_second));
        throughput += &row(name, rates.iter().map(|rates| median_and_range(rates, 1e3)));
        let p50 = samples(&results, |run| Some(run.latency.p50_us as f64 / 1e3));
        let p99 = samples(&results, |run| Some(run.latency.p99_us as f64 / 1e3));
        let cells = p50.iter().zip(&p99).map(|(p50, p99)| format!("{:.1}, {:.1}", median(p50), median(p99)));
        latency += &row(name, cells);
        for (broker, runs) in names.iter().zip(&results) {
            let lost: u64 = runs.iter().map(|run| run.lost).sum();
            if lost > 0 {
                losses += &format!("\n{broker}: {lost} deliveries of \"{name}\" timed out.\n");
            }
        }
    }
    let tables = [cpu, throughput, latency].join("\n");
    Ok(generated_by(&format!("bench --durable --rounds {}", options.rounds)) + &tables + &losses)
}

/// The cluster's median cost divided by that of the cheaper replicated peer, if both were measured.
fn ratio_to_peers(names: &[String], costs: &[Vec<f64>]) -> Option<f64> {
    let cost = |broker: &str| {
        let costs = &costs[names.iter().position(|name| name.starts_with(broker))?];
        (!costs.is_empty()).then(|| median(costs))
    };
    Some(cost(CLUSTER)? / [RABBITMQ, NATS].into_iter().filter_map(cost).reduce(f64::min)?)
}

async fn start_brokers(options: &Options) -> Result<Testbed, Failure> {
    let mut testbed = Testbed::new()?;
    for (count, name) in [(1, "one node"), (3, CLUSTER)] {
        if options.selects(name) {
            testbed.add(format!("{name}, fsync"), Brokers::start_nodes(count, "")?);
        }
    }
    peers::add_replicated(&mut testbed, options).await?;
    peers::add_mosquitto(&mut testbed, options)?;
    Ok(testbed)
}

#[cfg(test)]
mod tests {
    use super::ratio_to_peers;

    #[test]
    fn the_ratio_compares_the_cluster_with_the_cheaper_replicated_peer() {
        let names = ["one node", "mosquitto 2", "three nodes", "RabbitMQ 4", "NATS 2"].map(str::to_owned);
        let costs = [vec![1.0], vec![1.0], vec![1.0, 2.0, 9.0], vec![8.0], vec![4.0]];
        let ratio = |from: usize, to: usize| ratio_to_peers(&names[from..to], &costs[from..to]);
        assert_eq!([ratio(0, 5), ratio(0, 4), ratio(0, 3), ratio(3, 5)], [Some(0.5), Some(0.25), None, None]);
    }
}
