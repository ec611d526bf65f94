//! `cargo xtask mutants`: mutation testing of the core.

use crate::args::{self, Args};
use crate::error::{Error, Result};
use crate::process::{self, CommandExt};
use crate::sample::{self, Sample};
use crate::sandbox::{CHANGE_VARIABLE, Change, Fate, Sandbox};
use crate::{campaign, cargo, files, markdown};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

pub(super) const HELP: &str = "\
Runs mutation tests on the core and records the surviving mutants.

Usage: ci/mutants [--sample N [--sample-key KEY]]

Needs cargo-mutants (cargo install cargo-mutants --locked), which lists the mutants. They share
one build, each behind a run-time switch. Each runs against the tests of the core and the
simulator, and then against short campaigns. A full run takes hours on two cores. The result
replaces the previous one in docs/reference/seeded-bugs.md.

A full run does not test detected mutants again until target/mutants is removed.

  --sample N         test N random mutants, and report the score with its confidence interval
  --sample-key KEY   selects the sample (default: the current commit)";

const PAGE: &str = "docs/reference/seeded-bugs.md";
const SECTION: &str = "mutants";

const MUTATED: &[&str] = &[
    "broker-core/src/gateway/outbound/window.rs",
    "broker-core/src/raft/**",
    "broker-core/src/replication/**",
    "broker-core/src/shard/**",
    "broker-core/src/wal/engine/**",
    "broker-core/src/wal/recovery.rs",
];
/// The file with a shard's invariant checks. It is not mutated because it is test code, although it is
/// compiled into the broker.
const NOT_MUTATED: &str = "broker-core/src/shard/state/invariants.rs";

const CAMPAIGN_SECONDS_MAX: u64 = 120;
/// The time limit of a test executable without a mutant.
const BASELINE_SECONDS_MAX: u64 = 1800;

pub(super) fn run(args: &[String]) -> Result<()> {
    let mut args = Args(args.to_vec());
    let sample = Sample::parse(&mut args)?;
    let [] = args::positional(&args.0)?;
    let previous = markdown::section(PAGE, SECTION)?;
    let (sandbox, commit) = (Sandbox::open("mutants")?, sample::commit()?);
    let listing = cargo::list_mutants(MUTATED, NOT_MUTATED).read()?;
    let mut listed: Vec<Value> =
        serde_json::from_str(&listing).map_err(|error| Error::format("cargo mutants", error.to_string()))?;
    let population = listed.len();
    let mut journals = sandbox.file("");
    if let Some(sample) = &sample {
        listed = sample.choose(listed, |mutant| mutant["name"].as_str().unwrap_or_default());
        // With `--sample`, discard the results of earlier runs, so that the score reflects only the current
        // code.
        journals.push("sample");
        files::remove_dir(&journals)?;
        files::create_dir(&journals)?;
    }
    let list = sandbox.file("changes.json");
    files::write(&list, Value::from(listed).to_string())?;
    let mutants = sandbox.mutate_switched(&list)?;

    let (detected, unviable) = (Journal(journals.join("noticed")), Journal(journals.join("refused")));
    let known = &detected.names()? | &unviable.names()?;
    let untested = |fate| -> Vec<&Change> {
        mutants.iter().filter(|mutant| mutant.fate == fate && !known.contains(&mutant.name)).collect()
    };
    untested(Fate::Refused).iter().try_for_each(|mutant| unviable.add(mutant))?;
    let record = |mutant: &Change, is_detected: bool| {
        println!("{}: {}", if is_detected { "detected" } else { "survived" }, mutant.name);
        if is_detected { detected.add(mutant) } else { Ok(()) }
    };

    let (tests, chaos) = (build_tests(&sandbox)?, build_chaos(&sandbox)?);
    let start = Instant::now();
    let baseline_fails = tests_fail(&tests, BASELINE_SECONDS_MAX, None)?;
    // A test that takes several times as long as without a mutant is considered to hang.
    let seconds_max = (3 * start.elapsed().as_secs()).max(30);
    if baseline_fails || campaign_fails(&chaos, None)? {
        return Err(Error::Check("the tests or the campaigns fail without any mutant".to_owned()));
    }
    process::parallel_map(&untested(Fate::Switched), |&mutant| {
        record(
            mutant,
            tests_fail(&tests, seconds_max, Some(mutant))? || campaign_fails(&chaos, Some(mutant))?,
        )
    })?;

    for mutant in untested(Fate::Alone) {
        sandbox.mutate(&list, mutant)?;
        match build_tests(&sandbox) {
            Err(Error::Command { stderr, .. }) if cargo::core_failed_to_compile(&stderr) => {
                unviable.add(mutant)?
            }
            // Building `chaos` takes minutes, so it is built only if the tests pass.
            tests => record(
                mutant,
                tests_fail(&tests?, seconds_max, None)? || campaign_fails(&build_chaos(&sandbox)?, None)?,
            )?,
        }
    }

    let (detected, unviable) = (detected.names()?, unviable.names()?);
    let viable: Vec<&str> = mutants
        .iter()
        .filter(|mutant| mutant.fate != Fate::Refused && !unviable.contains(&mutant.name))
        .map(|mutant| mutant.name.as_str())
        .collect();
    let survivors: Vec<&str> = viable.iter().copied().filter(|name| !detected.contains(*name)).collect();
    let score = match &sample {
        None => score(mutants.len(), viable.len(), survivors.len()),
        Some(sample) => sample_score(sample, population, viable.len(), survivors.len()),
    };
    let text = format!("At commit `{commit}`: {score}{}", survivor_table(&survivors, &previous));
    print!("{text}");
    markdown::replace_section(PAGE, SECTION, &text)
}

/// A file of mutant names, one on each line, that lets a later run continue where this one stopped.
struct Journal(PathBuf);

impl Journal {
    fn names(&self) -> Result<BTreeSet<String>> {
        if !self.0.exists() {
            return Ok(BTreeSet::new());
        }
        Ok(files::read(&self.0)?.lines().map(str::to_owned).collect())
    }

    fn add(&self, mutant: &Change) -> Result<()> {
        let file = File::options().append(true).create(true).open(&self.0);
        file.and_then(|mut file| file.write_all(format!("{}\n", mutant.name).as_bytes()))
            .map_err(Error::file(&self.0))
    }
}

/// Builds the tests, and returns their executables.
fn build_tests(sandbox: &Sandbox) -> Result<Vec<PathBuf>> {
    let executables =
        test_executables(&sandbox.enter(cargo::build_core_tests_as_json()).capture()?.success()?.stdout);
    if executables.is_empty() {
        return Err(Error::format("cargo test --no-run", "no test executables"));
    }
    Ok(executables)
}

fn test_executables(cargo_json: &str) -> Vec<PathBuf> {
    let messages = cargo_json.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    messages
        .filter(|message| message["profile"]["test"] == true)
        .filter_map(|message| message["executable"].as_str().map(PathBuf::from))
        .collect()
}

fn build_chaos(sandbox: &Sandbox) -> Result<PathBuf> {
    sandbox.build(cargo::chaos_with_assertions())
}

fn tests_fail(executables: &[PathBuf], seconds_max: u64, switch: Option<&Change>) -> Result<bool> {
    for executable in executables {
        let mut tests = limited(executable, seconds_max, switch);
        if !tests.args(["--quiet", "--test-threads=1"]).stdout(Stdio::null()).capture()?.status.success() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn campaign_fails(chaos: &Path, switch: Option<&Change>) -> Result<bool> {
    for seeds in [&["--seeds=100"][..], &["--cluster", "--seeds=200"]] {
        let output = limited(chaos, CAMPAIGN_SECONDS_MAX, switch)
            .args(["run", "--jobs=1", "--until-failure"])
            .args(seeds)
            .capture()?;
        // A campaign without a summary hung or crashed.
        if campaign::Summary::parse(output.last_line()).is_none_or(|summary| summary.failure.is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Runs `program` with limits on time and memory. A mutant that exceeds them counts as detected.
fn limited(program: &Path, seconds: u64, switch: Option<&Change>) -> Command {
    let mut command = Command::new("sh");
    command
        .arg("-c")
        .arg(format!("ulimit -v 16000000 && exec timeout --signal=KILL {seconds} \"$0\" \"$@\""))
        .arg(program)
        .envs(switch.map(|mutant| (CHANGE_VARIABLE, &mutant.number)))
        // Nobody reads the backtraces, and failures of mutants must not be stored as snapshots or regression
        // cases.
        .envs([
            ("RUST_BACKTRACE", "0"),
            ("INSTA_UPDATE", "no"),
            ("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1"),
        ])
        .stderr(Stdio::null());
    command
}

fn score(all: usize, viable: usize, survivors: usize) -> String {
    let detected = viable - survivors;
    let percent = 100 * detected / viable.max(1);
    format!(
        "{all} mutants, of which {viable} compile. {detected} of these are detected, or {percent} %; {survivors} survive.\n"
    )
}

fn sample_score(sample: &Sample, population: usize, viable: usize, survivors: usize) -> String {
    let (low, high) = sample::confidence_interval(viable - survivors, viable);
    let (low, high, options) = (low.floor(), high.ceil(), sample.options());
    let score = score(population.min(sample.size), viable, survivors);
    format!(
        "a sample of the {population} mutants (`{options}`).\n{score}\
         The 95 % confidence interval of the score is {low:.0} % to {high:.0} %.\n"
    )
}

/// A table of the surviving mutants. It keeps the manually added explanations of the `previous` table.
fn survivor_table(survivors: &[&str], previous: &str) -> String {
    if survivors.is_empty() {
        return String::new();
    }
    let mut text = "\n| surviving mutant | explanation |\n|---|---|\n".to_owned();
    for mutant in
        survivors.iter().map(|name| format!("`{}`", without_position(name))).collect::<BTreeSet<_>>()
    {
        let row = previous.lines().map(markdown::cells).find(|cells| cells.first() == Some(&mutant));
        let explanation =
            row.as_ref().and_then(|cells| cells.get(1)).map_or("**not known yet**", String::as_str);
        text += &(markdown::row(&[&mutant, explanation]) + "\n");
    }
    text
}

/// Removes `:LINE:COLUMN` from the name of a mutant, so that the name survives edits of its file.
fn without_position(name: &str) -> String {
    match (name.split_once(':'), name.split_once(": ")) {
        (Some((file, _)), Some((_, mutation))) => format!("{file}: {mutation}"),
        _ => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mutated_paths_and_the_results_section_exist() {
        for glob in MUTATED.iter().chain([&NOT_MUTATED]) {
            assert!(files::in_repository(glob.trim_end_matches("/**")).exists(), "{glob}");
        }
        markdown::section(files::in_repository(PAGE), SECTION).unwrap();
    }

    #[test]
    fn the_score_of_a_sample_has_a_confidence_interval() {
        let expected = "a sample of the 900 mutants (`--sample 120 --sample-key k`).\n\
                        120 mutants, of which 100 compile. 95 of these are detected, or 95 %; 5 survive.\n\
                        The 95 % confidence interval of the score is 88 % to 98 %.\n";
        assert_eq!(sample_score(&Sample { size: 120, key: "k".into() }, 900, 100, 5), expected);
    }

    #[test]
    fn explanations_follow_a_mutant_that_moved() {
        let previous =
            "| `a.rs: replace && with \\|\\| in A::f` | Equivalent. |\n| `gone.rs: delete !` | Old. |\n";
        let survivors = [
            "b.rs:1:1: delete -",
            "a.rs:9:5: replace && with || in A::f",
            "a.rs:12:5: replace && with || in A::f",
        ];
        let expected = "12 mutants, of which 10 compile. 7 of these are detected, or 70 %; 3 survive.\n\n\
                        | surviving mutant | explanation |\n|---|---|\n\
                        | `a.rs: replace && with \\|\\| in A::f` | Equivalent. |\n\
                        | `b.rs: delete -` | **not known yet** |\n";
        assert_eq!(score(12, 10, survivors.len()) + &survivor_table(&survivors, previous), expected);
    }

    #[test]
    fn only_test_executables_are_taken_from_cargo() {
        let json = r#"{"profile":{"test":true},"executable":"/t/core-1"}
                      {"profile":{"test":false},"executable":"/t/examples/load"}
                      {"reason":"build-finished"}"#;
        assert_eq!(test_executables(json), [PathBuf::from("/t/core-1")]);
    }
}
