//! `chaos perform`: the hidden subcommand that executes one run for a parent process.

use super::engine;
use chaos_scenarios::engines::Engine;
use chaos_scenarios::engines::subprocess::RunReport;
use clap::ArgMatches;
use std::io::Write as _;
use std::time::Duration;

/// How much wall-clock time a run may take beyond its scenario's real time before it counts as livelocked.
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn run(options: &ArgMatches) -> Result<u8, String> {
    let family = super::story(options)?.ok_or("a scenario is required")?;
    let seed = options.get_one::<u64>("seed").copied().ok_or("a seed is required")?;
    let engine = engine(options)?;
    let scenario =
        engine.adapted(family.scenario(seed)).ok_or("this engine does not support the scenario")?;
    // Real processes may use up the scenario's whole time before they count as stuck.
    let phases = scenario.phases;
    let real_ms = if engine == Engine::Process { phases.safety_ms + phases.liveness_ms } else { 0 };
    // Simulated time stands still while a task keeps waking itself, so limit the real time.
    std::thread::spawn(move || {
        std::thread::sleep(WATCHDOG_TIMEOUT + Duration::from_millis(real_ms));
        eprintln!("the run timed out: a task may be waking itself in a loop");
        std::process::exit(super::CRASHED.into());
    });
    let outcome = super::outcome(options, engine, &scenario, options.get_flag("lines"), true)?;
    let report = RunReport::of(family, &scenario, outcome);
    let text = report.to_line().map_err(|error| error.to_string())?;
    writeln!(std::io::stdout().lock(), "{text}").map_err(|error| error.to_string())?;
    Ok(0)
}
