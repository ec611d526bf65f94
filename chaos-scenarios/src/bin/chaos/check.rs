//! `chaos check`, and the checks of fault-free runs within `chaos run` and `chaos replay`.

use super::print::print;
use chaos_scenarios::check::architectures::{self, Architecture};
use chaos_scenarios::check::fault_free::{Check, Report};
use chaos_scenarios::check::trial::{Ending, Trial};

use clap::{Arg, ArgMatches, value_parser};
use std::process::Command;

pub(crate) fn command() -> clap::Command {
    let number = |name: &'static str| Arg::new(name).long(name).value_parser(value_parser!(u64));
    let parse = |name: &str| {
        Check::find(name).ok_or(
            "expected reference/, differential/, cost/ or instructions/ and the name of an architecture",
        )
    };
    clap::Command::new("check")
        .about("Checks fault-free runs against a model of MQTT or a single node, or for superlinear cost")
        .arg(
            Arg::new("check")
                .value_name("KIND/ARCHITECTURE")
                .required(true)
                .value_parser(parse)
                .help("KIND is reference, differential, cost or instructions, as in reference/ownership"),
        )
        .arg(number("seeds").value_name("N").default_value("1").help("The number of seeds"))
        .arg(number("from").value_name("SEED").default_value("0").help("The first seed"))
        .arg(Arg::new("workload").long("workload").value_parser(value_parser!(usize)).hide(true))
}

pub(crate) fn check(options: &ArgMatches) -> Result<u8, String> {
    let check = *options.get_one::<Check>("check").ok_or("a check is required")?;
    let [from, seeds] = ["from", "seeds"].map(|name| options.get_one::<u64>(name).copied().unwrap_or(0));
    if let Some(size) = options.get_one::<usize>("workload") {
        return print(&(check.run_workload(*size).join("\n") + "\n")).map(|()| 0);
    }
    let mut violations = 0;
    for seed in from..from.saturating_add(seeds) {
        if let Some(violation) = run(check, seed, false)?.violation {
            violations += 1;
            print(&format!("chaos replay {check} {seed}: {violation}\n"))?;
        }
    }
    print(&format!("{check}: {seeds} seeds, {violations} violations\n"))?;
    Ok(if violations == 0 { 0 } else { super::VIOLATED })
}

/// Replays the check that the arguments of `chaos replay` or `chaos shrink` name. Returns `None` if they
/// name a scenario.
pub(crate) fn replay(options: &ArgMatches) -> Option<Result<u8, String>> {
    let check = Check::find(options.get_one::<String>("scenario")?)?;
    let seed = options.get_one::<u64>("seed").ok_or_else(|| format!("a seed is required after {check}"));
    Some(seed.and_then(|seed| {
        let Report { lines, violation } = run(check, *seed, true)?;
        let verdict = violation.as_ref().map_or_else(|| "holds".to_owned(), |it| format!("violated: {it}"));
        print(&format!("{}\n\n{check} {seed} {verdict}\n", lines.join("\n")))?;
        Ok(if violation.is_none() { 0 } else { super::VIOLATED })
    }))
}

/// The architecture on which this `chaos run` also performs its fault-free checks. `None` for a campaign on
/// one scenario family or file, or with `--seeded-bug`.
pub(crate) fn architecture(options: &ArgMatches) -> Option<&'static Architecture> {
    if ["scenario", "file", "seeded-bug"].iter().any(|name| options.contains_id(name)) {
        return None;
    }
    let default = if options.get_flag("cluster") { "ownership" } else { "centralized" };
    architectures::find(options.get_one::<String>("architecture").map_or(default, String::as_str))
}

/// Runs the fault-free check that is scheduled for the seed of a passing `trial`. Returns the check's failure,
/// or else `trial`.
pub(crate) fn after(trial: Trial, architecture: &'static Architecture) -> Trial {
    let scheduled = Check::scheduled(architecture, trial.seed).filter(|_| trial.ending() == Ending::Holds);
    let Some((check, seed)) = scheduled else { return trial };
    match run(check, seed, false).expect("a scheduled check needs no other program").violation {
        Some(violation) => check.failure(seed, violation, trial),
        None => trial,
    }
}

fn run(check: Check, seed: u64, verbose: bool) -> Result<Report, String> {
    check.run(seed, verbose, |size| {
        let mut command = Command::new(super::program()?);
        command.args(["check", &check.to_string(), "--workload", &size.to_string()]);
        Ok(command)
    })
}
