//! `bench`: measures a broker's resource usage per message and per idle connection, and compares
//! Quorate with other brokers on the same host.

mod args;
mod experiments;

use clap::Parser as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    let args = args::Args::parse();
    real_runtime::internal::commands::build_profile::note_unless_release();
    match experiments::run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("bench: {failure}");
            ExitCode::from(failure.status())
        }
    }
}
