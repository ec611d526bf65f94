//! Checks the commands that scripts may use and the files that `chaos` must still read. Their lists
//! are in `tests/fixtures/COMMIT/programs`. Nothing may be removed from these lists.

use std::path::{Path, PathBuf};
use std::process::Command;

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/9b8caab/programs").join(name)
}

/// The exit status, and the lines of standard output.
fn chaos(arguments: &[&str]) -> (Option<i32>, Vec<String>) {
    let output = Command::new(env!("CARGO_BIN_EXE_chaos")).args(arguments).output().expect("chaos starts");
    let text = String::from_utf8(output.stdout).expect("the output is UTF-8");
    (output.status.code(), text.lines().map(str::to_owned).collect())
}

#[test]
fn every_command_takes_its_flags() {
    let commands = ["commands.txt", "../../8076adcb/programs/commands.txt"]
        .map(|list| std::fs::read_to_string(data(list)).expect("the fixture exists"))
        .concat();
    for command in commands.lines().filter_map(|line| line.strip_prefix("chaos ")) {
        // With `--help`, `chaos` reads the arguments before it and does nothing else.
        let arguments: Vec<&str> = command.split(' ').chain(["--help"]).collect();
        assert_eq!(chaos(&arguments).0, Some(0), "chaos {command}");
    }
}

#[test]
fn runs_in_files_still_fail_and_hold() {
    let (alone, cluster) =
        (data("alone.json").display().to_string(), data("cluster.json").display().to_string());
    for (arguments, status, says) in [
        (&["replay", &alone][..], 1, "story qos2-replay, seed 23: 1 AckOwned is broken"),
        (&["replay", &alone, "--mistake", "none"], 0, "story qos2-replay, seed 23: all promises hold"),
        (&["replay", &cluster], 0, "story qos2-replay, seed 23: all promises hold"),
    ] {
        let (code, lines) = chaos(arguments);
        assert_eq!((code, lines[0].as_str()), (Some(status), says), "{arguments:?}: {lines:#?}");
        assert!(lines.last().is_some_and(|line| line.starts_with("trace ")), "{lines:#?}");
    }
}

/// Each run was minimized against a seeded bug, so the unmodified broker must pass it.
#[test]
fn gallery_runs_replay_without_violations() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let documented = [1, 2].map(|number| format!("../docs/gallery/{number}/run.json"));
    let test_data = [2, 4, 5, 6].map(|number| format!("tests/data/gallery/{number}.json"));
    for run in documented.iter().chain(&test_data) {
        let (code, lines) = chaos(&["replay", &root.join(run).display().to_string()]);
        assert_eq!(code, Some(0), "{run}: {lines:#?}");
    }
}

#[test]
fn a_campaign_ends_with_its_sum_and_wrong_use_has_its_own_status() {
    let (code, lines) = chaos(&["run", "--scenario", "qos2-replay", "--seeds", "2", "--jobs", "1"]);
    let last = lines.last().expect("chaos prints a summary");
    assert_eq!((code, last.as_str()), (Some(0), "2 seeds, 0 violations, 0 liveness failures, 0 crashes"));
    assert_eq!(chaos(&["replay", "no-such-scenario", "1"]).0, Some(2));
}
