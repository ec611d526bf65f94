//! Compares the cost per message and per idle connection of Quorate and other brokers.
//!
//! Publishers saturate the broker with batches of 4, and at most 400 deliveries are outstanding for each
//! subscriber. TLS is version 1.3, with AES-256 and full handshakes with ECDSA P-256.
//!
//! System calls are counted in one further run under `strace`. `--write` omits that run, because the manual
//! shows only the first table.

use super::brokers::BrokerKind;
use super::fixed_load::{FixedLoad, LoadCase};
use super::strace::SyscallCounter;
use super::{Options, failed, generated_by};
use quorate_common::error::Failure;
use quorate_loadgen::meter::ResourceMeter;
use quorate_loadgen::proc_stats;
use quorate_loadgen::report::markdown::{header, median_and_range, row};
use quorate_loadgen::{BenchClient, Endpoint};
use tokio::runtime::LocalRuntime;

/// The number of deliveries in a run under strace. It is small because strace slows the broker
/// down.
const TRACED_DELIVERIES: u64 = 5_000;

/// The workload with a single message in flight is slow, so its number of deliveries is divided by
/// this value.
const ONE_BY_ONE_DIVISOR: u64 = 10;

/// The results of the broker comparison.
struct ComparisonResults {
    costs: Vec<WorkloadCost>,
    idle: Vec<IdleCost>,
    /// Brokers and tools that were not found.
    missing: Vec<&'static str>,
}

/// One broker's resource usage for one workload.
struct WorkloadCost {
    kind: BrokerKind,
    case: LoadCase,
    /// CPU time per delivery in microseconds, one sample per round.
    cpu_us: Vec<f64>,
    /// System calls per delivery, if strace could count them.
    syscalls: Option<f64>,
}

/// One broker's resource usage per idle connection.
struct IdleCost {
    kind: BrokerKind,
    /// CPU time to establish a connection, in microseconds, one sample per round.
    cpu_us: Vec<f64>,
    /// Bytes of resident memory per connection, one sample per round.
    bytes: Vec<f64>,
}

/// Runs every workload on every broker in turn, and returns a Markdown table. With `count_syscalls`, a table
/// of system calls follows.
pub(super) fn run(
    options: &Options,
    runtime: &LocalRuntime,
    count_syscalls: bool,
) -> Result<String, Failure> {
    let (mut kinds, mut missing) = (Vec::new(), Vec::new());
    for kind in BrokerKind::ALL {
        let is_selected = options.selects(kind.name());
        match kind.program() {
            Some(_) if is_selected => kinds.push(kind),
            None if is_selected => missing.push(kind.name()),
            _ => {}
        }
    }
    if missing.contains(&BrokerKind::QuorateSync.name()) {
        return Err(failed(
            "find the quorate executable",
            "build it first: cargo build --release -p real-runtime",
        ));
    }
    let pairs = || LoadCase::ALL.into_iter().flat_map(|case| kinds.iter().map(move |&kind| (kind, case)));
    let mut costs: Vec<WorkloadCost> =
        pairs().map(|(kind, case)| WorkloadCost { kind, case, cpu_us: Vec::new(), syscalls: None }).collect();
    let mut idle: Vec<IdleCost> =
        kinds.iter().map(|&kind| IdleCost { kind, cpu_us: Vec::new(), bytes: Vec::new() }).collect();
    for round in 0..options.rounds {
        for cost in &mut costs {
            eprintln!("round {}: {}, {}", round + 1, cost.case.name(), cost.kind.name());
            let divisor = if cost.case.is_one_by_one() { ONE_BY_ONE_DIVISOR } else { 1 };
            cost.cpu_us.push(cpu(runtime, cost, options.deliveries.div_ceil(divisor))?);
        }
        for idle in &mut idle {
            let (cpu_us, bytes) = idle_cost(runtime, idle.kind, options.idle)?;
            idle.cpu_us.push(cpu_us);
            idle.bytes.push(bytes);
        }
    }
    if count_syscalls {
        for cost in &mut costs {
            cost.syscalls = syscalls(runtime, cost)?;
        }
        if costs.iter().any(|cost| cost.syscalls.is_none()) {
            missing.push("strace");
        }
    }
    Ok(markdown(options, &ComparisonResults { costs, idle, missing }))
}

/// CPU time per delivery, in microseconds.
fn cpu(runtime: &LocalRuntime, cost: &WorkloadCost, deliveries: u64) -> Result<f64, Failure> {
    let broker = cost.kind.start()?;
    runtime.block_on(async {
        let load = prepare(cost, broker.endpoint()).await?;
        let meter = ResourceMeter::start(&[broker.pid()])?;
        let delivered = load.run(deliveries).await.map_err(|error| failed(&action(cost), error))?;
        meter.cpu_us_per_message(delivered)
    })
}

/// System calls per delivery.
fn syscalls(runtime: &LocalRuntime, cost: &WorkloadCost) -> Result<Option<f64>, Failure> {
    let broker = cost.kind.start()?;
    runtime.block_on(async {
        let load = prepare(cost, broker.endpoint()).await?;
        let Some(trace) = SyscallCounter::attach(broker.pid())? else { return Ok(None) };
        let delivered = load.run(TRACED_DELIVERIES).await.map_err(|error| failed(&action(cost), error))?;
        Ok(Some(trace.detach()? as f64 / delivered as f64))
    })
}

/// Opens `connections` idle connections. Returns the broker's cost per connection: the CPU time to
/// establish it, in microseconds, and the resident memory, in bytes.
fn idle_cost(runtime: &LocalRuntime, kind: BrokerKind, connections: usize) -> Result<(f64, f64), Failure> {
    let broker = kind.start()?;
    runtime.block_on(async {
        let mut clients = Vec::with_capacity(connections + 1);
        // The first client triggers one-time initialization in the broker, so it is not counted.
        let mut before = None;
        for index in 0..=connections {
            let connecting = BenchClient::connect(broker.endpoint(), format!("idle-{index}"), true);
            clients.push(
                connecting.await.map_err(|error| failed(&format!("connect to {}", kind.name()), error))?,
            );
            if before.is_none() {
                before = Some((proc_stats::cpu(broker.pid())?, proc_stats::resident(broker.pid())?));
            }
        }
        let (cpu, bytes) = before.unwrap_or_default();
        let cpu = proc_stats::cpu(broker.pid())?.saturating_sub(cpu);
        let bytes = proc_stats::resident(broker.pid())?.saturating_sub(bytes);
        let connections = connections as f64;
        Ok((cpu.as_secs_f64() * 1e6 / connections, bytes as f64 / connections))
    })
}

async fn prepare(cost: &WorkloadCost, endpoint: &Endpoint) -> Result<FixedLoad, Failure> {
    FixedLoad::prepare(endpoint, endpoint, cost.case).await.map_err(|error| failed(&action(cost), error))
}

fn action(cost: &WorkloadCost) -> String {
    format!("run {} on {}", cost.case.name(), cost.kind.name())
}

fn markdown(options: &Options, results: &ComparisonResults) -> String {
    let Options { rounds, deliveries, idle, .. } = options;
    let mut out = generated_by(&format!("bench --rounds {rounds} --deliveries {deliveries}"));
    out += &table(results, "CPU per delivery, µs", |cost| Some(median_and_range(&cost.cpu_us, 1.0)));
    out += &row("CPU per connect, µs", results.idle.iter().map(|idle| median_and_range(&idle.cpu_us, 1.0)));
    out += &row(
        &format!("memory per connection, of {idle}, KiB"),
        results.idle.iter().map(|idle| median_and_range(&idle.bytes, 1024.0)),
    );
    if results.costs.iter().any(|cost| cost.syscalls.is_some()) {
        out += "\n";
        out += &table(results, "system calls per delivery", |cost| {
            cost.syscalls.map(|syscalls| format!("{syscalls:.2}"))
        });
    }
    if !results.missing.is_empty() {
        out += &format!("\nSkipped because not installed on the `PATH`: {}.\n", results.missing.join(", "));
    }
    out
}

/// A table with one row per workload and one column per broker.
fn table(results: &ComparisonResults, title: &str, cell: impl Fn(&WorkloadCost) -> Option<String>) -> String {
    let mut out = broker_header(title, results);
    for case in LoadCase::ALL {
        let costs = results.costs.iter().filter(|cost| cost.case == case);
        out += &row(&case.name(), costs.map(|cost| cell(cost).unwrap_or_else(|| "–".to_owned())));
    }
    out
}

fn broker_header(title: &str, results: &ComparisonResults) -> String {
    header(title, results.idle.iter().map(|idle| idle.kind.name()))
}
