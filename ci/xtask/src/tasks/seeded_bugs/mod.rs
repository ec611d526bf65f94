//! `cargo xtask seeded-bugs`: checks that the campaigns catch the seeded bugs of the core.

mod plan;
mod report;
mod type_check;

use crate::args::Args;
use crate::error::{Error, Result};
use crate::regression::RegressionFile;
use crate::results::{self, SeededBugResults};
use crate::sample::SampleOptions;
use crate::search::{BuggyProgram, SearchResult};
use crate::seeded_bug::{BugArea, DetectionOutcome, SeededBug, SeededBugOptions};
use crate::shared_build::SharedBuild;
use crate::{campaign, files, process};
use plan::SearchPlan;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const HELP: &str = "\
Counts the seeds that it takes to catch each seeded bug of the core.

Usage: ci/seeded-bugs [OPTIONS] [NAME...]

Plants the patches of chaos-scenarios/seeded-bugs in a copy of the tree, and runs a campaign on
each until a seed fails. Stored regression seeds are not used, and a seed that also fails without
the bug does not count. The task fails if no seed catches a bug, unless its regression scenario
does, or its patch has a line `Judge: PACKAGE TESTS` and one of these tests fails. A bug with
a line `Check: KIND/ARCHITECTURE` only costs resources, and gets `chaos check` instead of a campaign.

Bugs that change only function bodies share one build, each behind a run-time switch. The others
are built one at a time. The prefix of a patch's name selects the campaign: `cluster-`,
`flooding-`, `routes-`, `tree-`, or else the single-node campaign.

  NAME              a part of a patch's file name (default: all patches)
  --seeds N         the seeds to try for each bug (default: 2000, and 5000 for cluster bugs)
  --table FILE      record the results in FILE, usually chaos-scenarios/seeded-bugs/results.jsonl
  --report FILE     write seeds, CPU time and the first line of each report as a Markdown table
  --check           only check that the patches apply and type-check, including the runtime's

These options measure the search alone. They skip the judge tests and exclude --table.

  --patches DIR     take the patches from DIR
  --cluster         use the cluster campaign for every patch
  --cpu-seconds N   the CPU time for each bug; lifts the default limit on seeds
  --general         run only the general scenario families (`swarm` in their names), and list the
                    named families that catch no further bug; omits the campaign's fault-free
                    checks and latency percentiles
  --sample N        check N bugs of the shared build. A bug that was last caught within 500 seeds
                    must be caught again, by its family or else the whole campaign. Otherwise its
                    regression scenario must fail. Without either, it gets a search of 20
                    CPU-seconds, and a miss is only reported
  --sample-key KEY  selects the sample (default: the current commit)";

#[derive(Debug)]
struct SearchSettings {
    options: SeededBugOptions,
    check: bool,
    cluster: bool,
    general: bool,
    cpu_budget: Option<Duration>,
    sample: Option<SampleOptions>,
    report: Option<PathBuf>,
}

/// The result of trying to detect one seeded bug.
struct DetectionResult<'a> {
    bug: &'a SeededBug,
    /// The tested binary and the result of its search for a failing seed, or an error if the bug's patch does
    /// not apply or does not compile.
    search: std::result::Result<(BuggyProgram, SearchResult), String>,
    /// Which test caught the seeded bug: `judge` for a test named in its patch's `Judge:` line, or
    /// `regression` if only its regression scenario did.
    judged: Option<&'static str>,
    is_required: bool,
}

pub(super) fn run(args: &[String]) -> Result<()> {
    let settings = SearchSettings::parse(args)?;
    if settings.check {
        return type_check::run(&settings.options.select(|_| true)?);
    }
    let (recorded, commit) = (SeededBugResults::read(Path::new(results::FILE))?, results::commit()?);
    let mut bugs = settings.options.select(|kind| kind != BugArea::Runtime)?;
    if settings.cluster {
        bugs.iter_mut().for_each(|bug| bug.kind = BugArea::Cluster);
    }
    let runs_judges = !settings.is_search_only();
    let build = SharedBuild::new(&bugs, runs_judges && bugs.iter().any(|bug| bug.judge.is_some()))?;
    if let Some(sample) = &settings.sample {
        // Sample only seeded bugs that need no separate build, so that the task's duration does not depend on
        // which bugs are drawn. A patch that does not apply remains eligible, and fails the task if drawn.
        bugs.retain(|bug| !build.needs_own_build(bug));
        if bugs.is_empty() {
            return Err(Error::Usage("each selected bug needs a separate build; remove --sample".to_owned()));
        }
        println!(
            "sampling from {} seeded bugs; repeat with `ci/seeded-bugs {}`",
            bugs.len(),
            sample.options()
        );
        bugs = sample.choose(bugs, |bug| &bug.name);
    }
    let plan =
        SearchPlan { settings: &settings, recorded: &recorded, families: campaign::families(&build.chaos)? };

    let measure = |bug| {
        let trial = plan.trial(bug, RegressionFile::of(bug)?)?;
        let search = match build.subject(bug)? {
            Ok(subject) => {
                let result = match &bug.check {
                    Some(check) => subject.check(check)?,
                    None => subject.search(trial.stages, trial.cpu_budget, &build.sandbox.file(&bug.name))?,
                };
                Ok((subject, result))
            }
            Err(error) => Err(error),
        };
        let measurement = DetectionResult { bug, search, judged: None, is_required: trial.is_required };
        println!("{}", report::progress_line(&measurement));
        Ok(measurement)
    };
    let judge =
        |measurement: &mut DetectionResult<'_>| if runs_judges { measurement.judge(&build) } else { Ok(()) };
    // A separate build of one seeded bug overwrites the sandbox's sources, so first test the bugs that share
    // one binary.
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
    settings.options.report(&measurements.iter().map(DetectionResult::outcome).collect::<Vec<_>>(), &commit)
}

impl SearchSettings {
    fn parse(args: &[String]) -> Result<Self> {
        let mut args = Args(args.to_vec());
        let patches = args.value("--patches")?.map(PathBuf::from);
        let mut settings = SearchSettings {
            report: args.value("--report")?.map(PathBuf::from),
            cpu_budget: args.number("--cpu-seconds")?.map(NonZeroU64::get).map(Duration::from_secs),
            sample: SampleOptions::parse(&mut args)?,
            check: args.flag("--check"),
            cluster: args.flag("--cluster"),
            general: args.flag("--general"),
            options: SeededBugOptions::parse(args)?,
        };
        settings.options.patches = patches;
        let conflict = if settings.options.table.is_some() && settings.is_search_only() {
            "--table records the default campaigns; use --report with these options"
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
}

impl DetectionResult<'_> {
    fn is_caught_by_a_seed(&self) -> bool {
        self.search.as_ref().is_ok_and(|(_, result)| result.failure.is_some())
    }

    /// Runs the tests named in the `Judge:` line of the seeded bug's patch, and then the bug's regression
    /// scenario if nothing else has caught it. The bug must already be applied in the sandbox.
    fn judge(&mut self, build: &SharedBuild) -> Result<()> {
        let Ok((subject, _)) = &self.search else { return Ok(()) };
        if !build.sandbox.run_judge(self.bug, subject.switch.as_deref())?.is_empty() {
            self.judged = Some("judge");
        } else if let Some(regression) = RegressionFile::of(self.bug)?.filter(|_| !self.is_caught_by_a_seed())
        {
            let log = build.sandbox.file(&format!("regression-{}", self.bug.name));
            if subject.search(vec![regression.stage()], None, &log)?.failure.is_some() {
                self.judged = Some("regression");
            }
        }
        if let Some(test) = self.judged {
            println!("{:<45} caught by its {test} test", self.bug.name);
        }
        Ok(())
    }

    fn outcome(&self) -> DetectionOutcome<'_> {
        let result = self.search.as_ref().ok().map(|(_, result)| result);
        let campaign = result.map(|result| results::campaign("des", result.seeds, result.failure.as_ref()));
        let means = [self.is_caught_by_a_seed().then_some("campaign"), self.judged];
        DetectionOutcome {
            name: &self.bug.name,
            campaigns: Vec::from_iter(campaign),
            detected_by: means.into_iter().flatten().collect(),
            is_required: self.is_required || result.is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn settings(line: &str) -> Result<SearchSettings> {
        SearchSettings::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn the_options_of_a_trial_are_parsed() {
        let trial = settings("--patches new --cpu-seconds 120 --general --seeds 9 lease").unwrap();
        assert_eq!(trial.options.patches, Some("new".into()));
        assert_eq!((trial.cpu_budget, trial.options.seeds), (Some(Duration::from_secs(120)), Some(9)));
        assert!(trial.general && trial.is_search_only());
        assert!(!settings("--table results.jsonl --report out.md").unwrap().is_search_only());
    }

    #[test]
    fn conflicting_options_are_usage_errors() {
        for line in [
            "--general --table a",
            "--sample-key a",
            "--sample 3 --sample-key a --patches a",
            "--sample 0",
            "--cpu-seconds 0",
        ] {
            assert_eq!(settings(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }
}
