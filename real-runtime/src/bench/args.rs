//! The command line of `bench`.

use clap::builder::RangedI64ValueParser;
use clap::{ArgAction, Parser, ValueEnum, value_parser};
use std::path::PathBuf;
use std::time::Duration;

/// The default number of rounds.
const ROUNDS: u32 = 5;
/// The default number of rounds for the experiments whose rounds are long.
const TIMED_ROUNDS: u32 = 3;

/// Measures the cost per message and per idle connection in Quorate and in other brokers
#[derive(Parser)]
#[command(name = "bench")]
pub(crate) struct Args {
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
    pub(crate) architectures: bool,
    /// Instead measure the effect of misbehaving clients on Quorate and on a normal client
    #[arg(long)]
    pub(crate) misuse: bool,
    /// Instead measure the memory and disk usage of cluster members
    #[arg(long)]
    pub(crate) members: bool,
    /// Instead measure a node's throughput gain from a second thread
    #[arg(long)]
    pub(crate) cores: bool,
    /// Instead measure the cost of storing this many retained and this many queued messages
    #[arg(long, value_name = "MESSAGES", value_delimiter = ',', value_parser = at_least(1_000))]
    #[arg(action = ArgAction::Set)]
    pub(crate) held: Option<Vec<u32>>,
    /// Instead measure a backup and a restore of this many retained and queued messages
    #[arg(long, value_name = "MESSAGES", value_delimiter = ',', value_parser = at_least(1_000))]
    #[arg(action = ArgAction::Set)]
    pub(crate) backup: Option<Vec<u32>>,
    /// Instead measure `quorate export` on a database with this many messages
    #[arg(long, value_name = "MESSAGES", value_delimiter = ',', value_parser = at_least(10_000))]
    #[arg(action = ArgAction::Set)]
    pub(crate) export: Option<Vec<u32>>,
    /// Instead measure the archive's queries on this many readings, and its cost for each reading
    #[arg(long, value_name = "READINGS", value_delimiter = ',', value_parser = at_least(100_000))]
    #[arg(action = ArgAction::Set)]
    pub(crate) archive: Option<Vec<u32>>,
    /// Instead compare durable sessions with other brokers (3 rounds by default)
    #[arg(long)]
    pub(crate) durable: bool,
    /// Instead compare 500 sensors and a durable logger with other clusters (3 rounds by default)
    #[arg(long)]
    pub(crate) sensors: bool,
    /// Latency budget of a further cluster for the sensors; separate several with commas
    #[arg(long, value_name = "MS", value_delimiter = ',', value_parser = at_least(1))]
    #[arg(action = ArgAction::Set, requires = "sensors", default_value = "60")]
    pub(crate) latency_budget_ms: Vec<u32>,
    /// Also run the sensors against this `quorate` executable, such as an earlier release
    #[arg(long, value_name = "FILE", requires = "sensors")]
    pub(crate) baseline: Option<PathBuf>,
    /// Length of each round of the sensors
    #[arg(long, value_name = "SECONDS", requires = "sensors", default_value_t = 4)]
    #[arg(value_parser = value_parser!(u32).range(1..=86_400))]
    pub(crate) seconds: u32,
    /// Give each node of the sensors a modelled SD card, and take backups meanwhile (needs root)
    #[arg(long, requires = "sensors")]
    pub(crate) sd_card: bool,
    /// Instead count the system calls of an unbatched durable message (needs strace)
    #[arg(long)]
    pub(crate) syscalls: bool,
    /// Instead compare 1, 3 and 9 nodes under CPU quotas (needs root; 3 rounds by default)
    #[arg(long)]
    pub(crate) scaling: bool,
    /// Instead print the measurements for the simulator's CPU model as JSON (needs root)
    #[arg(long)]
    pub(crate) calibrate: bool,
    /// Instead measure a queue of this many messages for one offline subscriber
    #[arg(long, value_name = "MESSAGES", value_delimiter = ',', value_parser = at_least(1_000))]
    #[arg(action = ArgAction::Set, group = "queue")]
    pub(crate) backlog: Option<Vec<u32>>,
    /// Instead measure how fast `quorate recorder` drains this many readings (3 rounds by default)
    #[arg(long, value_name = "MESSAGES", group = "queue", value_parser = at_least(1_000))]
    pub(crate) recorder: Option<u32>,
    /// Size of each message of the backlog
    #[arg(long, value_name = "BYTES", requires = "queue", default_value_t = 200)]
    #[arg(value_parser = value_parser!(u32).range(20..=65_536))]
    pub(crate) payload_bytes: u32,
    /// Memory limit of the nodes that hold the backlog; the run fails above it
    #[arg(long, value_name = "MIB", requires = "backlog", value_parser = at_least(1))]
    pub(crate) memory_max_mib: Option<u32>,
    /// Instead run three nodes through the faults of a year (needs libfaketime)
    #[arg(long, value_name = "LENGTH", num_args = 0..=1, default_missing_value = "full")]
    pub(crate) year: Option<SoakTestLength>,
    /// Instead reconnect this many durable sessions at once (20000 by default)
    #[arg(long, value_name = "DEVICES", num_args = 0..=1, default_missing_value = "20000")]
    #[arg(value_parser = value_parser!(u32).range(1..=200_000))]
    pub(crate) storm: Option<u32>,
    #[arg(long, hide = true)]
    pub(crate) storm_worker: bool,
    /// Instead measure the CPU time of the core's thread for a TLS connect
    #[arg(long, group = "logins")]
    pub(crate) handshakes: bool,
    /// Instead restart all nodes under this many devices with generated passwords
    #[arg(long, value_name = "DEVICES", group = "logins")]
    #[arg(value_parser = value_parser!(u32).range(1..=10_000))]
    pub(crate) power_cut: Option<u32>,
    /// Measure this quorate executable, for a baseline (handshakes, power cut)
    #[arg(long, value_name = "FILE", requires = "logins")]
    pub(crate) executable: Option<PathBuf>,
    /// Instead run a secured lab through five faults (3000 devices by default)
    #[arg(long, value_name = "DEVICES", num_args = 0..=1, default_missing_value = "3000")]
    #[arg(value_parser = value_parser!(u32).range(30..=10_000))]
    pub(crate) lab: Option<u32>,
    /// Also write a basic lab's CPU usage and failover times to this file, for `chaos study`
    #[arg(long, value_name = "FILE", requires = "lab")]
    pub(crate) lab_json: Option<PathBuf>,
    /// Time in which a device of the lab must publish again
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = at_least(1))]
    pub(crate) deadline: u32,
    /// Time for a cluster to balance its leaders (durable, scaling, backlog, storm, lab, archive)
    #[arg(long, value_name = "SECONDS", default_value_t = 15)]
    settle: u32,
    /// Measure only the brokers or scenarios whose name contains NAME
    #[arg(long, value_name = "NAME")]
    only: Option<String>,
    /// Replace the results section of this file, e.g. docs/reference/performance.md
    #[arg(long, value_name = "FILE")]
    pub(crate) write: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum SoakTestLength {
    Full,
    Short,
}

fn at_least(min: i64) -> RangedI64ValueParser<u32> {
    value_parser!(u32).range(min..)
}

/// The command-line options that all experiments share.
#[derive(Clone, Debug)]
pub(crate) struct Options {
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
}

impl Options {
    /// Whether `--only` selects `name`.
    pub(crate) fn selects(&self, name: &str) -> bool {
        self.only.as_deref().is_none_or(|only| name.contains(only))
    }
}

impl Args {
    /// The options that all experiments share.
    pub(crate) fn options(&self) -> Options {
        let is_timed = self.durable || self.sensors || self.scaling || self.recorder.is_some();
        Options {
            rounds: self.rounds.unwrap_or(if is_timed { TIMED_ROUNDS } else { ROUNDS }) as usize,
            deliveries: self.deliveries.into(),
            idle: self.idle as usize,
            settle: Duration::from_secs(self.settle.into()),
            only: self.only.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Args;
    use clap::Parser as _;

    #[test]
    fn default_number_of_rounds_depends_on_the_experiment() {
        let rounds = |line: &str| Args::parse_from(line.split(' ')).options().rounds;
        let lines = ["bench", "bench --durable", "bench --scaling", "bench --durable --rounds 5"];
        assert_eq!(lines.map(rounds), [5, 3, 3, 5]);
    }
}
