//! Experiments that run the timed workloads of `quorate bench` against brokers that they start.

pub(super) mod calibration;
mod cpu_quota;
pub(super) mod durable;
mod host_latency;
mod nats;
mod peers;
mod rabbitmq;
pub(super) mod scaling;
mod sd_card;
mod security;
pub(super) mod sensors;
pub(super) mod system_calls;

use super::brokers::Brokers;
use super::cluster::wait_until_ready;
use super::{Options, failed};
use broker_core::codec::QoS;
use quorate_common::error::Failure;
use quorate_loadgen::progress::Progress;
use quorate_loadgen::results::RunResults;
use quorate_loadgen::round::Sessions;
use quorate_loadgen::target::Target;
use quorate_loadgen::{Plan, Speed, Workload, round};
use quorate_process::DiskModel;
use std::time::Duration;
use tokio::time::sleep;

/// A workload of QoS 1 publisher-subscriber pairs with durable sessions that stay connected.
const fn durable_pairs(pairs: u32, speed: Speed, time: Duration) -> Plan {
    Plan {
        workload: Workload::Pairs,
        publishers: pairs,
        subscribers: pairs,
        is_durable: true,
        qos: QoS::AtLeastOnce,
        size: 64,
        speed,
        warm_up: Duration::from_millis(500),
        time,
    }
}

/// The brokers and clusters to compare. Their processes are killed on drop.
struct Testbed {
    targets: Vec<Target>,
    processes: Vec<Brokers>,
    progress: Progress,
    /// The names of the third-party targets.
    peers: Vec<String>,
    /// The modelled disk for each node of the replicated peers, in place of the host's disk.
    disk: Option<DiskModel>,
}

impl Testbed {
    fn new() -> Result<Self, Failure> {
        let progress = Progress::new().map_err(|error| failed("install the signal handlers", error))?;
        Ok(Testbed { targets: Vec::new(), processes: Vec::new(), progress, peers: Vec::new(), disk: None })
    }

    fn add(&mut self, name: impl Into<String>, nodes: Brokers) {
        self.targets.push(Target {
            name: name.into(),
            endpoints: nodes.endpoints.clone(),
            processes: nodes.pids(),
        });
        self.processes.push(nodes);
    }

    /// Adds a third-party broker. If it loses messages, the caller must report them.
    fn add_peer(&mut self, name: String, nodes: Brokers) {
        self.peers.push(name.clone());
        self.add(name, nodes);
    }

    /// Waits until the clusters have balanced their leaders and every node accepts clients.
    async fn settle(&mut self, options: &Options) -> Result<(), Failure> {
        if self.targets.is_empty() {
            return Err(Failure::usage("--only selects no installed broker; omit it to measure all"));
        }
        let ready = async {
            sleep(options.settle).await;
            for nodes in &self.processes {
                wait_until_ready(nodes).await?;
            }
            Ok(())
        };
        self.progress.unless_stopped(ready).await.ok_or_else(interrupted)?
    }

    /// Runs `plan` on the targets in turn, and returns the rounds of each. Fails if Quorate loses a message.
    async fn measure(
        &mut self,
        workload: &str,
        plan: &Plan,
        rounds: usize,
    ) -> Result<Vec<Vec<RunResults>>, Failure> {
        let mut results = vec![Vec::new(); self.targets.len()];
        for round in 1..=rounds {
            for (target, results) in results.iter_mut().enumerate() {
                let title = format!("{workload}, round {round} of {rounds}");
                results.push(self.measure_once(target, &title, plan, Sessions::Delete).await?);
            }
        }
        Ok(results)
    }

    async fn measure_once(
        &mut self,
        target: usize,
        title: &str,
        plan: &Plan,
        sessions: Sessions,
    ) -> Result<RunResults, Failure> {
        let target = &self.targets[target];
        let title = format!("{}: {title}", target.name);
        self.progress.begin(title.clone());
        let run = round::measure(target, plan, "bench", sessions, &mut self.progress).await;
        self.progress.end();
        let run = run?.filter(|_| !self.progress.has_stopped()).ok_or_else(interrupted)?;
        eprintln!(
            "{title}: {:.0} a second, {} duplicates, {} reordered, load generator at {:.0} % CPU",
            run.per_second, run.duplicates, run.reordered, run.own_cpu_percent
        );
        if run.lost > 0 && !self.peers.contains(&target.name) {
            return Err(Failure::run(format!("{title}: lost {} of {} messages", run.lost, run.sent)));
        }
        Ok(run)
    }
}

/// For each broker, the `value` of its rounds in ascending order.
fn samples(results: &[Vec<RunResults>], value: fn(&RunResults) -> Option<f64>) -> Vec<Vec<f64>> {
    let of_broker = |runs: &Vec<RunResults>| {
        let mut values: Vec<f64> = runs.iter().filter_map(value).collect();
        values.sort_by(f64::total_cmp);
        values
    };
    results.iter().map(of_broker).collect()
}

fn interrupted() -> Failure {
    Failure::run("interrupted before the last round ended")
}
