//! The experiments of the `bench` binary. Each starts its own brokers on this host, and reports their
//! resource usage as Markdown.
//!
//! This process generates the load. The brokers alternate within each round, so that background load
//! on the host affects them equally.

mod architectures;
mod brokers;
mod comparison;
mod cores;
mod export;
mod fixed_load;
mod handshakes;
mod lab;
mod large_state;
mod members;
mod misuse;
mod power_cut;
mod retry;
mod strace;
mod timed;
mod year;

use quorate_common::error::Failure;
use quorate_common::secret::new_secret;
use quorate_loadgen::progress::Progress;
use quorate_loadgen::report::markdown;
use quorate_loadgen::{local_runtime, raise_file_limit};
use quorate_node::auth::Passwords;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::Duration;

/// The number of bytes in a mebibyte.
const MIB: f64 = 1_048_576.0;

/// The benchmark experiment to run.
#[derive(Clone, Debug)]
pub(crate) enum Experiment {
    /// The cost per message and per idle connection, in Quorate and in other brokers.
    Comparison,
    /// The cost per message in each of Quorate's architectures.
    Architectures,
    /// Measures how misbehaving clients affect the broker and a well-behaved client.
    Misuse,
    /// The memory and disk usage of cluster members.
    Members,
    /// The throughput gain from a second I/O thread.
    Cores,
    /// Measures the cost of a large broker state, once for each of the given numbers of stored
    /// messages.
    LargeState(Vec<u32>),
    /// Measures a backup and a restore, once for each of the given numbers of stored messages.
    Backup(Vec<u32>),
    /// Measures `quorate export`, once for each of the given numbers of recorded messages.
    Export(Vec<u32>),
    /// Measures the archive's queries for each of the given numbers of readings, and its cost for each reading.
    Archive(Vec<u32>),
    /// The cost of a delivery to a durable session, in Quorate and in other brokers.
    Durable,
    /// The cost and the latency of a sensor's reading, in Quorate and in the replicated peers.
    Sensors {
        /// The values of `latency_budget_ms`, each for a cluster of its own.
        budgets_ms: Vec<u32>,
        /// Another `quorate` executable to measure, with default settings.
        baseline: Option<PathBuf>,
        /// The length of each round.
        time: Duration,
        /// Whether each node has a modelled SD card.
        has_sd_cards: bool,
    },
    /// The throughput of three and nine nodes under CPU quotas, with equal load for each node.
    Scaling,
    /// The system calls for an unbatched durable message on three nodes.
    SystemCalls,
    /// The measurements for the simulator's CPU model, as JSON.
    Calibration,
    /// Measures the queue of an offline subscriber, once for each of the given numbers of messages.
    Backlog {
        /// The numbers of messages.
        counts: Vec<u32>,
        /// The size of each payload, in bytes.
        payload_bytes: usize,
        /// The nodes' `protection.memory_max_mib`, which their peak memory must not exceed.
        memory_max_mib: Option<u32>,
    },
    /// Compares the drain rates of the recorder and of a subscriber that stores nothing.
    Recorder {
        /// The number of queued readings.
        messages: u32,
        /// The size of each payload, in bytes.
        payload_bytes: usize,
    },
    /// Measures the simultaneous reconnect of this many devices with durable sessions.
    Storm(u32),
    /// Runs the devices of one node for [`Experiment::Storm`], in a child process.
    StormWorker,
    /// The CPU time of the core's thread for a TLS connect.
    Handshakes {
        /// Another `quorate` executable to measure.
        baseline: Option<PathBuf>,
    },
    /// The time until devices with generated passwords publish after a restart of all nodes.
    PowerCut {
        /// The number of devices.
        devices: usize,
        /// Another `quorate` executable to measure.
        baseline: Option<PathBuf>,
    },
    /// Runs a sensor lab with TLS, passwords, a bridge, groups and presence through `kill -9`, a hung disk, a
    /// frozen node, a rolling restart and a power cut, and checks the outcome.
    Lab {
        /// The number of devices.
        devices: usize,
        /// The time limit for a PUBACK, and for a device to publish again after a failover.
        deadline: Duration,
        /// The file for the measurements that validate the simulator's CPU model.
        json: Option<PathBuf>,
    },
    /// Runs three nodes with shifted clocks through the faults of a year, and checks the outcome, the alerts
    /// and the growth of memory and disk.
    Year {
        /// Whether the date advances by many days at a time, and two phases are left out.
        is_short: bool,
    },
}

/// The command-line options of the `bench` binary.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// The experiment to run.
    pub(crate) experiment: Experiment,
    /// The number of rounds. Each round runs every workload on every broker.
    pub(crate) rounds: usize,
    /// The number of deliveries per workload and round.
    pub(crate) deliveries: u64,
    /// The number of idle connections.
    pub(crate) idle: usize,
    /// The time that a new cluster gets to balance its shard leaders.
    pub(crate) settle: Duration,
    /// Measure only the brokers, architectures or scenarios whose name contains this string.
    pub(crate) only: Option<String>,
    /// The Markdown file whose benchmark section is replaced with the results.
    pub(crate) write: Option<PathBuf>,
}

impl Options {
    /// Whether `--only` selects `name`.
    fn selects(&self, name: &str) -> bool {
        self.only.as_deref().is_none_or(|only| name.contains(only))
    }
}

/// Runs the experiment and prints its results.
///
/// # Errors
/// If a broker does not start, a message is lost, or the results cannot be written.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    raise_file_limit()?;
    let runtime = local_runtime()?;
    let text = match &options.experiment {
        Experiment::Comparison => comparison::run(options, &runtime),
        Experiment::Architectures => architectures::run(options, &runtime),
        Experiment::Misuse => misuse::run(options, &runtime),
        Experiment::Members => members::run(options, &runtime),
        Experiment::Cores => cores::run(options),
        Experiment::LargeState(message_counts) => large_state::run(options, message_counts, &runtime),
        Experiment::Backup(message_counts) => large_state::backup::run(options, message_counts, &runtime),
        Experiment::Export(sizes) => export::run(options, sizes),
        Experiment::Archive(sizes) => runtime.block_on(large_state::archive::run(options, sizes)),
        Experiment::Durable => runtime.block_on(timed::durable::run(options)),
        Experiment::Sensors { budgets_ms, baseline, time, has_sd_cards } => {
            let baseline = baseline.as_deref();
            runtime.block_on(timed::sensors::run(options, budgets_ms, baseline, *time, *has_sd_cards))
        }
        Experiment::Scaling => runtime.block_on(timed::scaling::run(options)),
        Experiment::SystemCalls => runtime.block_on(timed::system_calls::run(options)),
        Experiment::Calibration => runtime.block_on(timed::calibration::run(options)),
        Experiment::Backlog { counts, payload_bytes, memory_max_mib } => {
            runtime.block_on(large_state::backlog::run(options, counts, *payload_bytes, *memory_max_mib))
        }
        Experiment::Recorder { messages, payload_bytes } => {
            runtime.block_on(large_state::backlog::recorder::run(options, *messages, *payload_bytes))
        }
        Experiment::Year { is_short } => runtime.block_on(year::run(*is_short)),
        Experiment::Storm(devices) => runtime.block_on(large_state::storm::run(options, *devices)),
        Experiment::Lab { devices, deadline, json } => {
            runtime.block_on(lab::run(options, *devices, *deadline, json.as_deref()))
        }
        Experiment::Handshakes { baseline } => {
            runtime.block_on(handshakes::run(options, baseline.as_deref()))
        }
        Experiment::PowerCut { devices, baseline } => {
            runtime.block_on(power_cut::run(*devices, baseline.as_deref()))
        }
        Experiment::StormWorker => {
            let result = runtime.block_on(large_state::storm::devices::run());
            return result.map_err(|error| failed("run the devices", error));
        }
    }?;
    writeln!(io::stdout(), "{text}").map_err(|error| failed("write to standard output", error))?;
    options.write.as_ref().map_or(Ok(()), |path| markdown::write_section(path, &text))
}

/// Runs `work`, and fails if a stop signal arrives first.
async fn until_interrupted<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let mut progress = Progress::new().map_err(|error| failed("install the signal handlers", error))?;
    progress.unless_stopped(work).await.ok_or_else(|| Failure::run("interrupted"))?
}

/// A random password and its hash.
fn new_password() -> Result<(String, String), Failure> {
    let password = new_secret().map_err(|error| failed("generate a password", error))?;
    let hash =
        Passwords::hash(password.as_bytes(), false).map_err(|error| failed("hash a password", error))?;
    Ok((password, hash))
}

/// Builds the error "cannot `action`: `error`".
fn failed(action: &str, error: impl Display) -> Failure {
    Failure::run(format!("cannot {action}: {error}"))
}

/// Converts an error that already names its action, such as one of a cluster.
fn failure(error: impl Display) -> Failure {
    Failure::run(error.to_string())
}
