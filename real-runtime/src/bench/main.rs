//! `bench`: measures a broker's resource usage per message and per idle connection, and compares
//! Quorate with other brokers on the same host.
//!
//! This file only parses the command line. The experiments are in `loadgen/experiments`.

use clap::{Arg, ArgAction, Command, value_parser};
use real_runtime::internal::loadgen::experiments::{self, Experiment, Options};
use std::path::PathBuf;
use std::process::ExitCode;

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
        .arg(messages(
            "held",
            "Instead measure the cost of storing this many retained and this many queued messages",
        ))
        .arg(messages(
            "backup",
            "Instead measure a backup and a restore of this many retained and queued messages",
        ))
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
    } else if matches.get_flag("cores") {
        Experiment::Cores
    } else if matches.get_flag("members") {
        Experiment::Members
    } else if matches.get_flag("architectures") {
        Experiment::Architectures
    } else {
        Experiment::Comparison
    };
    Options {
        experiment,
        rounds: number("rounds") as usize,
        deliveries: u64::from(number("deliveries")),
        idle: number("idle") as usize,
        only: matches.get_one::<String>("only").cloned(),
        write: matches.get_one::<PathBuf>("write").cloned(),
    }
}
