//! Measures nodes under CPU quotas, to calibrate and validate the simulator's CPU model.

use super::host_latency::{loopback_us, sync_quartiles_us};
use super::{QUOTA, QUOTA_PERIOD, Testbed, durable_pairs, interrupted, security};
use crate::experiments::brokers::temp_dir;
use crate::experiments::{Options, failed};
use quorate_common::error::Failure;
use quorate_loadgen::proc_stats::host_description;
use quorate_loadgen::round::SessionCleanup;
use quorate_loadgen::{LoadPlan, PublishRate};
use serde_json::json;
use std::time::Duration;

/// The clusters, as architecture, size, and the number of leading `CALIBRATION` workloads that they run.
const CLUSTERS: [(&str, u32, usize); 10] = [
    ("centralized", 1, CALIBRATION.len()),
    ("ownership", 3, CALIBRATION.len()),
    ("ownership", 9, 0),
    ("single-log", 3, 0),
    ("single-log", 9, 0),
    ("routes", 3, 0),
    ("routes", 9, 0),
    ("flooding", 3, 2),
    ("flooding", 9, 0),
    ("tree", 9, 0),
];
/// The workloads to which the simulator's CPU costs are fitted, as whether sessions are durable, the
/// publisher-subscriber pairs per node, and the speed.
const CALIBRATION: [(bool, u32, PublishRate); 6] = [
    (true, 20, PublishRate::Window(16)),
    (true, 50, PublishRate::Window(1)),
    (false, 100, PublishRate::Window(1)),
    (false, 20, PublishRate::Window(16)),
    (false, 10, PublishRate::Rate(500)),
    (true, 10, PublishRate::Rate(200)),
];
/// The workload that validates the CPU model by measuring capacity. It is not used for fitting.
const VALIDATION: (bool, u32, PublishRate) = (true, 100, PublishRate::Window(1));
const MEASURED_TIME: Duration = Duration::from_secs(2);

/// Returns JSON with the rate and the CPU usage of each workload in each round, and with the costs of TLS and
/// logins.
pub(crate) async fn run(options: &Options) -> Result<String, Failure> {
    let sync_us = sync_quartiles_us(temp_dir()?.path()).map_err(|error| failed("time a sync", error))?;
    let network_us = loopback_us().map_err(|error| failed("time the loopback interface", error))?;
    let mut testbed = Testbed::new()?;
    let mut security = Vec::new();
    for round in (1..=options.rounds).filter(|_| options.selects("security")) {
        eprintln!("security: TLS and logins, round {round} of {}", options.rounds);
        let costs = testbed.progress.unless_stopped(security::measure_round()).await;
        security.push(costs.ok_or_else(interrupted)??.to_string());
    }
    let mut cases = Vec::new();
    for (architecture, nodes, fitted) in CLUSTERS {
        let name = format!("{architecture}, {nodes} nodes{}", if fitted > 0 { ", fitted" } else { "" });
        if !options.selects(&name) {
            continue;
        }
        for workload in CALIBRATION.into_iter().take(fitted).chain([VALIDATION]) {
            cases.push((testbed.targets.len(), architecture, nodes, workload, Vec::new()));
        }
        testbed.add_throttled(&name, architecture, nodes as usize)?;
    }
    if security.is_empty() || !cases.is_empty() {
        testbed.settle(options).await?;
    }
    for round in 1..=options.rounds {
        for (target, _, nodes, (is_durable, pairs, speed), runs) in &mut cases {
            let plan =
                LoadPlan { is_durable: *is_durable, ..durable_pairs(*pairs * *nodes, *speed, MEASURED_TIME) };
            let title = format!("{plan}, round {round} of {}", options.rounds);
            runs.push(testbed.measure_once(*target, &title, &plan, SessionCleanup::Keep).await?);
        }
    }
    let lines = cases.iter().map(|(_, architecture, nodes, workload, runs)| {
        let (is_durable, pairs, speed) = *workload;
        let cpu_percent =
            runs.iter().map(|run| run.broker.map(|usage| (usage.cpu_percent * 10.0).round() / 10.0));
        let speed = match speed {
            PublishRate::Window(window) => json!({ "window": window }),
            PublishRate::Rate(rate) => json!({ "rate": rate }),
        };
        json!({
            "architecture": architecture,
            "nodes": nodes,
            "pairs_per_node": pairs,
            "is_durable": is_durable,
            "speed": speed,
            "is_validation": *workload == VALIDATION,
            "per_second": runs.iter().map(|run| run.per_second.round()).collect::<Vec<_>>(),
            "cpu_percent": cpu_percent.collect::<Vec<_>>(),
        })
        .to_string()
    });
    let host = json!({
        "description": host_description(),
        "sync_us": sync_us,
        "network_us": network_us,
        "quota_us": [QUOTA.as_micros(), QUOTA_PERIOD.as_micros()],
    });
    let [security, cases] = [security, lines.collect()].map(|lines| lines.join(",\n"));
    Ok(format!("{{\"host\":{host},\"security\":[\n{security}\n],\"cases\":[\n{cases}\n]}}"))
}
