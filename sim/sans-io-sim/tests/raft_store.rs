//! Tests that the default search finds every seeded bug of the Raft example, and that the correct store
//! passes.

use std::process::{Command, Output};

fn raft_store(arguments: &[&str], seeds: &str) -> Output {
    // This test runs from target/debug/deps/, and the example is target/debug/examples/raft_store.
    let test = std::env::current_exe().expect("a test has a path");
    let example = test.ancestors().nth(2).expect("the test is two folders deep").join("examples/raft_store");
    let output = Command::new(&example).args(arguments).env_clear().env("SIM_SEEDS", seeds).output();
    output.unwrap_or_else(|error| panic!("{}: {error}; run `cargo test` without `--test`", example.display()))
}

fn stdout(arguments: &[&str], seeds: &str) -> String {
    let output = raft_store(arguments, seeds);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the output is text")
}

#[test]
fn every_bug_is_found_within_its_bound() {
    let found = stdout(&["--find"], "1");
    assert_eq!(found.lines().count(), stdout(&["--list"], "1").lines().count());
    assert!(found.lines().count() >= 12, "{found}");
    for line in found.lines() {
        let (bug, runs) = line.split_once(' ').expect("a line has a name and a result");
        let bound = if bug == "figure-8" { 20_000 } else { 2_000 };
        assert!(runs.parse::<u64>().is_ok_and(|runs| runs <= bound), "{bug} exceeds {bound} runs:\n{found}");
    }
}

#[test]
fn the_correct_store_holds() {
    let summary = stdout(&[], "2048");
    assert!(summary.starts_with("2048 runs hold"), "{summary}");
}

#[test]
fn the_benchmark_has_a_row_for_each_bug_and_refuses_a_bad_cap() {
    let table = stdout(&["--benchmark", "1"], "1");
    assert_eq!(table.lines().count(), 2 + stdout(&["--list"], "1").lines().count());
    assert!(table.contains("| figure-8 | 0 | >1 |"), "{table}");
    let refused = raft_store(&["--benchmark", "0"], "1");
    assert_eq!(refused.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("positive number of runs"));
}
