//! Measures a reconnect storm: many devices resume their durable sessions on three nodes at once.
//!
//! Each device has one subscription. It must resume its session and then receive a message, and retries after a
//! second if it is refused or disconnected. The time ends at the last CONNACK, and CPU time counts until the
//! nodes are idle. The growth of memory is that since startup, divided by all devices.

pub(crate) mod devices;

use super::fill::Publisher;
use super::{mib, seconds};
use crate::experiments::brokers::Brokers;
use crate::experiments::{Options, context, generated_by, progress};
use broker_core::codec::QoS;
use devices::{PHASE_TIMEOUT, WorkerAssignment, WorkerReport};
use quorate_common::error::Failure;
use quorate_loadgen::meter::ResourceMeter;
use quorate_loadgen::proc_stats::{peak, resident};
use quorate_loadgen::report::markdown::{header, row};
use quorate_process::ChildProcess;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const NODES: usize = 3;
/// The nodes count as idle if together they use less than this share of a core for [`IDLE_INTERVAL`].
const IDLE_CPU_PERCENT: f64 = 10.0;
const IDLE_INTERVAL: Duration = Duration::from_millis(300);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const COMMAND_BYTES: usize = 64;
const COLUMNS: [&str; 7] = [
    "until all are connected",
    "CPU per reconnect",
    "memory",
    "growth per device",
    "peak memory",
    "refused",
    "disconnected",
];

/// Measures `devices` devices with each kind of filter, and returns a Markdown table.
pub(crate) async fn run(options: &Options, devices: u32) -> Result<String, Failure> {
    let mut out = generated_by(&format!("bench --storm {devices}"));
    out += &header("filter", COLUMNS);
    for (name, last_level) in [("exact", "command"), ("wildcard", "#")] {
        if options.selects(name) {
            eprintln!("{devices} devices, {name} filter");
            let cells = measure(options, devices, last_level).await?;
            out += &progress(row(&format!("{name}, `dev/N/{last_level}`"), cells));
        }
    }
    Ok(out)
}

async fn measure(
    options: &Options,
    devices: u32,
    last_level: &str,
) -> Result<[String; COLUMNS.len()], Failure> {
    let nodes = Brokers::start_settled(NODES, options.settle, "").await?;
    let processes = nodes.pids();
    let empty = nodes.largest(resident)?;
    let mut workers = Vec::new();
    for (first, endpoint) in (0..).zip(&nodes.endpoints) {
        let assignment = WorkerAssignment {
            address: endpoint.address(),
            devices: (first..devices).step_by(NODES).collect(),
            last_level: last_level.to_owned(),
        };
        workers.push(WorkerProcess::start(&assignment).map_err(context("start a worker process"))?);
    }
    finish_phase(&mut workers).map_err(context("create the sessions"))?;
    wait_until_idle(&processes).await?;

    let (meter, started) = (ResourceMeter::start(&processes)?, Instant::now());
    workers.iter_mut().try_for_each(|worker| worker.send("")).map_err(context("start the storm"))?;
    finish_phase(&mut workers).map_err(context("reconnect the devices"))?;
    let elapsed = started.elapsed();
    // A node may still be attaching a session to its shards after CONNACK.
    wait_until_idle(&processes).await?;
    let cpu_us = meter.cpu_us_per_message(devices.into())?;
    let (memory, peak) = (nodes.largest(resident)?, nodes.largest(peak)?);

    publish_commands(&nodes, devices).await.map_err(context("publish to the devices"))?;
    let report = finish_phase(&mut workers).map_err(context("deliver a message to every device"))?;
    Ok([
        seconds(elapsed),
        format!("{cpu_us:.0} µs"),
        mib(memory),
        format!("{:.1} KiB", memory.saturating_sub(empty) as f64 / 1024.0 / f64::from(devices)),
        mib(peak),
        report.refused.to_string(),
        report.disconnected.to_string(),
    ])
}

async fn publish_commands(nodes: &Brokers, devices: u32) -> io::Result<()> {
    let commands = (0..devices).map(|device| (format!("dev/{device}/command"), COMMAND_BYTES));
    let mut publisher = Publisher::connect(nodes.endpoint()).await?;
    timeout(PHASE_TIMEOUT, publisher.publish(QoS::AtLeastOnce, false, commands)).await?
}

async fn wait_until_idle(processes: &[u32]) -> Result<(), Failure> {
    let started = Instant::now();
    while started.elapsed() < IDLE_TIMEOUT {
        let meter = ResourceMeter::start(processes)?;
        sleep(IDLE_INTERVAL).await;
        if meter.stop(0)?.0.is_some_and(|usage| usage.cpu_percent < IDLE_CPU_PERCENT) {
            return Ok(());
        }
    }
    eprintln!("the nodes are still busy after {}; the CPU time includes that load", seconds(IDLE_TIMEOUT));
    Ok(())
}

/// Blocks until every worker has finished its current phase, and adds up their reports.
fn finish_phase(workers: &mut [WorkerProcess]) -> io::Result<WorkerReport> {
    let mut total = WorkerReport::default();
    for worker in workers {
        let mut line = String::new();
        if worker.output.read_line(&mut line)? == 0 {
            return Err(io::Error::other("a worker process failed"));
        }
        let report: WorkerReport = serde_json::from_str(&line)?;
        total.refused += report.refused;
        total.disconnected += report.disconnected;
    }
    Ok(total)
}

/// A process that runs [`devices::run`]. It is killed on drop.
struct WorkerProcess {
    child: ChildProcess,
    output: BufReader<ChildStdout>,
}

impl WorkerProcess {
    fn start(assignment: &WorkerAssignment) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--storm-worker").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = ChildProcess::spawn(&mut command)?;
        let output = BufReader::new(child.take_stdout().expect("stdout is piped"));
        let mut worker = WorkerProcess { child, output };
        worker.send(&serde_json::to_string(assignment)?)?;
        Ok(worker)
    }

    fn send(&mut self, line: &str) -> io::Result<()> {
        writeln!(self.child.stdin().expect("stdin is piped"), "{line}")
    }
}
