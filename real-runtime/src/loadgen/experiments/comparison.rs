//! Runs every broker with every workload, in turn, for several rounds.

use crate::brokers::Subject;
use crate::load::{Load, Shape, Workload};
use crate::probe::{self, Trace};
use crate::{Options, failed};
use real_runtime::Failure;
use real_runtime::internal::loadgen::{BenchClient, Endpoint};
use tokio::runtime::LocalRuntime;

/// The number of deliveries in a run under strace. It is small because strace slows the broker
/// down.
const TRACED_DELIVERIES: u64 = 5_000;

/// The one-by-one workload is slow, so its number of deliveries is divided by this.
const ONE_BY_ONE_SHARE: u64 = 10;

/// The results of the broker comparison.
pub(crate) struct Results {
    pub(crate) options: Options,
    pub(crate) costs: Vec<Cost>,
    pub(crate) idle: Vec<Idle>,
    /// Brokers and tools that were not found.
    pub(crate) missing: Vec<&'static str>,
}

/// One broker's resource usage for one workload.
pub(crate) struct Cost {
    pub(crate) subject: Subject,
    pub(crate) workload: Workload,
    /// CPU time per delivery in microseconds, one sample per round, sorted.
    pub(crate) cpu_us: Vec<f64>,
    /// System calls per delivery, if strace could count them.
    pub(crate) calls: Option<f64>,
}

/// One broker's resource usage per idle connection.
pub(crate) struct Idle {
    pub(crate) subject: Subject,
    /// CPU time to establish a connection, in microseconds, one sample per round, sorted.
    pub(crate) cpu_us: Vec<f64>,
    /// Bytes of resident memory per connection, one sample per round, sorted.
    pub(crate) bytes: Vec<f64>,
}

/// Runs the broker comparison as configured in `options`.
pub(crate) fn run(options: &Options, runtime: &LocalRuntime) -> Result<Results, Failure> {
    let (mut subjects, mut missing) = (Vec::new(), Vec::new());
    for subject in Subject::ALL {
        let wanted = options.only.as_deref().is_none_or(|only| subject.name().contains(only));
        match subject.program() {
            Some(_) if wanted => subjects.push(subject),
            None if wanted => missing.push(subject.name()),
            _ => {}
        }
    }
    if missing.contains(&Subject::QuorateSync.name()) {
        return Err(failed("find quorate", "build it first: cargo build --release -p real-runtime"));
    }
    let pairs = || {
        Workload::ALL
            .into_iter()
            .flat_map(|workload| subjects.iter().map(move |&subject| (subject, workload)))
    };
    let mut costs: Vec<Cost> = pairs()
        .map(|(subject, workload)| Cost { subject, workload, cpu_us: Vec::new(), calls: None })
        .collect();
    let mut idle: Vec<Idle> =
        subjects.iter().map(|&subject| Idle { subject, cpu_us: Vec::new(), bytes: Vec::new() }).collect();
    for round in 0..options.rounds {
        for cost in &mut costs {
            eprintln!("round {}: {}, {}", round + 1, cost.workload.name(), cost.subject.name());
            let share = if cost.workload.shape == Shape::OneByOne { ONE_BY_ONE_SHARE } else { 1 };
            cost.cpu_us.push(cpu(runtime, cost, options.deliveries.div_ceil(share))?);
        }
        for idle in &mut idle {
            let (cpu_us, bytes) = connection(runtime, idle.subject, options.idle)?;
            idle.cpu_us.push(cpu_us);
            idle.bytes.push(bytes);
        }
    }
    for cost in &mut costs {
        cost.calls = calls(runtime, cost)?;
        cost.cpu_us.sort_by(f64::total_cmp);
    }
    for idle in &mut idle {
        idle.cpu_us.sort_by(f64::total_cmp);
        idle.bytes.sort_by(f64::total_cmp);
    }
    if costs.iter().any(|cost| cost.calls.is_none()) {
        missing.push("strace");
    }
    Ok(Results { options: options.clone(), costs, idle, missing })
}

/// CPU time per delivery, in microseconds.
fn cpu(runtime: &LocalRuntime, cost: &Cost, deliveries: u64) -> Result<f64, Failure> {
    let broker = cost.subject.start()?;
    runtime.block_on(async {
        let load = prepare(cost, broker.door()).await?;
        let before = probe::cpu(broker.process())?;
        let delivered = load.run(deliveries).await.map_err(|error| failed(&doing(cost), error))?;
        let used = probe::cpu(broker.process())? - before;
        Ok(used.as_secs_f64() * 1e6 / delivered as f64)
    })
}

/// System calls per delivery.
fn calls(runtime: &LocalRuntime, cost: &Cost) -> Result<Option<f64>, Failure> {
    let broker = cost.subject.start()?;
    runtime.block_on(async {
        let load = prepare(cost, broker.door()).await?;
        let Some(trace) = Trace::attach(broker.process())? else { return Ok(None) };
        let delivered = load.run(TRACED_DELIVERIES).await.map_err(|error| failed(&doing(cost), error))?;
        Ok(Some(trace.detach()? as f64 / delivered as f64))
    })
}

/// CPU time until a connection is established, in microseconds, and its resident memory in bytes.
fn connection(runtime: &LocalRuntime, subject: Subject, connections: usize) -> Result<(f64, f64), Failure> {
    let broker = subject.start()?;
    runtime.block_on(async {
        let mut clients = Vec::with_capacity(connections + 1);
        // The first client triggers one-time initialization in the broker, so it is not counted.
        let mut before = None;
        for index in 0..=connections {
            let connecting = BenchClient::connect(broker.door(), format!("idle-{index}"), true);
            clients.push(
                connecting.await.map_err(|error| failed(&format!("connect to {}", subject.name()), error))?,
            );
            if before.is_none() {
                before = Some((probe::cpu(broker.process())?, probe::resident(broker.process())?));
            }
        }
        let (cpu, bytes) = before.unwrap_or_default();
        let cpu = probe::cpu(broker.process())?.saturating_sub(cpu);
        let bytes = probe::resident(broker.process())?.saturating_sub(bytes);
        let connections = connections as f64;
        Ok((cpu.as_secs_f64() * 1e6 / connections, bytes as f64 / connections))
    })
}

async fn prepare(cost: &Cost, door: &Endpoint) -> Result<Load, Failure> {
    Load::prepare(door, door, cost.workload).await.map_err(|error| failed(&doing(cost), error))
}

fn doing(cost: &Cost) -> String {
    format!("run {} on {}", cost.workload.name(), cost.subject.name())
}
