//! `bench`: measures a broker's resource usage per message and per idle connection, and compares
//! Quorate with other brokers on the same host.
//!
//! The results describe the broker's process and are read from `/proc`. This process generates the
//! load. The brokers alternate within each round, so that background load on the host affects them
//! equally.

mod architectures;
mod brokers;
mod cores;
mod large_state;
mod load;
mod members;
mod misuse;
mod probe;
mod report;
mod rounds;

use clap::{Arg, ArgAction, Command, value_parser};
use real_runtime::Failure;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::runtime::{Builder, LocalOptions};

/// The command-line options.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// The number of rounds. Each round runs every workload on every broker.
    pub(crate) rounds: usize,
    /// The number of deliveries per workload and round.
    pub(crate) deliveries: u64,
    /// The number of idle connections.
    pub(crate) idle: usize,
    /// Whether to compare Quorate's architectures instead of comparing brokers.
    pub(crate) architectures: bool,
    /// Whether to run the benchmark of misbehaving clients.
    pub(crate) misuse: bool,
    /// Whether to run the benchmark of the memory and disk usage of cluster members.
    pub(crate) members: bool,
    /// Whether to run the benchmark of a second I/O thread.
    pub(crate) cores: bool,
    /// The message counts for the large-state benchmark, which runs if the list is not empty.
    pub(crate) held: Vec<u32>,
    /// Measure only the brokers, architectures or scenarios whose name contains this string.
    pub(crate) only: Option<String>,
    /// The Markdown file whose benchmark section is replaced with the results.
    pub(crate) write: Option<PathBuf>,
}

fn main() -> ExitCode {
    let options = options();
    let result = measure(&options).and_then(|text| {
        println!("{text}");
        match &options.write {
            Some(path) => report::write(path, &text),
            None => Ok(()),
        }
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("bench: {failure}");
            ExitCode::from(failure.status())
        }
    }
}

/// Runs the selected benchmark and returns its results as Markdown.
fn measure(options: &Options) -> Result<String, Failure> {
    real_runtime::internal::os::limits::raise_open_files()
        .map_err(|error| failed("raise the limit of open files", error))?;
    let runtime = Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build_local(LocalOptions::default())
        .map_err(|error| failed("start", error))?;
    if options.misuse {
        misuse::run(options, &runtime)
    } else if !options.held.is_empty() {
        large_state::run(options, &runtime)
    } else if options.cores {
        cores::run(options)
    } else if options.members {
        members::run(options, &runtime)
    } else if options.architectures {
        architectures::run(options, &runtime)
    } else {
        rounds::run(options, &runtime).map(|results| report::markdown(&results))
    }
}

fn options() -> Options {
    let number = |name: &'static str, default: &'static str, help: &'static str| {
        Arg::new(name)
            .long(name)
            .default_value(default)
            .value_parser(value_parser!(u32).range(1..))
            .help(help)
    };
    let matches = Command::new("bench")
        .about("Measures the cost per message and per idle connection in Quorate, mosquitto and rumqttd")
        .arg(number("rounds", "5", "Number of rounds over all brokers and workloads"))
        .arg(number("deliveries", "100000", "Deliveries per workload and round"))
        .arg(number("idle", "1000", "Idle connections"))
        .arg(
            Arg::new("architectures")
                .long("architectures")
                .action(ArgAction::SetTrue)
                .help("Measure Quorate's own architectures instead, with three nodes each"),
        )
        .arg(
            Arg::new("misuse")
                .long("misuse")
                .action(ArgAction::SetTrue)
                .help("Instead measure the effect of misbehaving clients on Quorate and on a normal client"),
        )
        .arg(
            Arg::new("members")
                .long("members")
                .action(ArgAction::SetTrue)
                .help("Instead measure the memory and disk usage of cluster members"),
        )
        .arg(
            Arg::new("cores")
                .long("cores")
                .action(ArgAction::SetTrue)
                .help("Instead measure a node's throughput gain from a second thread"),
        )
        .arg(
            Arg::new("held")
                .long("held")
                .value_name("MESSAGES")
                .value_delimiter(',')
                .value_parser(value_parser!(u32).range(1_000..))
                .help("Instead measure the cost of storing this many retained and this many queued messages"),
        )
        .arg(Arg::new("only").long("only").value_name("NAME").help("Only brokers with NAME in their name"))
        .arg(
            Arg::new("write")
                .long("write")
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("Replace the results section of this file, e.g. docs/reference/performance.md"),
        )
        .get_matches();
    let number = |name| *matches.get_one::<u32>(name).expect("it has a default");
    Options {
        rounds: number("rounds") as usize,
        deliveries: u64::from(number("deliveries")),
        idle: number("idle") as usize,
        architectures: matches.get_flag("architectures"),
        misuse: matches.get_flag("misuse"),
        cores: matches.get_flag("cores"),
        members: matches.get_flag("members"),
        held: matches.get_many("held").into_iter().flatten().copied().collect(),
        only: matches.get_one::<String>("only").cloned(),
        write: matches.get_one::<PathBuf>("write").cloned(),
    }
}

/// Builds a "cannot ..." error for a failure of the benchmark itself.
pub(crate) fn failed(doing: &str, error: impl std::fmt::Display) -> Failure {
    Failure::run(format!("cannot {doing}: {error}"))
}
