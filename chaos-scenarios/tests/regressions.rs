//! Runs the scenario files in `regressions/`. Each must pass with the unmodified broker. `ci/regressions`
//! checks that each fails with the seeded bug that it names.

use chaos_scenarios::check::trial::{self, TrialOutcome};
use chaos_scenarios::generate::scenario_file::ScenarioFile;
use std::fs;
use std::path::{Path, PathBuf};

/// Each file runs with consecutive seeds, starting at its own, until it reaches one of these limits. Small
/// scenarios thus get many seeds, and large ones a single seed.
const SEEDS_MAX: u64 = 30;
const MESSAGES_MAX: u64 = 300;

fn package() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn files() -> Vec<PathBuf> {
    let entries = fs::read_dir(package().join("regressions")).expect("the directory exists");
    let mut files: Vec<PathBuf> =
        entries.map(|entry| entry.expect("the directory is readable").path()).collect();
    files.sort();
    assert!(!files.is_empty());
    files
}

#[test]
fn every_scenario_holds() {
    let mut failures = Vec::new();
    for path in files() {
        let file = ScenarioFile::load(&path).unwrap_or_else(|error| panic!("{error}"));
        let (first, family, mut messages) = (file.seed(), file.into_family(), 0);
        for seed in first..first + SEEDS_MAX {
            let run = trial::run(family, seed);
            if run.ending() != TrialOutcome::Holds {
                failures.push(format!(
                    "cargo run --bin chaos -- replay {} {seed}: {:?}",
                    run.family,
                    run.cause()
                ));
            }
            messages += run.messages;
            if messages >= MESSAGES_MAX {
                break;
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn every_scenario_names_an_existing_seeded_bug_or_says_why_it_has_none() {
    for path in files() {
        let text = fs::read_to_string(&path).expect("the file is readable");
        let header = |prefix: &str| text.lines().find_map(|line| line.strip_prefix(prefix));
        match (header("# Seeded bug: "), header("# No seeded bug: ")) {
            (Some(bug), None) => {
                let patch = package().join(format!("seeded-bugs/{bug}.patch"));
                assert!(patch.is_file(), "{} names {}, which is missing", path.display(), patch.display());
            }
            (None, Some(_)) => {}
            _ => panic!("{} needs either `# Seeded bug: NAME` or `# No seeded bug: REASON`", path.display()),
        }
    }
}
