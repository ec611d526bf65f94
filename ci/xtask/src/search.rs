//! Searches for the first seed that fails because of a seeded bug.

use crate::campaign::{FailedSeed, Summary};
use crate::cpu_time;
use crate::error::Result;
use crate::process::CommandExt;
use crate::sandbox::CHANGE_VARIABLE;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// A `chaos` program that contains a seeded bug.
pub(crate) struct BuggyProgram {
    pub(crate) chaos: PathBuf,
    /// The number that enables the seeded bug at run time, in a binary that contains many bugs. `None` if the
    /// bug was built separately and is always enabled.
    pub(crate) switch: Option<String>,
    /// A `chaos` program without the bug.
    pub(crate) baseline: PathBuf,
}

/// A range of seeds of one campaign, scenario family or scenario file.
#[derive(Debug, PartialEq)]
pub(crate) struct SearchStage {
    /// The arguments of `chaos run` that select the scenarios.
    pub(crate) selection: Vec<String>,
    pub(crate) seeds: Range<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct SearchResult {
    /// The number of seeds that ran, including the failing seed.
    pub(crate) seeds: u64,
    pub(crate) cpu: Duration,
    pub(crate) failure: Option<FailedSeed>,
    /// The first line of the failure's report.
    pub(crate) report: String,
    /// Warnings about seeds that also fail without the seeded bug, and about campaigns that ended abnormally.
    pub(crate) warnings: Vec<String>,
}

impl SearchResult {
    /// The warnings, to be appended to a line of progress.
    pub(crate) fn warning_lines(&self) -> String {
        self.warnings.iter().map(|text| format!("\n  warning: {text}")).collect()
    }
}

impl SearchStage {
    pub(crate) fn new(selection: &[&str], seeds: Range<u64>) -> Self {
        SearchStage { selection: selection.iter().map(|&argument| argument.to_owned()).collect(), seeds }
    }

    pub(crate) fn of_family(family: &str, seeds: Range<u64>) -> Self {
        SearchStage::new(&["--scenario", family], seeds)
    }

    /// The arguments that make `chaos` run this range of seeds on one thread.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let Range { start, end } = self.seeds;
        let options = ["--jobs=1".to_owned(), format!("--from={start}"), format!("--seeds={}", end - start)];
        ["run".to_owned()].into_iter().chain(self.selection.iter().cloned()).chain(options).collect()
    }
}

impl BuggyProgram {
    /// `chaos` with the bug enabled.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.chaos);
        command.env_remove(CHANGE_VARIABLE).envs(self.switch.iter().map(|number| (CHANGE_VARIABLE, number)));
        command
    }

    /// `chaos` without the bug.
    pub(crate) fn baseline_command(&self) -> Command {
        let mut command = Command::new(&self.baseline);
        command.env_remove(CHANGE_VARIABLE);
        command
    }

    /// The shell command line that runs `chaos` with the seeded bug enabled.
    pub(crate) fn command_line(&self) -> String {
        let switch = self.switch.as_ref().map(|number| format!("{CHANGE_VARIABLE}={number} "));
        format!("{}{}", switch.unwrap_or_default(), self.chaos.display())
    }

    /// Runs the seed ranges in `stages` in order, until a seed fails or the CPU time `budget` is used up. A
    /// seed that also fails without the seeded bug is skipped. The output of the last `chaos run` is in
    /// `LOG.out` and `LOG.err`.
    pub(crate) fn search(
        &self,
        stages: Vec<SearchStage>,
        budget: Option<Duration>,
        log: &Path,
    ) -> Result<SearchResult> {
        let mut result = SearchResult::default();
        for mut stage in stages {
            while !stage.seeds.is_empty() && budget.is_none_or(|budget| result.cpu < budget) {
                let left = budget.map(|budget| budget - result.cpu);
                let (run, cpu) =
                    cpu_time::run(self.command().args(stage.arguments()).arg("--until-failure"), left, log)?;
                result.cpu += cpu;
                let Some(summary) = Summary::parse(run.last_line()) else {
                    let log = log.with_added_extension("err");
                    result.warnings.push(format!("no summary ({}); see {}", run.status, log.display()));
                    break;
                };
                result.seeds += summary.seeds;
                let Some(failure) = summary.failure else {
                    if !run.status.success() {
                        result.warnings.push(format!(
                            "no seed failed, but `chaos run` exited with an error ({})",
                            run.status
                        ));
                    }
                    break;
                };
                if self.holds_without_bug(&stage, &failure)? {
                    let report = report_line(&run.stdout, &failure).to_owned();
                    return Ok(SearchResult { failure: Some(failure), report, ..result });
                }
                result.warnings.push(format!("{} also fails without the bug", failure.run()));
                // Resume after the failing seed. Both ways to compute the next seed can be too low, so take
                // the larger: the run count omits skipped regression seeds, and the campaign's fault-free
                // checks number their seeds separately.
                let (counted, next) = (stage.seeds.start + summary.seeds.max(1), failure.seed + 1);
                stage.seeds.start = counted.max(next);
            }
        }
        Ok(result)
    }

    /// Runs the first seed of a check of `chaos check`. A check that also fails without the bug is an error.
    pub(crate) fn check(&self, name: &str) -> Result<SearchResult> {
        let run = self.command().args(["check", name]).capture()?;
        let failure = FailedSeed { scenario: name.to_owned(), seed: 0, violated: String::new() };
        let report = report_line(&run.stdout, &failure).to_owned();
        if report.is_empty() {
            return run.success().map(|_| SearchResult { seeds: 1, ..SearchResult::default() });
        }
        self.baseline_command().args(["check", name]).capture()?.success()?;
        Ok(SearchResult { seeds: 1, failure: Some(failure), report, ..SearchResult::default() })
    }

    fn holds_without_bug(&self, stage: &SearchStage, failure: &FailedSeed) -> Result<bool> {
        let mut command = self.baseline_command();
        if failure.is_campaign_wide() {
            let seeds = stage.seeds.start..stage.seeds.start + failure.seed;
            command
                .args(SearchStage { selection: stage.selection.clone(), seeds }.arguments())
                .arg("--until-failure");
        } else {
            command.args(["replay", &failure.scenario, &failure.seed.to_string()]);
        }
        Ok(command.capture()?.status.success())
    }
}

/// The description of `failure` in the output of `chaos run`.
fn report_line<'a>(output: &'a str, failure: &FailedSeed) -> &'a str {
    let prefix = match failure.is_campaign_wide() {
        true => "too slow: ".to_owned(),
        false => format!("replay {}: ", failure.run()),
    };
    output.lines().find_map(|line| Some(line.split_once(&prefix)?.1)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    /// A fake `chaos`. Seed 3 always fails, seed 7 fails only with seeded bug 1 enabled, and seeded bug 4
    /// violates a latency bound.
    const CHAOS: &str = r#"#!/bin/sh
case "$QUORATE_CHANGE $*" in
" replay swarm 3") exit 1 ;;
" replay swarm 7" | " run --jobs=1 --from=0 --seeds=2 --until-failure") exit 0 ;;
4*) echo "  too slow: p50 of failover"; echo "2 seeds, 0 violations; first: campaign 2: Latency"; exit 3 ;;
*--from=0*) echo "4 seeds, 1 violations; first: swarm 3: PublishOrder"; exit 1 ;;
1*--from=4*) echo "chaos replay swarm 7: NoAcknowledgedLoss: lost"; echo "4 seeds, 1 violations; first: swarm 7: NoAcknowledgedLoss"; exit 1 ;;
2*) echo "6 seeds, 0 violations" ;;
*) exit 134 ;;
esac
"#;

    #[test]
    fn only_a_failure_that_the_bug_causes_counts() {
        let dir = tempfile::tempdir().unwrap();
        let chaos = dir.path().join("chaos");
        // Write the script from a child process. If this process opened it, another test's fork could inherit
        // the descriptor, and executing the script would fail with `ETXTBSY`.
        Command::new("sh").args(["-c", "printf %s \"$0\" >\"$1\"", CHAOS]).arg(&chaos).run().unwrap();
        fs::set_permissions(&chaos, Permissions::from_mode(0o755)).unwrap();
        let search = |switch: &str| {
            let subject =
                BuggyProgram { chaos: chaos.clone(), switch: Some(switch.into()), baseline: chaos.clone() };
            subject.search(vec![SearchStage::new(&[], 0..10)], None, &dir.path().join("log")).unwrap()
        };

        let caught = search("1");
        assert_eq!((caught.seeds, caught.failure.map(|failure| failure.seed)), (8, Some(7)));
        assert_eq!(caught.report, "NoAcknowledgedLoss: lost");
        assert_eq!(caught.warnings, ["swarm 3 also fails without the bug"]);

        let missed = search("2");
        assert_eq!((missed.seeds, missed.failure), (10, None));

        let slow = search("4");
        assert_eq!((slow.report.as_str(), slow.warnings.len()), ("p50 of failover", 0));

        let aborted = search("3");
        assert!(aborted.failure.is_none() && aborted.warnings[1].starts_with("no summary"), "{aborted:?}");
    }
}
