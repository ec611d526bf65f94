//! Checks that running and testing share one build.

use super::tidy::{WORKSPACE, cargo_tree};
use std::collections::{BTreeMap, BTreeSet};
use tests::sources::{read, root, rust_files};
use toml::{Table, Value};

fn manifest(path: &str) -> Table {
    read(&root().join(path)).parse().expect("the manifest is TOML")
}

/// The feature sets with which cargo builds each package.
fn features(selection: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    let tree = cargo_tree(&[selection, &["--prefix", "none", "--format", "{p}|{f}"]].concat());
    let mut features = BTreeMap::<_, BTreeSet<_>>::new();
    for (package, enabled) in tree.lines().filter_map(|line| line.split_once('|')) {
        features.entry(package.to_owned()).or_default().insert(enabled.trim_end_matches(" (*)").to_owned());
    }
    features
}

/// The names of the workspace's optimised packages.
fn optimised_packages() -> BTreeSet<String> {
    let manifest = manifest("Cargo.toml");
    let is_ours = |name: &&String| {
        manifest["workspace"]["dependencies"].get(name).and_then(|it| it.get("path")).is_some()
    };
    manifest["profile"]["dev"]["package"]
        .as_table()
        .expect("a table")
        .keys()
        .filter(is_ours)
        .cloned()
        .collect()
}

#[test]
fn tests_use_the_profile_of_cargo_run() {
    assert_eq!(manifest("Cargo.toml")["profile"].get("test"), None);
}

#[test]
fn tests_use_the_features_of_cargo_run() {
    let of_programs = features(&["--edges", "no-dev"]);
    assert!(of_programs.len() > 100, "`cargo tree` listed too few packages");
    for selection in [&[][..], &WORKSPACE] {
        let of_tests = features(selection);
        for (package, enabled) in &of_programs {
            assert_eq!(
                &of_tests[package], enabled,
                "`cargo test {selection:?}` would rebuild {package} and its dependents; enable the same \
                 features in a normal dependency"
            );
        }
    }
}

#[test]
fn the_example_crate_has_the_everyday_profile() {
    let example = manifest("chaos-scenarios/rendezvous/Cargo.toml");
    assert_eq!(example["profile"]["dev"], manifest("Cargo.toml")["profile"]["dev"]);
}

#[test]
fn cargo_unit_optimises_none_of_our_crates() {
    let config = manifest(".cargo/config.toml");
    let arguments = config["alias"]["unit"].as_array().expect("a list").iter().filter_map(Value::as_str);
    let unoptimised = arguments
        .filter_map(|it| it.strip_prefix("--config=profile.dev.package.")?.strip_suffix(".opt-level=0"));
    assert_eq!(unoptimised.map(str::to_owned).collect::<BTreeSet<_>>(), optimised_packages());
}

#[test]
fn the_gate_runs_the_unit_tests_of_the_optimised_crates() {
    let script = read(&root().join("ci/unit"));
    let tested = script.split("-p ").skip(1).map(|name| name.trim().to_owned());
    assert_eq!(tested.collect::<BTreeSet<_>>(), optimised_packages());
}

#[test]
fn optimised_crates_have_no_debug_assertions() {
    for package in ["broker-core", "chaos-scenarios/checkers", "sim", "sim/sans-io-sim"] {
        for file in rust_files(&root().join(package).join("src")) {
            let advice = "simulations run without debug assertions; use `assert!` or a simulator audit hook";
            assert!(!read(&file).contains("debug_assert"), "{}: {advice}", file.display());
        }
    }
}
