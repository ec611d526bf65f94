//! `chaos perform`: one run in a process of its own, for the process that started this one.

use super::engine;
use chaos_scenarios::engines::Engine;
use chaos_scenarios::engines::apart::Account;
use clap::ArgMatches;
use std::io::Write as _;
use std::time::Duration;

/// No run takes longer than this beyond its own real time, unless its time stands still.
const TIME_MAX: Duration = Duration::from_secs(120);

pub(crate) fn perform(options: &ArgMatches) -> Result<u8, String> {
    let story = super::story(options)?.ok_or("a scenario is required")?;
    let seed = options.get_one::<u64>("seed").copied().ok_or("a seed is required")?;
    let engine = engine(options)?;
    let scenario = engine.adapted(story.scenario(seed)).ok_or("this engine cannot play that scenario")?;
    // Real processes may use up the scenario's whole time before they count as stuck.
    let phases = scenario.phases;
    let real_ms = if engine == Engine::Process { phases.safety_ms + phases.liveness_ms } else { 0 };
    // Simulated time stands still while a task keeps waking itself, so limit the real time.
    std::thread::spawn(move || {
        std::thread::sleep(TIME_MAX + Duration::from_millis(real_ms));
        eprintln!("the run does not come to an end: a task may wake itself for ever");
        std::process::exit(super::CRASHED.into());
    });
    let outcome = super::outcome(options, engine, &scenario, options.get_flag("lines"), true)?;
    let account = Account::of(story, &scenario, outcome);
    let text = account.to_line().map_err(|error| error.to_string())?;
    writeln!(std::io::stdout().lock(), "{text}").map_err(|error| error.to_string())?;
    Ok(0)
}
