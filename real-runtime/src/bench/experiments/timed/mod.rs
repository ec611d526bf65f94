//! Experiments that run the timed workloads of `quorate bench` against brokers that they start.

pub(super) mod calibration;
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
use super::{Options, failure};
use broker_core::codec::QoS;
use quorate_common::error::Failure;
use quorate_loadgen::progress::ProgressDisplay;
use quorate_loadgen::results::RunResults;
use quorate_loadgen::round::SessionCleanup;
use quorate_loadgen::target::TargetBroker;
use quorate_loadgen::{LoadPlan, PublishRate, Workload, round};
use quorate_process::{CpuQuota, DiskModel};
use std::time::Duration;
use tokio::time::sleep;

/// A CPU quota is a tenth of a core. Its short period keeps the pauses of a throttled node far below the
/// election timeout.
const QUOTA_PERIOD: Duration = Duration::from_millis(20);
const QUOTA: Duration = Duration::from_millis(2);

/// A workload of QoS 1 publisher-subscriber pairs with durable sessions that stay connected.
const fn durable_pairs(pairs: u32, speed: PublishRate, time: Duration) -> LoadPlan {
    LoadPlan {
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
    targets: Vec<TargetBroker>,
    processes: Vec<Brokers>,
    /// A quota for each process, or none. They are declared later, because they must outlive the processes.
    quotas: Vec<CpuQuota>,
    progress: ProgressDisplay,
    /// The names of the third-party targets.
    peers: Vec<String>,
    /// The modelled disk for each node of the replicated peers, in place of the host's disk.
    disk: Option<DiskModel>,
}

impl Testbed {
    fn new() -> Result<Self, Failure> {
        let (targets, processes, quotas, peers) = Default::default();
        Ok(Testbed { targets, processes, quotas, progress: ProgressDisplay::new()?, peers, disk: None })
    }

    fn add(&mut self, name: impl Into<String>, nodes: Brokers) {
        self.targets.push(TargetBroker {
            name: name.into(),
            endpoints: nodes.endpoints.clone(),
            processes: nodes.pids(),
        });
        self.processes.push(nodes);
    }

    /// Starts nodes that each get a CPU quota in [`Testbed::settle`]. They have no I/O threads, because a
    /// node that starts without a quota assumes that it can use all cores of the host.
    fn add_throttled(&mut self, name: &str, architecture: &str, count: usize) -> Result<(), Failure> {
        for _ in 0..count {
            self.quotas.push(CpuQuota::new(QUOTA, QUOTA_PERIOD).map_err(failure)?);
        }
        self.add(name, Brokers::start_architecture(architecture, count, "[net]\nio_threads_max = 0\n")?);
        Ok(())
    }

    /// The process IDs of all nodes of all targets.
    fn pids(&self) -> impl Iterator<Item = u32> {
        self.targets.iter().flat_map(|target| &target.processes).copied()
    }

    /// Adds a third-party broker. If it loses messages, the caller must report them.
    fn add_peer(&mut self, name: String, nodes: Brokers) {
        self.peers.push(name.clone());
        self.add(name, nodes);
    }

    /// Waits until the clusters have balanced their leaders and every node accepts clients. Then applies the
    /// CPU quotas.
    async fn settle(&mut self, options: &Options) -> Result<(), Failure> {
        if self.targets.is_empty() {
            return Err(Failure::usage("--only selects no installed broker; omit it to measure all"));
        }
        let ready = async {
            sleep(options.settle).await;
            for nodes in &self.processes {
                nodes.wait_until_accepting().await?;
            }
            Ok::<_, Failure>(())
        };
        self.progress.unless_stopped(ready).await.ok_or_else(interrupted)??;
        self.quotas.iter().zip(self.pids()).try_for_each(|(quota, pid)| quota.apply(pid)).map_err(failure)
    }

    /// Runs `plan` on the targets in turn, and returns the rounds of each. Fails if Quorate loses a message.
    async fn measure(
        &mut self,
        workload: &str,
        plan: &LoadPlan,
        rounds: usize,
    ) -> Result<Vec<Vec<RunResults>>, Failure> {
        let mut results = vec![Vec::new(); self.targets.len()];
        for round in 1..=rounds {
            for (target, results) in results.iter_mut().enumerate() {
                let title = format!("{workload}, round {round} of {rounds}");
                results.push(self.measure_once(target, &title, plan, SessionCleanup::Delete).await?);
            }
        }
        Ok(results)
    }

    async fn measure_once(
        &mut self,
        target: usize,
        title: &str,
        plan: &LoadPlan,
        sessions: SessionCleanup,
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
