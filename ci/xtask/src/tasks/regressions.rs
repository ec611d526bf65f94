//! `cargo xtask regressions`: checks that each regression scenario still exposes its seeded bug, and records
//! new ones.

use crate::args::{self, Args};
use crate::campaign::{FailedSeed, Summary};
use crate::error::{Error, Result};
use crate::regression::{CHECK_SEEDS, DIR, RegressionFile};
use crate::search::{BuggyProgram, SearchStage};
use crate::seeded_bug::SeededBug;
use crate::shared_build::SharedBuild;
use crate::{cpu_time, files, process};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub(super) const HELP: &str = "\
Checks that each regression scenario still fails with its seeded bug.

Usage: ci/regressions [--renew] [--cpu-seconds N] [NAME...]
       ci/regressions --record BUG [--scenario FAMILY] [--cpu-seconds N]

A file in chaos-scenarios/regressions names its bug in a line `# Seeded bug: BUG`. One of 3000
seeds of the file must fail with that bug and hold without it. Otherwise the file is stale. The
build is that of ci/seeded-bugs.

  NAME                a part of a file's name (default: all files)
  --renew             record the stale files again
  --record BUG        find a run that fails with chaos-scenarios/seeded-bugs/BUG.patch, shrink the
                      run, and write it to chaos-scenarios/regressions/BUG.toml
  --scenario FAMILY   search this scenario family before the whole campaign
  --cpu-seconds N     the CPU time for each search and each reduction while recording (default: 120)";

/// A new regression scenario must fail with at least `RATE_FAILURES_MIN` of this many fresh seeds, so that it
/// does not depend on the timing of one seed.
const RATE_SEEDS: u64 = 400;
const RATE_FAILURES_MIN: u64 = 4;
/// The maximum length of a regression scenario file. Shrinking that stops early can leave thousands of steps.
const LINES_MAX: usize = 500;
/// How many failing runs are shrunk in search of a reliable regression scenario before giving up.
const ATTEMPTS: usize = 5;

pub(super) fn run(args: &[String]) -> Result<()> {
    let mut args = Args(args.to_vec());
    let (bug, family) = (args.value("--record")?, args.value("--scenario")?);
    let budget = Duration::from_secs(args.number("--cpu-seconds")?.map_or(120, NonZeroU64::get));
    let (renew, name_parts) = (args.flag("--renew"), args.rest()?);
    match bug {
        Some(bug) if !renew && name_parts.is_empty() => {
            let bugs = [SeededBug::load(&bug)?];
            let regression = RegressionFile { path: RegressionFile::path_of(&bug), bug, seed: 0, family };
            let build = SharedBuild::new(&bugs, false)?;
            match record(&regression, &build, &subject(&build, &bugs[0])?, &bugs[0], budget)? {
                true => Ok(()),
                false => Err(Error::Check(format!("found no reliable scenario for {}", regression.bug))),
            }
        }
        None if family.is_none() => check(&select(&name_parts)?, renew.then_some(budget)),
        _ => Err(Error::Usage("--record takes only --scenario and --cpu-seconds; see --help".to_owned())),
    }
}

/// Loads the regression scenarios that match `name_parts` and name a seeded bug. Scenarios without a seeded
/// bug are run only by `cargo test`.
fn select(name_parts: &[String]) -> Result<Vec<RegressionFile>> {
    let mut selected = Vec::new();
    for path in files::list(DIR)? {
        if args::selects(name_parts, &path.file_name().unwrap_or_default().to_string_lossy()) {
            selected.extend(RegressionFile::parse(&path, &files::read(&path)?));
        }
    }
    if selected.is_empty() {
        return Err(Error::Usage(format!(
            "no file with a seeded bug in {DIR} matches '{}'",
            name_parts.join(" ")
        )));
    }
    Ok(selected)
}

/// Checks that each regression scenario fails with its seeded bug enabled. If `renewal_budget` is given,
/// scenarios that no longer fail are recorded again.
fn check(regressions: &[RegressionFile], renewal_budget: Option<Duration>) -> Result<()> {
    let bugs =
        regressions.iter().map(|regression| SeededBug::load(&regression.bug)).collect::<Result<Vec<_>>>()?;
    let build = SharedBuild::new(&bugs, false)?;
    let mut cases = Vec::new();
    for (regression, bug) in regressions.iter().zip(&bugs) {
        cases.push((regression, bug, subject(&build, bug)?));
    }
    let stale = process::parallel_map(&cases, |(regression, bug, subject)| {
        let is_good = match (exposes(regression, &build, subject)?, renewal_budget) {
            (false, Some(budget)) => record(regression, &build, subject, bug, budget)?,
            (exposes, _) => exposes,
        };
        Ok((!is_good).then(|| regression.name()))
    })?;
    let stale: Vec<String> = stale.into_iter().flatten().collect();
    if !stale.is_empty() {
        let advice =
            if renewal_budget.is_some() { "raise --cpu-seconds" } else { "run `ci/regressions --renew`" };
        return Err(Error::Check(format!("stale: {}; {advice}", stale.join(" "))));
    }
    println!("{} regressions, all fail with their seeded bugs", regressions.len());
    Ok(())
}

fn subject(build: &SharedBuild, bug: &SeededBug) -> Result<BuggyProgram> {
    build.subject(bug)?.map_err(|error| Error::Check(format!("{}: {error}", bug.name)))
}

fn log(regression: &RegressionFile, build: &SharedBuild) -> PathBuf {
    build.sandbox.file(&format!("regression-{}", regression.name()))
}

fn exposes(regression: &RegressionFile, build: &SharedBuild, subject: &BuggyProgram) -> Result<bool> {
    let result = subject.search(vec![regression.stage()], None, &log(regression, build))?;
    let verdict = result.failure.as_ref().map_or("stale", |failure| &failure.violated);
    println!("{:<55} {} seeds: {verdict}{}", regression.name(), result.seeds, result.warning_lines());
    Ok(result.failure.is_some())
}

/// Finds a run that fails with the seeded bug, shrinks it and saves it as a regression scenario. Returns
/// false if no shrunk scenario fails reliably.
fn record(
    regression: &RegressionFile,
    build: &SharedBuild,
    subject: &BuggyProgram,
    bug: &SeededBug,
    budget: Duration,
) -> Result<bool> {
    let (log, seeds) = (log(regression, build), bug.kind.campaign_seeds());
    let mut from = 0;
    for _ in 0..ATTEMPTS {
        let family =
            regression.family.iter().map(|family| SearchStage::of_family(family, from..from + seeds));
        let stages = family.chain([SearchStage::new(&bug.kind.campaign_options(), from..from + seeds)]);
        let Some(failure) = subject.search(stages.collect(), Some(budget), &log)?.failure else { break };
        from = failure.seed + 1;
        let run = failure.run();
        match reduce(subject, &failure, budget, &log)? {
            Ok(scenario) => {
                files::write(&regression.path, format!("{}{scenario}", RegressionFile::header(bug)))?;
                println!("{}: recorded from {run}", regression.path.display());
                return Ok(true);
            }
            Err(reason) => println!("{}: skipped {run}: {reason}", regression.name()),
        }
    }
    Ok(false)
}

/// Shrinks a failing run, and returns the text of its scenario file. The inner error says why the result is
/// unsuitable.
fn reduce(
    subject: &BuggyProgram,
    failure: &FailedSeed,
    budget: Duration,
    log: &Path,
) -> Result<std::result::Result<String, String>> {
    let dir = log.with_added_extension("shrunk");
    files::remove_dir(&dir)?;
    let mut shrink = subject.command();
    shrink.args(["shrink", "--jobs=1", &failure.scenario, &failure.seed.to_string(), "--out"]).arg(&dir);
    cpu_time::run(&mut shrink, Some(budget), log)?;
    let path = dir.join("run.toml");
    if !path.exists() {
        return Ok(Err("the reduction wrote no run.toml".to_owned()));
    }
    let scenario = files::read(&path)?;
    if scenario.lines().count() > LINES_MAX {
        return Ok(Err(format!("the reduced scenario has more than {LINES_MAX} lines")));
    }

    // Measure the failure rate on distant seeds, because shrinking has tried only those near the failing
    // seed.
    let from = failure.seed + CHECK_SEEDS;
    let arguments = SearchStage::new(&[&path.to_string_lossy()], from..from + RATE_SEEDS).arguments();
    let failures = |mut chaos: Command| -> Result<u64> {
        let (run, _) = cpu_time::run(chaos.args(&arguments), Some(budget), log)?;
        let failures = Summary::count_failures(run.last_line());
        failures.ok_or_else(|| Error::format(log.with_added_extension("out").display(), "no summary"))
    };
    let with_bug = failures(subject.command())?;
    if with_bug < RATE_FAILURES_MIN {
        return Ok(Err(format!("only {with_bug} of {RATE_SEEDS} seeds of the reduced scenario fail")));
    }
    match failures(subject.baseline_command())? {
        0 => Ok(Ok(scenario)),
        count => Ok(Err(format!("{count} seeds of {} fail without the bug", path.display()))),
    }
}
