//! `bench`: measures a broker's resource usage per message and per idle connection, and compares
//! Quorate with other brokers on the same host.

mod args;
mod experiments;

use std::process::ExitCode;

fn main() -> ExitCode {
    match experiments::run(&args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("bench: {failure}");
            ExitCode::from(failure.status())
        }
    }
}
