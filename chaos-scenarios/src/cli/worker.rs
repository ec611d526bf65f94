//! `chaos perform`: the hidden subcommand that executes one run for a parent process.

use super::args::{EngineArgs, family};
use super::file;
use crate::run::engines::Engine;
use crate::run::engines::operations;
use crate::run::engines::subprocess::RunReport;
use clap::Args;
use rustix::time::{ClockId, clock_gettime};
use std::io::Write as _;
use std::time::Duration;

/// How much time a run may take beyond its scenario's real time before it counts as livelocked.
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(120);
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);
/// Ends a deadlocked run, which uses no CPU time, after an hour.
const WATCHDOG_INTERVALS_MAX: u32 = 3_600;

#[derive(Args)]
pub(crate) struct WorkerArgs {
    /// A name from `chaos list`
    scenario: String,
    /// The seed
    seed: u64,
    #[command(flatten)]
    pub(crate) runner: EngineArgs,
    // Whether the result includes the lines of the trace.
    #[arg(long)]
    lines: bool,
    // A scenario file to run in place of `scenario`.
    #[arg(long)]
    file: Option<String>,
}

pub(crate) fn run(args: &WorkerArgs) -> Result<u8, String> {
    let engine = args.runner.available_engine()?;
    let family = match &args.file {
        Some(path) => file::family(path, engine)?,
        None => family(&args.scenario)?,
    };
    let scenario =
        engine.adapted(family.scenario(args.seed)).ok_or("this engine does not support the scenario")?;
    let real_time = Duration::from_millis(scenario.phases.safety_ms + scenario.phases.liveness_ms);
    std::thread::spawn(move || {
        if engine == Engine::Process {
            std::thread::sleep(WATCHDOG_TIMEOUT + real_time);
        } else {
            wait_until_stuck(|| {
                std::thread::sleep(WATCHDOG_INTERVAL);
                Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).expect("CPU time is positive")
            });
        }
        eprintln!("the run timed out: a task may be waking itself in a loop");
        std::process::exit(super::CRASHED.into());
    });
    let report = match args.file.is_none() && family.name == operations::FAMILY.name {
        true => operations::run(args.seed),
        false => RunReport::of(family, &scenario, args.runner.perform(&scenario, args.lines, true)?),
    };
    let text = serde_json::to_string(&report).map_err(|error| error.to_string())?;
    writeln!(std::io::stdout().lock(), "{text}").map_err(|error| error.to_string())?;
    Ok(0)
}

/// Returns once a simulated run counts as stuck. `next_cpu_time` waits for one interval.
///
/// Simulated time stands still while a task keeps waking itself. CPU time reveals that loop, whereas wall
/// time also passes while a busy host runs other processes.
fn wait_until_stuck(mut next_cpu_time: impl FnMut() -> Duration) {
    for _ in 0..WATCHDOG_INTERVALS_MAX {
        if next_cpu_time() >= WATCHDOG_TIMEOUT {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watchdog_counts_only_the_cpu_time_of_the_run() {
        for (cpu_percent, expected) in [(100, 120), (10, 1_200), (0, 3_600)] {
            let mut intervals = 0;
            wait_until_stuck(|| {
                intervals += 1;
                WATCHDOG_INTERVAL * intervals * cpu_percent / 100
            });
            assert_eq!(intervals, expected);
        }
    }
}
