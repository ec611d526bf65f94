//! `chaos check`, and the checks of fault-free runs within `chaos run` and `chaos replay`.

use super::args::CaseArgs;
use super::print::print;
use crate::check::architectures::Architecture;
use crate::check::fault_free::{CheckReport, FaultFreeCheck};
use crate::check::trial::{TrialOutcome, TrialResult};
use clap::Args;
use std::process::Command;

#[derive(Args)]
pub(crate) struct CheckArgs {
    /// KIND is reference, differential, twins, cost or instructions, as in reference/ownership
    #[arg(value_name = "KIND/ARCHITECTURE", value_parser = parse_check)]
    check: FaultFreeCheck,
    /// The number of seeds
    #[arg(long, value_name = "N", default_value_t = 1)]
    seeds: u64,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    from: u64,
    // Runs only the workload of this size, for a parent process that counts its instructions.
    #[arg(long, value_name = None, hide = true)]
    workload: Option<usize>,
}

fn parse_check(name: &str) -> Result<FaultFreeCheck, &'static str> {
    FaultFreeCheck::find(name).ok_or(
        "expected reference/, differential/, twins/, cost/ or instructions/ and the name of an architecture",
    )
}

pub(crate) fn check(args: &CheckArgs) -> Result<u8, String> {
    let CheckArgs { check, seeds, from, workload } = *args;
    if let Some(size) = workload {
        return print(&(check.run_workload(size).join("\n") + "\n")).map(|()| 0);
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
pub(crate) fn replay(args: &CaseArgs) -> Option<Result<u8, String>> {
    let check = FaultFreeCheck::find(&args.scenario)?;
    let seed = args.seed.ok_or_else(|| format!("a seed is required after {check}"));
    Some(seed.and_then(|seed| {
        let CheckReport { lines, violation } = run(check, seed, true)?;
        let verdict = violation.as_ref().map_or_else(|| "holds".to_owned(), |it| format!("violated: {it}"));
        print(&format!("{}\n\n{check} {seed} {verdict}\n", lines.join("\n")))?;
        Ok(if violation.is_none() { 0 } else { super::VIOLATED })
    }))
}

/// Runs the fault-free check that is scheduled for the seed of a passing `trial`. Returns the check's failure,
/// or else `trial`.
pub(crate) fn after(trial: TrialResult, architecture: &'static Architecture) -> TrialResult {
    let scheduled =
        FaultFreeCheck::scheduled(architecture, trial.seed).filter(|_| trial.ending() == TrialOutcome::Holds);
    let Some((check, seed)) = scheduled else { return trial };
    match run(check, seed, false).expect("a scheduled check needs no other program").violation {
        Some(violation) => check.failure(seed, violation, trial),
        None => trial,
    }
}

fn run(check: FaultFreeCheck, seed: u64, verbose: bool) -> Result<CheckReport, String> {
    check.run(seed, verbose, |size| {
        let mut command = Command::new(super::program()?);
        command.args(["check", &check.to_string(), "--workload", &size.to_string()]);
        Ok(command)
    })
}
