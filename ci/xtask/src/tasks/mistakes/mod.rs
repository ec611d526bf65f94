//! `cargo xtask mistakes`: checks that the campaigns catch the seeded bugs of the core.

mod plan;
mod report;
mod type_check;

use super::Task;
use crate::error::{Error, Result};
use crate::markdown::Page;
use crate::regression::Regression;
use crate::search::{SearchResult, Subject};
use crate::seeded_bug::{Judge, Kind, Options, Outcome, SeededBug};
use crate::shared_build::SharedBuild;
use crate::{args, files, markdown, process, sample};
use plan::{Plan, Recorded};
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const TASK: Task = Task { name: "mistakes", help: HELP, run };

const HELP: &str = "\
Counts the seeds that it takes to catch each seeded bug of the core.

Usage: ci/mistakes [OPTIONS] [NAME...]

Plants the patches of chaos-scenarios/mistakes in a copy of the tree, and runs a campaign on
each until a seed fails. Stored regression seeds are not used, and a seed that also fails without
the bug does not count. The task fails if no seed catches a bug, unless its regression scenario
does, or its patch has a line `Judge: PACKAGE TESTS` and one of these tests fails.

Bugs that change only function bodies share one build, each behind a run-time switch. The others
are built one at a time. The prefix of a patch's name selects the campaign: `cluster-`,
`flooding-`, `routes-`, `tree-`, or else the single-node campaign.

  NAME              a part of a patch's file name (default: all patches)
  --seeds N         the seeds to try for each bug (default: 2000, and 5000 for cluster bugs)
  --table FILE      update the rows of these bugs in the tables of a Markdown page
  --report FILE     write seeds, CPU time and the first line of each report as a Markdown table
  --check           only check that the patches apply and type-check, including the runtime's

These options measure the search alone. They skip the judge tests and exclude --table.

  --patches DIR     take the patches from DIR
  --cluster         use the cluster campaign for every patch
  --cpu-seconds N   the CPU time for each bug; lifts the default limit on seeds
  --general         run only the general scenario families (`swarm` in their names), and list the
                    named families that catch no further bug; omits the campaign's fault-free
                    checks and latency percentiles
  --sample N        check N bugs of the shared build that were caught within 500 seeds when last
                    measured: first with the family that caught them, then with the whole campaign
  --sample-key KEY  selects the sample (default: the current commit)";

const PAGE: &str = "docs/reference/seeded-bugs.md";

#[derive(Debug, Default, PartialEq)]
struct Settings {
    options: Options,
    check: bool,
    cluster: bool,
    general: bool,
    cpu_budget: Option<Duration>,
    sample: Option<usize>,
    sample_key: Option<String>,
    report: Option<PathBuf>,
}

/// The result of one seeded bug.
struct Measurement<'a> {
    bug: &'a SeededBug,
    /// The error says that the patch does not apply or does not compile.
    search: std::result::Result<(Subject, SearchResult), String>,
    /// The judge tests or the regression scenario that failed, in words. Empty if none did.
    judged: String,
}

fn run(args: &[String]) -> Result<()> {
    let settings = Settings::parse(args)?;
    if settings.check {
        return type_check::run(&settings.options.select(|_| true)?);
    }
    let recorded = Recorded::read(&Page::open(PAGE)?)?;
    let mut bugs = settings.select(&recorded)?;
    let runs_judges = !settings.is_search_only();
    let build = SharedBuild::new(&bugs, runs_judges && bugs.iter().any(|bug| bug.judge.is_some()))?;
    if let Some(size) = settings.sample {
        // A bug without a switch needs its own build, which would make the duration depend on the sample.
        // A patch that does not apply stays, and fails the check.
        bugs.retain(|bug| !build.needs_own_build(bug));
        bugs = settings.draw_sample(bugs, size)?;
    }
    let plan = Plan::new(&settings, &recorded, &build.chaos)?;

    let measure = |bug| {
        let search = match build.subject(bug)? {
            Ok(subject) => {
                let result =
                    subject.search(plan.stages(bug)?, settings.cpu_budget, &build.sandbox.file(&bug.name))?;
                Ok((subject, result))
            }
            Err(error) => Err(error),
        };
        let measurement = Measurement { bug, search, judged: String::new() };
        println!("{}", report::progress_line(&measurement));
        Ok(measurement)
    };
    let judge =
        |measurement: &mut Measurement<'_>| if runs_judges { measurement.judge(&build) } else { Ok(()) };
    // The build of a single bug replaces the sandbox's sources, so the switched bugs are judged first.
    let (switched, alone): (Vec<_>, Vec<_>) = bugs.iter().partition(|bug| build.switched(bug).is_some());
    let mut measurements = process::parallel_map(&switched, |bug| measure(*bug))?;
    measurements.iter_mut().try_for_each(judge)?;
    for bug in alone {
        let mut measurement = measure(bug)?;
        judge(&mut measurement)?;
        measurements.push(measurement);
    }

    let mut text = report::table(&measurements);
    if settings.general {
        text += &report::named_families(&measurements, &recorded);
    }
    match &settings.report {
        Some(path) => files::write(path, &text)?,
        None if settings.is_search_only() && settings.sample.is_none() => println!("\n{text}"),
        None => {}
    }
    settings.options.report(&measurements.iter().map(Measurement::outcome).collect::<Vec<_>>())
}

impl Settings {
    fn parse(args: &[String]) -> Result<Self> {
        let (mut settings, mut patches, mut shared) = (Settings::default(), None, Vec::new());
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--check" => settings.check = true,
                "--cluster" => settings.cluster = true,
                "--general" => settings.general = true,
                "--cpu-seconds" => {
                    let seconds: NonZeroU64 = args::number(arg, args::value(arg, &mut args)?)?;
                    settings.cpu_budget = Some(Duration::from_secs(seconds.get()));
                }
                "--sample" => {
                    settings.sample =
                        Some(args::number::<NonZeroUsize>(arg, args::value(arg, &mut args)?)?.get());
                }
                "--sample-key" => settings.sample_key = Some(args::value(arg, &mut args)?.to_owned()),
                "--patches" => patches = Some(args::value(arg, &mut args)?.into()),
                "--report" => settings.report = Some(args::value(arg, &mut args)?.into()),
                _ => shared.push(arg),
            }
        }
        settings.options = Options::parse(shared)?;
        settings.options.patches = patches;
        let conflict = if settings.options.table.is_some() && settings.is_search_only() {
            "--table records the default campaigns; use --report with these options"
        } else if settings.sample_key.is_some() && settings.sample.is_none() {
            "--sample-key needs --sample"
        } else if settings.sample.is_some() && settings.options.patches.is_some() {
            "--sample chooses among the repository's patches; remove --patches"
        } else {
            return Ok(settings);
        };
        Err(Error::Usage(conflict.to_owned()))
    }

    fn is_search_only(&self) -> bool {
        let is_limited = self.cpu_budget.is_some() || self.sample.is_some();
        is_limited || self.general || self.cluster || self.options.patches.is_some()
    }

    fn select(&self, recorded: &Recorded) -> Result<Vec<SeededBug>> {
        let mut bugs = self.options.select(|kind| kind != Kind::Runtime)?;
        if self.cluster {
            bugs.iter_mut().for_each(|bug| bug.kind = Kind::Cluster);
        }
        bugs.retain(|bug| self.sample.is_none() || recorded.is_caught_quickly(&bug.name));
        Ok(bugs)
    }

    fn draw_sample(&self, bugs: Vec<SeededBug>, size: usize) -> Result<Vec<SeededBug>> {
        if bugs.is_empty() {
            return Err(Error::Usage(format!(
                "none of these bugs has a switch and is caught quickly according to {PAGE}"
            )));
        }
        let key = self.sample_key.clone().map_or_else(sample::commit, Ok)?;
        println!(
            "{} of {} seeded bugs; repeat with `ci/mistakes --sample {size} --sample-key {key}`",
            size.min(bugs.len()),
            bugs.len()
        );
        Ok(sample::choose(bugs, size, &key, |bug| &bug.name))
    }
}

impl Measurement<'_> {
    fn is_caught_by_a_seed(&self) -> bool {
        self.search.as_ref().is_ok_and(|(_, result)| result.failure.is_some())
    }

    /// Runs the judge tests, and the regression scenario if nothing else catches the bug. The bug must be planted in the
    /// sandbox.
    fn judge(&mut self, build: &SharedBuild) -> Result<()> {
        let Ok((subject, _)) = &self.search else { return Ok(()) };
        let failed = build.sandbox.run_judge(self.bug, subject.switch.as_deref())?.len();
        if let Some(judge) = self.bug.judge.as_ref().filter(|_| failed > 0) {
            self.judged = format!("{failed} tests of {}", location(judge));
        } else if let Some(regression) = Regression::of(self.bug)?.filter(|_| !self.is_caught_by_a_seed()) {
            let log = build.sandbox.file(&format!("regression-{}", self.bug.name));
            if subject.search(vec![regression.stage()], None, &log)?.failure.is_some() {
                self.judged = "its regression scenario".to_owned();
            }
        }
        if !self.judged.is_empty() {
            println!("{:<45} caught by {}", self.bug.name, self.judged);
        }
        Ok(())
    }

    fn outcome(&self) -> Outcome<'_> {
        let Measurement { bug, judged, .. } = self;
        let [seeds, family, violated] = report::recorded_cells(self);
        let row = markdown::row(&[&bug.name, &bug.description, &seeds, &family, &violated, judged]);
        Outcome { bug, caught: self.is_caught_by_a_seed() || !judged.is_empty(), row }
    }
}

/// The source of the judge tests, for the results page.
fn location(Judge { package, tests }: &Judge) -> String {
    let Some(module) = tests.strip_prefix("--test ").and_then(|rest| rest.split(' ').next_back()) else {
        return format!("{package}/src");
    };
    let path = format!("{package}/tests/{}", module.trim_end_matches("::").replace("::", "/"));
    if Path::new(&path).is_dir() { path } else { path + ".rs" }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn settings(line: &str) -> Result<Settings> {
        Settings::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn the_options_of_a_trial_are_parsed() {
        let trial = settings("--patches new --cpu-seconds 120 --general --seeds 9 lease").unwrap();
        assert_eq!(trial.options.patches, Some("new".into()));
        assert_eq!((trial.cpu_budget, trial.options.seeds), (Some(Duration::from_secs(120)), Some(9)));
        assert!(trial.general && trial.is_search_only());
        assert!(!settings("--table page.md --report out.md").unwrap().is_search_only());
    }

    #[test]
    fn conflicting_options_are_usage_errors() {
        for line in [
            "--general --table a",
            "--sample-key a",
            "--sample 3 --patches a",
            "--sample 0",
            "--cpu-seconds 0",
        ] {
            assert_eq!(settings(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }
}
