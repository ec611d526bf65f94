//! The tests and short campaigns that judge a mutant. Each runs in a process of its own.
//!
//! A baseline run records the mutants that each test reaches. Tests are deterministic, so a test that does
//! not reach a mutant cannot detect it, and is skipped.

use crate::cargo;
use crate::error::{Error, Result};
use crate::process::{self, CapturedOutput, CommandExt};
use crate::sandbox::{BuildSandbox, BuildStrategy, CHANGE_VARIABLE, SourceChange};
use crate::search::SearchStage;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The options of `chaos run` for each campaign, and its number of seeds. The cluster's seeds include every
/// scenario family once.
const CAMPAIGNS: [(&[&str], u64); 5] = [
    (&[], 100),
    (&["--cluster"], 240),
    (&["--architecture=flooding"], 30),
    (&["--architecture=routes"], 60),
    (&["--architecture=tree"], 30),
];
/// The seeds of a campaign that one process runs.
const BATCH_SEEDS: u64 = 10;
/// The directories of the packages whose tests belong to the suite.
const TESTED_PACKAGES: [&str; 3] = ["broker-core", "broker-core/testbed", "sim"];

/// With this value of [`CHANGE_VARIABLE`], the core enables no mutant, and reports each one that it reaches.
const TRACE: &str = "trace";
const REACHED_PREFIX: &str = "reached change ";

const BASELINE_CPU_TIME_MAX: Duration = Duration::from_secs(1800);
/// A test hangs if it takes this many times as long as without a mutant, plus [`HANG_MARGIN`].
const HANG_FACTOR: u32 = 3;
const HANG_MARGIN: Duration = Duration::from_secs(10);

/// One test, or one batch of seeds.
#[derive(Debug, PartialEq)]
struct TestCase {
    program: PathBuf,
    dir: PathBuf,
    args: Vec<String>,
}

struct TestCoverage {
    test: TestCase,
    duration: Duration,
    /// The numbers of the mutants that the test reaches.
    reached: BTreeSet<String>,
}

/// The tests with their baselines, the fastest first.
pub(super) struct TestSuite(Vec<TestCoverage>);

/// The result of the suite for one mutant.
pub(super) enum MutantVerdict {
    /// The arguments of the first test that failed.
    Detected(String),
    Survived,
    Unreached,
}

impl TestSuite {
    /// Builds the tests from the sandbox's sources, and runs each without a mutant.
    pub(super) fn measure(sandbox: &BuildSandbox) -> Result<Self> {
        let tests = build(sandbox)?;
        eprintln!("running {} tests without a mutant", tests.len());
        let results = process::parallel_map(&tests, |test| {
            let start = Instant::now();
            let output = test.run(TRACE, BASELINE_CPU_TIME_MAX)?.success()?;
            let reached = output.stderr.lines().filter_map(|line| line.strip_prefix(REACHED_PREFIX));
            Ok((start.elapsed(), reached.map(str::to_owned).collect()))
        })?;
        let baseline = |(test, (duration, reached))| TestCoverage { test, duration, reached };
        let mut baselines: Vec<TestCoverage> = tests.into_iter().zip(results).map(baseline).collect();
        baselines.sort_by_key(|baseline| baseline.duration);
        Ok(TestSuite(baselines))
    }

    /// Runs the tests that may detect `mutant`, until one fails. A mutant without a run-time switch must have
    /// been applied and [built](rebuild).
    pub(super) fn judge(&self, mutant: &SourceChange) -> Result<MutantVerdict> {
        let is_switched = mutant.fate == BuildStrategy::Switched;
        let mut verdict = MutantVerdict::Unreached;
        for TestCoverage { test, duration, reached } in &self.0 {
            if is_switched && !reached.contains(&mutant.number) {
                continue;
            }
            if !test.run(&mutant.number, *duration * HANG_FACTOR + HANG_MARGIN)?.status.success() {
                return Ok(MutantVerdict::Detected(test.args.join(" ")));
            }
            verdict = MutantVerdict::Survived;
        }
        Ok(verdict)
    }
}

impl TestCase {
    /// Runs the test with limits on CPU time and memory. Unlike a limit on elapsed time, these do not turn a
    /// busy host into a detection.
    fn run(&self, change: &str, cpu_time_max: Duration) -> Result<CapturedOutput> {
        let limits = format!("ulimit -v 16000000 && ulimit -t {}", cpu_time_max.as_secs());
        Command::new("sh")
            .args(["-c", &format!("{limits} && exec \"$0\" \"$@\"")])
            .arg(&self.program)
            .args(&self.args)
            .current_dir(&self.dir)
            .env(CHANGE_VARIABLE, change)
            // Failures of mutants must not be stored as snapshots or regression cases.
            .envs([("INSTA_UPDATE", "no"), ("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1")])
            .env("RUST_BACKTRACE", "0")
            .capture()
    }
}

/// Builds the test executables and `chaos` from the sandbox's sources.
pub(super) fn rebuild(sandbox: &BuildSandbox) -> Result<()> {
    build(sandbox).map(drop)
}

fn build(sandbox: &BuildSandbox) -> Result<Vec<TestCase>> {
    let artifacts = sandbox.enter(cargo::build_core_tests_as_json()).capture()?.success()?.stdout;
    let mut tests = Vec::new();
    for Executable { path, dir, is_test } in artifacts.lines().filter_map(Executable::parse) {
        let args = match is_test {
            true if TESTED_PACKAGES.iter().any(|package| dir.ends_with(package)) => {
                let listing = Command::new(&path).args(["--list", "--format=terse"]).read()?;
                let names = listing.lines().filter_map(|line| line.strip_suffix(": test"));
                names.map(|name| vec!["--exact".to_owned(), name.to_owned()]).collect()
            }
            false if path.ends_with("chaos") => campaign_batches(),
            _ => Vec::new(),
        };
        tests.extend(args.into_iter().map(|args| TestCase { program: path.clone(), dir: dir.clone(), args }));
    }
    if tests.is_empty() { Err(Error::format("cargo test --no-run", "no tests")) } else { Ok(tests) }
}

fn campaign_batches() -> Vec<Vec<String>> {
    let batches = CAMPAIGNS.into_iter().flat_map(|(selection, seeds)| {
        (0..seeds / BATCH_SEEDS).map(|batch| {
            let stage = SearchStage::new(selection, batch * BATCH_SEEDS..(batch + 1) * BATCH_SEEDS);
            [stage.arguments(), vec!["--until-failure".to_owned()]].concat()
        })
    });
    batches.collect()
}

#[derive(Debug, PartialEq)]
struct Executable {
    path: PathBuf,
    /// The directory of the executable's package.
    dir: PathBuf,
    is_test: bool,
}

impl Executable {
    /// Parses one of cargo's JSON messages.
    fn parse(line: &str) -> Option<Self> {
        let message: Value = serde_json::from_str(line).ok()?;
        Some(Executable {
            path: message["executable"].as_str()?.into(),
            dir: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
            is_test: message["profile"]["test"] == true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executables_are_taken_from_cargo() {
        let test = r#"{"profile":{"test":true},"executable":"/t/core-1","manifest_path":"/c/Cargo.toml"}"#;
        let expected = Executable { path: "/t/core-1".into(), dir: "/c".into(), is_test: true };
        assert_eq!(Executable::parse(test), Some(expected));
        assert_eq!(Executable::parse(r#"{"reason":"build-finished"}"#), None);
    }

    #[test]
    fn only_tests_that_reach_a_mutant_judge_it() {
        let baseline = |script: &str, reached: &[&str]| TestCoverage {
            test: TestCase { program: "sh".into(), dir: "/".into(), args: vec!["-c".into(), script.into()] },
            duration: Duration::ZERO,
            reached: reached.iter().map(|&number| number.to_owned()).collect(),
        };
        let suite =
            TestSuite(vec![baseline("[ $QUORATE_CHANGE != 1 ]", &["1", "2"]), baseline("false", &["4"])]);
        let judge = |number: &str, fate| {
            suite.judge(&SourceChange { number: number.to_owned(), fate, name: String::new() }).unwrap()
        };
        assert!(
            matches!(judge("1", BuildStrategy::Switched), MutantVerdict::Detected(test) if test.contains("!= 1"))
        );
        assert!(matches!(judge("2", BuildStrategy::Switched), MutantVerdict::Survived));
        assert!(matches!(judge("3", BuildStrategy::Switched), MutantVerdict::Unreached));
        assert!(
            matches!(judge("3", BuildStrategy::Alone), MutantVerdict::Detected(test) if test == "-c false")
        );
    }
}
