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

use crate::args::{Args, Options, YearLength};
use quorate_common::error::Failure;
use quorate_common::secret::new_secret;
use quorate_loadgen::progress::ProgressDisplay;
use quorate_loadgen::report::markdown;
use quorate_loadgen::{local_runtime, raise_file_limit};
use quorate_node::auth::Passwords;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::time::Duration;

/// The number of bytes in a mebibyte.
const MIB: f64 = 1_048_576.0;

/// Runs the experiment that `args` selects, and prints its results.
///
/// # Errors
/// If a broker does not start, a message is lost, or the results cannot be written.
pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    raise_file_limit()?;
    let (runtime, options) = (local_runtime()?, &args.options());
    let (payload_bytes, executable) = (args.payload_bytes as usize, args.executable.as_deref());
    let text = match args {
        Args { misuse: true, .. } => misuse::run(options, &runtime),
        Args { held: Some(counts), .. } => large_state::run(options, counts, &runtime),
        Args { backup: Some(counts), .. } => large_state::backup::run(options, counts, &runtime),
        Args { export: Some(sizes), .. } => export::run(options, sizes),
        Args { archive: Some(sizes), .. } => runtime.block_on(large_state::archive::run(options, sizes)),
        Args { durable: true, .. } => runtime.block_on(timed::durable::run(options)),
        Args { sensors: true, latency_budget_ms, sd_card, .. } => {
            let (baseline, time) = (args.baseline.as_deref(), Duration::from_secs(args.seconds.into()));
            runtime.block_on(timed::sensors::run(options, latency_budget_ms, baseline, time, *sd_card))
        }
        Args { syscalls: true, .. } => runtime.block_on(timed::system_calls::run(options)),
        Args { scaling: true, .. } => runtime.block_on(timed::scaling::run(options)),
        Args { calibrate: true, .. } => runtime.block_on(timed::calibration::run(options)),
        Args { backlog: Some(counts), .. } => {
            runtime.block_on(large_state::backlog::run(options, counts, payload_bytes, args.memory_max_mib))
        }
        Args { recorder: Some(messages), .. } => {
            runtime.block_on(large_state::backlog::recorder::run(options, *messages, payload_bytes))
        }
        Args { year: Some(length), .. } => runtime.block_on(year::run(*length == YearLength::Short)),
        Args { storm: Some(devices), .. } => runtime.block_on(large_state::storm::run(options, *devices)),
        Args { handshakes: true, .. } => runtime.block_on(handshakes::run(options, executable)),
        Args { power_cut: Some(devices), .. } => {
            runtime.block_on(power_cut::run(*devices as usize, executable))
        }
        Args { storm_worker: true, .. } => {
            let result = runtime.block_on(large_state::storm::devices::run());
            return result.map_err(|error| failed("run the devices", error));
        }
        Args { lab: Some(devices), .. } => {
            let deadline = Duration::from_secs(args.deadline.into());
            runtime.block_on(lab::run(options, *devices as usize, deadline, args.lab_json.as_deref()))
        }
        Args { cores: true, .. } => cores::run(options),
        Args { members: true, .. } => members::run(options, &runtime),
        Args { architectures: true, .. } => architectures::run(options, &runtime),
        _ => comparison::run(options, &runtime),
    }?;
    writeln!(io::stdout(), "{text}").map_err(|error| failed("write to standard output", error))?;
    args.write.as_ref().map_or(Ok(()), |path| markdown::write_section(path, &text))
}

/// Runs `work`, and fails if a stop signal arrives first.
async fn until_interrupted<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    ProgressDisplay::new()?.unless_stopped(work).await.ok_or_else(|| Failure::run("interrupted"))?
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
