//! The command line of `bench`.

use crate::experiments::{Experiment, Options};
use clap::builder::RangedI64ValueParser;
use clap::{ArgAction, Parser, ValueEnum, value_parser};
use std::path::PathBuf;
use std::time::Duration;

/// The default number of rounds.
const ROUNDS: u32 = 5;
/// The default number of rounds for the experiments whose rounds are long.
const TIMED_ROUNDS: u32 = 3;

/// Parses the command line. Exits after `--help` or a usage error.
pub(crate) fn parse() -> Options {
    Args::parse().into_options()
}

/// Measures the cost per message and per idle connection in Quorate and in other brokers
#[derive(Parser)]
#[command(name = "bench")]
struct Args {
    // The default depends on the experiment, so clap does not apply it.
    #[arg(long, value_name = "rounds", value_parser = at_least(1))]
    #[arg(help = format!("Number of rounds over all brokers and workloads [default: {ROUNDS}]"))]
    rounds: Option<u32>,
    /// Deliveries per workload and round
    #[arg(long, value_name = "deliveries", default_value_t = 100_000, value_parser = at_least(1))]
    deliveries: u32,
    /// Idle connections
    #[arg(long, value_name = "idle", default_value_t = 1_000, value_parser = at_least(1))]
    idle: u32,
    /// Measure Quorate's own architectures instead, with three nodes each
    #[arg(long)]
    architectures: bool,
    /// Instead measure the effect of misbehaving clients on Quorate and on a normal client
    #[arg(long)]
    misuse: bool,
    /// Instead measure the memory and disk usage of cluster members
    #[arg(long)]
    members: bool,
    /// Instead measure a node's throughput gain from a second thread
    #[arg(long)]
    cores: bool,
    /// Instead measure the cost of storing this many retained and this many queued messages
    #[arg(long, value_name = "MESSAGES", value_delimiter = ',', value_parser = at_least(1_000))]
    #[arg(action = ArgAction::Set)]
    held: Option<Vec<u32>>,
    /// Instead measure a backup and a restore of this many retained and queued messages
    #[arg(long, value_name = "MESSAGES", value_delimiter = ',', value_parser = at_least(1_000))]
    #[arg(action = ArgAction::Set)]
    backup: Option<Vec<u32>>,
    /// Instead measure `quorate export` on a database with this many messages
    #[arg(long, value_name = "MESSAGES", value_delimiter = ',', value_parser = at_least(10_000))]
    #[arg(action = ArgAction::Set)]
    export: Option<Vec<u32>>,
    /// Instead measure the archive's queries on this many readings, and its cost for each reading
    #[arg(long, value_name = "READINGS", value_delimiter = ',', value_parser = at_least(100_000))]
    #[arg(action = ArgAction::Set)]
    archive: Option<Vec<u32>>,
    /// Instead compare durable sessions with other brokers (3 rounds by default)
    #[arg(long)]
    durable: bool,
    /// Instead compare 500 sensors and a durable logger with other clusters (3 rounds by default)
    #[arg(long)]
    sensors: bool,
    /// Latency budget of a further cluster for the sensors; separate several with commas
    #[arg(long, value_name = "MS", value_delimiter = ',', value_parser = at_least(1))]
    #[arg(action = ArgAction::Set, requires = "sensors", default_value = "60")]
    latency_budget_ms: Vec<u32>,
    /// Also run the sensors against this `quorate` executable, such as an earlier release
    #[arg(long, value_name = "FILE", requires = "sensors")]
    baseline: Option<PathBuf>,
    /// Length of each round of the sensors
    #[arg(long, value_name = "SECONDS", requires = "sensors", default_value_t = 4)]
    #[arg(value_parser = value_parser!(u32).range(1..=86_400))]
    seconds: u32,
    /// Give each node of the sensors a modelled SD card, and take backups meanwhile (needs root)
    #[arg(long, requires = "sensors")]
    sd_card: bool,
    /// Instead count the system calls of an unbatched durable message (needs strace)
    #[arg(long)]
    syscalls: bool,
    /// Instead compare 1, 3 and 9 nodes under CPU quotas (needs root; 3 rounds by default)
    #[arg(long)]
    scaling: bool,
    /// Instead print the measurements for the simulator's CPU model as JSON (needs root)
    #[arg(long)]
    calibrate: bool,
    /// Instead measure a queue of this many messages for one offline subscriber
    #[arg(long, value_name = "MESSAGES", value_delimiter = ',', value_parser = at_least(1_000))]
    #[arg(action = ArgAction::Set, group = "queue")]
    backlog: Option<Vec<u32>>,
    /// Instead measure how fast `quorate recorder` drains this many readings (3 rounds by default)
    #[arg(long, value_name = "MESSAGES", group = "queue", value_parser = at_least(1_000))]
    recorder: Option<u32>,
    /// Size of each message of the backlog
    #[arg(long, value_name = "BYTES", requires = "queue", default_value_t = 200)]
    #[arg(value_parser = value_parser!(u32).range(20..=65_536))]
    payload_bytes: u32,
    /// Memory limit of the nodes that hold the backlog; the run fails above it
    #[arg(long, value_name = "MIB", requires = "backlog", value_parser = at_least(1))]
    memory_max_mib: Option<u32>,
    /// Instead run three nodes through the faults of a year (needs libfaketime)
    #[arg(long, value_name = "LENGTH", num_args = 0..=1, default_missing_value = "full")]
    year: Option<YearLength>,
    /// Instead reconnect this many durable sessions at once (20000 by default)
    #[arg(long, value_name = "DEVICES", num_args = 0..=1, default_missing_value = "20000")]
    #[arg(value_parser = value_parser!(u32).range(1..=200_000))]
    storm: Option<u32>,
    #[arg(long, hide = true)]
    storm_worker: bool,
    /// Instead measure the CPU time of the core's thread for a TLS connect
    #[arg(long, group = "logins")]
    handshakes: bool,
    /// Instead restart all nodes under this many devices with generated passwords
    #[arg(long, value_name = "DEVICES", group = "logins")]
    #[arg(value_parser = value_parser!(u32).range(1..=10_000))]
    power_cut: Option<u32>,
    /// Measure this quorate executable, for a baseline (handshakes, power cut)
    #[arg(long, value_name = "FILE", requires = "logins")]
    executable: Option<PathBuf>,
    /// Instead run a secured lab through five faults (3000 devices by default)
    #[arg(long, value_name = "DEVICES", num_args = 0..=1, default_missing_value = "3000")]
    #[arg(value_parser = value_parser!(u32).range(30..=10_000))]
    lab: Option<u32>,
    /// Also write a basic lab's CPU usage and failover times to this file, for `chaos study`
    #[arg(long, value_name = "FILE", requires = "lab")]
    lab_json: Option<PathBuf>,
    /// Time in which a device of the lab must publish again
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = at_least(1))]
    deadline: u32,
    /// Time for a cluster to balance its leaders (durable, scaling, backlog, storm, lab, archive)
    #[arg(long, value_name = "SECONDS", default_value_t = 15)]
    settle: u32,
    /// Measure only the brokers or scenarios whose name contains NAME
    #[arg(long, value_name = "NAME")]
    only: Option<String>,
    /// Replace the results section of this file, e.g. docs/reference/performance.md
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum YearLength {
    Full,
    Short,
}

fn at_least(min: i64) -> RangedI64ValueParser<u32> {
    value_parser!(u32).range(min..)
}

impl Args {
    fn into_options(self) -> Options {
        let experiment = self.experiment();
        let is_timed = matches!(
            experiment,
            Experiment::Durable
                | Experiment::Sensors { .. }
                | Experiment::Scaling
                | Experiment::Recorder { .. }
        );
        Options {
            experiment,
            rounds: self.rounds.unwrap_or(if is_timed { TIMED_ROUNDS } else { ROUNDS }) as usize,
            deliveries: self.deliveries.into(),
            idle: self.idle as usize,
            settle: Duration::from_secs(self.settle.into()),
            only: self.only,
            write: self.write,
        }
    }

    fn experiment(&self) -> Experiment {
        match self {
            Args { misuse: true, .. } => Experiment::Misuse,
            Args { held: Some(counts), .. } => Experiment::LargeState(counts.clone()),
            Args { backup: Some(counts), .. } => Experiment::Backup(counts.clone()),
            Args { export: Some(sizes), .. } => Experiment::Export(sizes.clone()),
            Args { archive: Some(sizes), .. } => Experiment::Archive(sizes.clone()),
            Args { durable: true, .. } => Experiment::Durable,
            Args { sensors: true, .. } => Experiment::Sensors {
                budgets_ms: self.latency_budget_ms.clone(),
                baseline: self.baseline.clone(),
                time: Duration::from_secs(self.seconds.into()),
                has_sd_cards: self.sd_card,
            },
            Args { syscalls: true, .. } => Experiment::SystemCalls,
            Args { scaling: true, .. } => Experiment::Scaling,
            Args { calibrate: true, .. } => Experiment::Calibration,
            Args { backlog: Some(counts), .. } => Experiment::Backlog {
                counts: counts.clone(),
                payload_bytes: self.payload_bytes as usize,
                memory_max_mib: self.memory_max_mib,
            },
            Args { recorder: Some(messages), .. } => {
                Experiment::Recorder { messages: *messages, payload_bytes: self.payload_bytes as usize }
            }
            Args { year: Some(length), .. } => Experiment::Year { is_short: *length == YearLength::Short },
            Args { storm: Some(devices), .. } => Experiment::Storm(*devices),
            Args { handshakes: true, .. } => Experiment::Handshakes { baseline: self.executable.clone() },
            Args { power_cut: Some(devices), .. } => {
                Experiment::PowerCut { devices: *devices as usize, baseline: self.executable.clone() }
            }
            Args { storm_worker: true, .. } => Experiment::StormWorker,
            Args { lab: Some(devices), .. } => Experiment::Lab {
                devices: *devices as usize,
                deadline: Duration::from_secs(self.deadline.into()),
                json: self.lab_json.clone(),
            },
            Args { cores: true, .. } => Experiment::Cores,
            Args { members: true, .. } => Experiment::Members,
            Args { architectures: true, .. } => Experiment::Architectures,
            _ => Experiment::Comparison,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Args;
    use clap::Parser as _;

    #[test]
    fn default_number_of_rounds_depends_on_the_experiment() {
        let rounds = |line: &str| Args::parse_from(line.split(' ')).into_options().rounds;
        let lines = ["bench", "bench --durable", "bench --scaling", "bench --durable --rounds 5"];
        assert_eq!(lines.map(rounds), [5, 3, 3, 5]);
    }
}
