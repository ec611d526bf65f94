//! `cargo xtask mutants`: mutation testing of the core.

mod suite;

use crate::args::{self, Args};
use crate::error::{Error, Result};
use crate::process::{self, CommandExt};
use crate::sample::{self, SampleOptions};
use crate::sandbox::{BuildSandbox, BuildStrategy, SourceChange};
use crate::{cargo, files, markdown};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use suite::{MutantVerdict, TestSuite};

pub(super) const HELP: &str = "\
Runs mutation tests on the core and records the surviving mutants.

Usage: ci/mutants [--sample N [--sample-key KEY]]

Needs cargo-mutants (cargo install cargo-mutants --locked), which lists the mutants. They share
one build, each behind a run-time switch. Each runs against those tests of the core and the
simulator, and those seeds of short campaigns, that reach it. A full run takes days on two cores.
The result replaces the previous one in docs/internals/simulation.md.

A full run does not test detected mutants again until target/mutants is removed.

  --sample N         test N random mutants, and report the score with its confidence interval
  --sample-key KEY   selects the sample (default: the current commit)";

const PAGE: &str = "docs/internals/simulation.md";
const SECTION: &str = "mutants";

const MUTATED: &str = "broker-core/src/**";
/// Test code that is compiled into the broker.
const NOT_MUTATED: &[&str] =
    &["broker-core/src/markers/**", "broker-core/src/probe.rs", "broker-core/src/shard/state/invariants.rs"];

pub(super) fn run(args: &[String]) -> Result<()> {
    let mut args = Args(args.to_vec());
    let sample = SampleOptions::parse(&mut args)?;
    let [] = args::positional(&args.0)?;
    let previous = markdown::section(PAGE, SECTION)?;
    let (sandbox, commit) = (BuildSandbox::open("mutants")?, sample::commit()?);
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

    let (detected, unviable) =
        (MutantJournal(journals.join("noticed")), MutantJournal(journals.join("refused")));
    let known = &detected.names()? | &unviable.names()?;
    let untested = |fate| -> Vec<&SourceChange> {
        mutants.iter().filter(|mutant| mutant.fate == fate && !known.contains(&mutant.name)).collect()
    };
    untested(BuildStrategy::Refused).iter().try_for_each(|mutant| unviable.add(mutant))?;
    let suite = TestSuite::measure(&sandbox)?;
    let judge = |mutant: &SourceChange| {
        match suite.judge(mutant)? {
            MutantVerdict::Detected(test) => {
                println!("detected: {} ({test})", mutant.name);
                detected.add(mutant)?;
            }
            MutantVerdict::Survived => println!("survived: {}", mutant.name),
            MutantVerdict::Unreached => println!("survived: {} (not reached)", mutant.name),
        }
        Ok(())
    };
    process::parallel_map(&untested(BuildStrategy::Switched), |&mutant| judge(mutant))?;
    for mutant in untested(BuildStrategy::Alone) {
        sandbox.mutate(&list, mutant)?;
        match suite::rebuild(&sandbox) {
            Err(Error::Command { stderr, .. }) if cargo::core_failed_to_compile(&stderr) => {
                unviable.add(mutant)?
            }
            built => built.and_then(|()| judge(mutant))?,
        }
    }

    let (detected, unviable) = (detected.names()?, unviable.names()?);
    let viable: Vec<&str> = mutants
        .iter()
        .filter(|mutant| mutant.fate != BuildStrategy::Refused && !unviable.contains(&mutant.name))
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
struct MutantJournal(PathBuf);

impl MutantJournal {
    fn names(&self) -> Result<BTreeSet<String>> {
        if !self.0.exists() {
            return Ok(BTreeSet::new());
        }
        Ok(files::read(&self.0)?.lines().map(str::to_owned).collect())
    }

    fn add(&self, mutant: &SourceChange) -> Result<()> {
        let file = File::options().append(true).create(true).open(&self.0);
        file.and_then(|mut file| file.write_all(format!("{}\n", mutant.name).as_bytes()))
            .map_err(Error::file(&self.0))
    }
}

fn score(all: usize, viable: usize, survivors: usize) -> String {
    let detected = viable - survivors;
    let percent = 100 * detected / viable.max(1);
    format!(
        "{all} mutants, of which {viable} compile. {detected} of these are detected, or {percent} %; {survivors} survive.\n"
    )
}

fn sample_score(sample: &SampleOptions, population: usize, viable: usize, survivors: usize) -> String {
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
        for glob in NOT_MUTATED.iter().chain([&MUTATED]) {
            assert!(files::in_repository(glob.trim_end_matches("/**")).exists(), "{glob}");
        }
        markdown::section(files::in_repository(PAGE), SECTION).unwrap();
    }

    #[test]
    fn the_score_of_a_sample_has_a_confidence_interval() {
        let expected = "a sample of the 900 mutants (`--sample 120 --sample-key k`).\n\
                        120 mutants, of which 100 compile. 95 of these are detected, or 95 %; 5 survive.\n\
                        The 95 % confidence interval of the score is 88 % to 98 %.\n";
        assert_eq!(sample_score(&SampleOptions { size: 120, key: "k".into() }, 900, 100, 5), expected);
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
}
