//! `cargo xtask mistakes`: checks that the campaigns catch the seeded bugs of the core.

use super::Task;
use crate::error::{Error, Result};
use crate::process::CommandExt;
use crate::sandbox::{CHANGE_VARIABLE, Change, Fate, Sandbox};
use crate::seeded_bug::{Judge, Kind, Options, Outcome, SeededBug};
use crate::{campaign, cargo, markdown};
use std::collections::BTreeSet;
use std::path::Path;

pub(super) const TASK: Task = Task { name: "mistakes", help: HELP, run };

const HELP: &str = "\
Counts the seeds that it takes to catch each seeded bug of the core.

Usage: ci/mistakes [--seeds N] [--table FILE] [NAME...]
       ci/mistakes --check [NAME...]

Plants the patches of chaos-scenarios/mistakes in a copy of the tree, and runs a campaign on
each until a seed fails. Stored regression seeds are not used. The task fails if no seed catches
a bug, unless its patch has a line `Judge: PACKAGE TESTS` and one of these tests fails.

Bugs that change only function bodies share one build, each behind a run-time switch. The others
are built one at a time.

  NAME           a part of a patch's file name (default: all patches)
  --seeds N      the seeds to try for each bug (default: 2000, and 5000 for cluster bugs)
  --table FILE   update the rows of these bugs in the tables of a Markdown page
  --check        only check that the patches apply and type-check, including the runtime's";

fn run(args: &[String]) -> Result<()> {
    let options = Options::parse(args.iter().filter(|arg| *arg != "--check"))?;
    if args.iter().any(|arg| arg == "--check") {
        return type_check(&options.select(|_| true)?);
    }
    let bugs = options.select(|kind| kind != Kind::Runtime)?;
    let sandbox = Sandbox::open("mistakes")?;
    let Plan { switched, alone } = plan(&sandbox, &bugs)?;

    let mut outcomes = Vec::new();
    if !switched.is_empty() {
        let chaos = sandbox.build(cargo::chaos_with_assertions())?;
        for (bug, number) in switched {
            outcomes.push(test(&sandbox, &chaos, bug, Some(&number), options.seeds)?);
        }
    }
    for bug in alone {
        sandbox.plant(bug)?;
        let chaos = sandbox.build(cargo::chaos_with_assertions())?;
        outcomes.push(test(&sandbox, &chaos, bug, None, options.seeds)?);
    }
    options.report(&outcomes)
}

struct Plan<'a> {
    /// The bugs that are planted in the sandbox, with the numbers of their switches.
    switched: Vec<(&'a SeededBug, String)>,
    /// The bugs that need a build of their own.
    alone: Vec<&'a SeededBug>,
}

/// Plants as many bugs as possible behind switches. The result has been type-checked.
fn plan<'a>(sandbox: &Sandbox, bugs: &'a [SeededBug]) -> Result<Plan<'a>> {
    let changes = sandbox.plant_switched(bugs)?;
    let mut plan = Plan { switched: Vec::new(), alone: Vec::new() };
    for bug in bugs {
        match changes.iter().find(|change| change.name == bug.name) {
            Some(Change { fate: Fate::Switched, number, .. }) => plan.switched.push((bug, number.clone())),
            _ => plan.alone.push(bug),
        }
    }
    Ok(plan)
}

/// Runs the campaign and the judge tests on a planted bug.
fn test<'a>(
    sandbox: &Sandbox,
    chaos: &Path,
    bug: &'a SeededBug,
    switch: Option<&str>,
    seeds: Option<u64>,
) -> Result<Outcome<'a>> {
    let seeds = seeds.unwrap_or(if bug.kind == Kind::Cluster { 5000 } else { 2000 });
    let mut command = campaign::until_failure(chaos);
    command
        .args(bug.kind.campaign_options())
        .args(["--seeds", &seeds.to_string()])
        .envs(switch.map(|number| (CHANGE_VARIABLE, number)));
    let summary = campaign::run(&mut command, &sandbox.file(&bug.name))?;
    let (needed, scenario, violated) = match &summary.failure {
        Some(failure) => (summary.seeds.to_string(), failure.scenario.as_str(), failure.violated.as_str()),
        None => (format!("not in {}", summary.seeds), "", ""),
    };
    println!("{:<45} {needed} seeds: {violated}", bug.name);

    let failed_tests = sandbox.run_judge(bug, switch)?.len();
    let mut judged = String::new();
    if let Some(judge) = bug.judge.as_ref().filter(|_| failed_tests > 0) {
        judged = format!("{failed_tests} tests of {}", location(judge));
        println!("{:<45} caught by {judged}", "");
    }
    let row = markdown::row(&[&bug.name, &bug.description, &needed, scenario, violated, &judged]);
    Ok(Outcome { bug, caught: summary.failure.is_some() || failed_tests > 0, row })
}

/// The source of the judge tests, for the results page.
fn location(Judge { package, tests }: &Judge) -> String {
    let Some(module) = tests.strip_prefix("--test ").and_then(|rest| rest.split(' ').next_back()) else {
        return format!("{package}/src");
    };
    let path = format!("{package}/tests/{}", module.trim_end_matches("::").replace("::", "/"));
    if Path::new(&path).is_dir() { path } else { path + ".rs" }
}

fn type_check(bugs: &[SeededBug]) -> Result<()> {
    let sandbox = Sandbox::open("mistakes")?;
    let Plan { switched, alone } = plan(&sandbox, bugs)?;
    println!(
        "{} seeded bugs type-check behind switches; checking {} one at a time",
        switched.len(),
        alone.len()
    );
    let mut broken = Vec::new();
    for bug in alone {
        sandbox.plant(bug)?;
        let packages: BTreeSet<&str> =
            bug.files.iter().filter_map(|file| Some(file.to_str()?.split_once("/src/")?.0)).collect();
        for package in packages {
            let check = sandbox.enter(cargo::check(package)).capture()?;
            if !check.status.success() {
                eprintln!("{}:\n{}", bug.name, check.stderr);
                broken.push(bug.name.as_str());
                break;
            }
        }
    }
    if !broken.is_empty() {
        return Err(Error::Check(format!("these seeded bugs do not compile: {}", broken.join(" "))));
    }
    println!("{} seeded bugs, all type-check", bugs.len());
    Ok(())
}
