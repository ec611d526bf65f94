//! A Raft key-value store under simulation, with classic bugs that a command-line argument enables.
//!
//! ```text
//! cargo run --release --example raft_store                       the correct store
//! cargo run --release --example raft_store -- --list             the bugs
//! cargo run --release --example raft_store -- ack-before-fsync   the store with one bug
//! cargo run --release --example raft_store -- --find             the runs until each bug is found
//! cargo run --release --example raft_store -- --benchmark 2000   blind against guided search
//! ```
//!
//! Start reading at `campaign.rs`, then `node.rs`. Section numbers in the comments refer to Ongaro and
//! Ousterhout, "In Search of an Understandable Consensus Algorithm" (extended version, 2014).

mod benchmark;
mod campaign;

use campaign::{Bug, campaign};
use std::process::ExitCode;

/// The number of runs, unless `SIM_SEEDS` is set.
const RUNS: u64 = 20_000;
const USAGE: &str = "usage: raft_store [BUG | --list | --find | --benchmark RUNS_MAX]";

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(|argument| argument.to_string_lossy()).collect();
    match &arguments[..] {
        [] => drop(campaign(None).run(RUNS)),
        [flag] if flag == "--help" || flag == "-h" => println!("{USAGE}"),
        [flag] if flag == "--list" => {
            for (_, name, description) in Bug::ALL {
                println!("{name:<26} {description}");
            }
        }
        [flag] if flag == "--find" => benchmark::print_first_failures(RUNS),
        [flag, rest @ ..] if flag == "--benchmark" => match rest {
            [runs_max] if let Ok(runs_max @ 1..) = runs_max.parse() => benchmark::print_table(runs_max),
            _ => {
                eprintln!("--benchmark needs one positive number of runs for each trial, such as 2000");
                return ExitCode::from(2);
            }
        },
        [name] => match Bug::ALL.iter().find(|(_, known, _)| known == name) {
            Some((bug, ..)) => drop(campaign(Some(*bug)).run(RUNS)),
            None => {
                eprintln!("unknown bug {name:?}; run `raft_store --list` for the names");
                return ExitCode::from(2);
            }
        },
        _ => {
            eprintln!("too many arguments; {USAGE}");
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}
