//! Checks that no CI job is left out, and that `ci/full` reports and resumes correctly.

use std::collections::BTreeSet;
use std::fs;
use tests::installed::are_installed;
use tests::sources::{read, root};
use tests::{FinishedProcess, Workdir, run, succeed};

/// The scripts in `ci/` that are no jobs: they measure, or generate files.
const TOOLS: [&str; 10] = [
    "coverage",
    "dist",
    "fixtures",
    "gallery",
    "measure",
    "seeded-bugs-runtime",
    "misuse",
    "mutants",
    "study",
    "torture",
];

/// Adds the scripts in `ci/` that `file` runs, directly or through other scripts.
fn add_called_scripts(file: &str, called: &mut BTreeSet<String>) {
    let text = read(&root().join("ci").join(file));
    let code = text.lines().filter(|line| !line.trim_start().starts_with('#') && !line.contains("echo "));
    for name in code.flat_map(str::split_whitespace).filter_map(|word| word.strip_prefix("ci/")) {
        if is_script(name) && called.insert(name.to_owned()) {
            add_called_scripts(name, called);
        }
    }
}

fn is_script(name: &str) -> bool {
    !name.contains(['.', '/']) && name != "full" && root().join("ci").join(name).is_file()
}

#[test]
fn every_script_is_a_job_or_a_tool() {
    let mut known = BTreeSet::from(TOOLS.map(str::to_owned));
    add_called_scripts("jobs.txt", &mut known);
    let entries = fs::read_dir(root().join("ci")).expect("the folder exists");
    let names = entries.map(|entry| entry.expect("readable").file_name().to_string_lossy().into_owned());
    let scripts: BTreeSet<String> = names.filter(|name| is_script(name)).collect();
    assert_eq!(scripts, known, "add a new job to ci/jobs.txt");
}

/// Runs `ci/full`, and also returns the names of the jobs that it started.
fn run_full(dir: &Workdir, arguments: &str) -> (FinishedProcess, String) {
    dir.write("target/started", "");
    let finished = run(dir.program("bash", &format!("ci/full {arguments}")).env_remove("CARGO_TARGET_DIR"));
    (finished, dir.read("target/started"))
}

#[test]
fn full_continues_after_a_failure_and_resumes_until_the_sources_change() {
    if !are_installed(&["flock", "git"]) {
        return;
    }
    let dir = Workdir::new();
    dir.write("ci/full", read(&root().join("ci/full")));
    dir.write(
        "ci/jobs.txt",
        "a printf a >>target/started && test -e target/fixed\nb printf b >>target/started\n",
    );
    dir.write(".gitignore", "target\n");
    for line in
        ["init", "add .", "-c user.name=test -c user.email=test@example.com commit --no-gpg-sign -m test"]
    {
        succeed(&mut dir.program("git", line));
    }

    let (first, started) = run_full(&dir, "");
    assert_eq!((first.status.code(), &*started), (Some(1), "ab"), "{first:?}");
    assert!(first.stdout.contains("FAILED, see target/ci-full/a.log"), "{first:?}");

    dir.write("target/fixed", "");
    let (second, started) = run_full(&dir, "");
    assert_eq!((second.status.code(), &*started), (Some(0), "a"), "{second:?}");
    assert!(second.stdout.ends_with("2 of 2 passed\n"), "{second:?}");
    assert_eq!(run_full(&dir, "--again b").1, "b");
    assert_eq!(run_full(&dir, "c").0.status.code(), Some(2));

    for file in ["new", ".gitignore"] {
        dir.write(file, "target\nchanged\n");
        assert_eq!(run_full(&dir, "--list").1, "");
        assert_eq!(run_full(&dir, "").1, "ab", "{file}");
    }

    dir.write("ci/jobs.txt", "a sleep 600 & echo done\n");
    let (left, _) = run_full(&dir, "");
    assert!(left.status.success() && left.stdout.contains("\ndone\nci/full: a left processes"), "{left:?}");

    // A pass during which the sources changed counts neither for the old nor for the new sources.
    dir.write("ci/jobs.txt", "a touch edited\nb printf b >>target/started\n");
    assert_eq!(run_full(&dir, "").0.status.code(), Some(1));
    dir.remove("edited");
    assert_eq!(run_full(&dir, "b").1, "b");
}
