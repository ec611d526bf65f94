//! `bench`: measures a broker's resource usage per message and per idle connection, and compares
//! Quorate with other brokers on the same host.
//!
//! This file only parses the command line. The experiments are in `loadgen/experiments`.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, Command, value_parser};
use quorate_loadgen::experiments::{self, Experiment, Options};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// The default number of rounds for the experiments whose rounds are long.
const TIMED_ROUNDS: usize = 3;

fn main() -> ExitCode {
    match experiments::run(&options()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("bench: {failure}");
            ExitCode::from(failure.status())
        }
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
    let messages = |name: &'static str, help: &'static str| {
        Arg::new(name)
            .long(name)
            .value_name("MESSAGES")
            .value_delimiter(',')
            .value_parser(value_parser!(u32).range(1_000..))
            .help(help)
    };
    let matches = Command::new("bench")
        .about("Measures the cost per message and per idle connection in Quorate and in other brokers")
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
        .arg(messages(
            "held",
            "Instead measure the cost of storing this many retained and this many queued messages",
        ))
        .arg(messages(
            "backup",
            "Instead measure a backup and a restore of this many retained and queued messages",
        ))
        .arg(
            Arg::new("durable")
                .long("durable")
                .action(ArgAction::SetTrue)
                .help("Instead compare durable sessions with other brokers (3 rounds by default)"),
        )
        .arg(
            Arg::new("syscalls")
                .long("syscalls")
                .action(ArgAction::SetTrue)
                .help("Instead count the system calls of an unbatched durable message (needs strace)"),
        )
        .arg(
            Arg::new("scaling")
                .long("scaling")
                .action(ArgAction::SetTrue)
                .help("Instead measure 1, 3 and 9 nodes under CPU quotas (needs root; 3 rounds by default)"),
        )
        .arg(
            Arg::new("calibrate")
                .long("calibrate")
                .action(ArgAction::SetTrue)
                .help("Instead print the measurements for the simulator's CPU model as JSON (needs root)"),
        )
        .arg(messages("backlog", "Instead measure a queue of this many messages for one offline subscriber"))
        .arg(
            Arg::new("payload-bytes")
                .long("payload-bytes")
                .value_name("BYTES")
                .requires("backlog")
                .default_value("200")
                .value_parser(value_parser!(u32).range(20..=65_536))
                .help("Size of each message of the backlog"),
        )
        .arg(
            Arg::new("memory-max-mib")
                .long("memory-max-mib")
                .value_name("MIB")
                .requires("backlog")
                .value_parser(value_parser!(u32).range(1..))
                .help("Memory limit of the nodes that hold the backlog; the run fails above it"),
        )
        .arg(
            Arg::new("year")
                .long("year")
                .value_name("LENGTH")
                .num_args(0..=1)
                .default_missing_value("full")
                .value_parser(["full", "short"])
                .help("Instead run three nodes through the faults of a year (needs libfaketime)"),
        )
        .arg(
            Arg::new("storm")
                .long("storm")
                .value_name("DEVICES")
                .num_args(0..=1)
                .default_missing_value("20000")
                .value_parser(value_parser!(u32).range(1..=200_000))
                .help("Instead reconnect this many durable sessions at once (20000 by default)"),
        )
        .arg(Arg::new("storm-worker").long("storm-worker").action(ArgAction::SetTrue).hide(true))
        .arg(
            Arg::new("lab")
                .long("lab")
                .value_name("DEVICES")
                .num_args(0..=1)
                .default_missing_value("3000")
                .value_parser(value_parser!(u32).range(30..=10_000))
                .help("Instead run a secured lab through five faults (3000 devices by default)"),
        )
        .arg(
            Arg::new("lab-json")
                .long("lab-json")
                .value_name("FILE")
                .requires("lab")
                .value_parser(value_parser!(PathBuf))
                .help(
                    "Also write a basic lab's CPU usage and failover times to this file, for `chaos study`",
                ),
        )
        .arg(
            number("deadline", "10", "Time in which a device of the lab must publish again")
                .value_name("SECONDS"),
        )
        .arg(
            Arg::new("settle")
                .long("settle")
                .value_name("SECONDS")
                .default_value("15")
                .value_parser(value_parser!(u32))
                .help("Time for a cluster to balance its leaders (durable, scaling, backlog, storm, lab)"),
        )
        .arg(
            Arg::new("only")
                .long("only")
                .value_name("NAME")
                .help("Measure only the brokers or scenarios whose name contains NAME"),
        )
        .arg(
            Arg::new("write")
                .long("write")
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("Replace the results section of this file, e.g. docs/reference/performance.md"),
        )
        .get_matches();
    let number = |name| *matches.get_one::<u32>(name).expect("the option has a default value");
    let messages = |name| matches.get_many::<u32>(name).map(|counts| counts.copied().collect());
    let experiment = if matches.get_flag("misuse") {
        Experiment::Misuse
    } else if let Some(counts) = messages("held") {
        Experiment::LargeState(counts)
    } else if let Some(counts) = messages("backup") {
        Experiment::Backup(counts)
    } else if matches.get_flag("durable") {
        Experiment::Durable
    } else if matches.get_flag("syscalls") {
        Experiment::SystemCalls
    } else if matches.get_flag("scaling") {
        Experiment::Scaling
    } else if matches.get_flag("calibrate") {
        Experiment::Calibration
    } else if let Some(counts) = messages("backlog") {
        let memory_max_mib = matches.get_one("memory-max-mib").copied();
        Experiment::Backlog { counts, payload_bytes: number("payload-bytes") as usize, memory_max_mib }
    } else if let Some(length) = matches.get_one::<String>("year") {
        Experiment::Year { is_short: length == "short" }
    } else if let Some(devices) = matches.get_one::<u32>("storm") {
        Experiment::Storm(*devices)
    } else if matches.get_flag("storm-worker") {
        Experiment::StormWorker
    } else if let Some(devices) = matches.get_one::<u32>("lab") {
        let deadline = Duration::from_secs(number("deadline").into());
        Experiment::Lab { devices: *devices as usize, deadline, json: matches.get_one("lab-json").cloned() }
    } else if matches.get_flag("cores") {
        Experiment::Cores
    } else if matches.get_flag("members") {
        Experiment::Members
    } else if matches.get_flag("architectures") {
        Experiment::Architectures
    } else {
        Experiment::Comparison
    };
    let rounds = match (&experiment, matches.value_source("rounds")) {
        (Experiment::Durable | Experiment::Scaling, Some(ValueSource::DefaultValue)) => TIMED_ROUNDS,
        _ => number("rounds") as usize,
    };
    Options {
        experiment,
        rounds,
        deliveries: u64::from(number("deliveries")),
        idle: number("idle") as usize,
        settle: Duration::from_secs(number("settle").into()),
        only: matches.get_one::<String>("only").cloned(),
        write: matches.get_one::<PathBuf>("write").cloned(),
    }
}
