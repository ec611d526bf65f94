//! Checks `chaos list`, and generates the files that it embeds.

use super::{chaos, hold_file, read, root};
use chaos_scenarios::check::checkers;
use chaos_scenarios::generate::families;
use serde_json::{Value, json};
use sim::scenario::FaultKind;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const HEADING: &str = "/// Exemptions:\n";

/// All files below `folder`.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("the folder exists");
    let paths = entries.map(|entry| entry.expect("readable").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[test]
fn the_exemptions_are_those_in_the_doc_comment_of_each_checker() {
    let sources: Vec<String> = files(&root().join("chaos-scenarios/checkers/src")).iter().map(read).collect();
    let entry = |checker: &checkers::Checker| {
        let name = format!("    name: {:?},\n", checker.name);
        let definition = sources.iter().flat_map(|file| file.split("\n\n")).find(|item| item.contains(&name));
        let Some((_, list)) = definition.and_then(|definition| definition.split_once(HEADING)) else {
            panic!("add {HEADING:?} and a list above the definition of checker {}", checker.name)
        };
        let lines: Vec<&str> = list.lines().map_while(|line| line.strip_prefix("/// ")).collect();
        let items = lines.chunk_by(|_, next| !next.starts_with("- "));
        let items: Vec<String> = items
            .map(|item| {
                item.iter().map(|line| line.trim_start_matches("- ").trim()).collect::<Vec<_>>().join(" ")
            })
            .collect();
        json!({ "exemptions": items, "name": checker.name, "number": checker.number })
    };
    let entries: Value = checkers::ALL.iter().map(entry).collect();
    hold_file(&root().join("chaos-scenarios/exemptions.json"), &format!("{entries:#}\n"));
}

/// Each row is generated from its patch, except for the measurement, which `ci/seeded-bugs --table` writes.
#[test]
fn the_results_have_exactly_one_row_for_each_seeded_bug() {
    let package = root().join("chaos-scenarios");
    let path = package.join("seeded-bugs/results.jsonl");
    let rows: Vec<Value> = read(&path).lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let patches = files(&package.join("seeded-bugs"));
    let names: BTreeSet<&str> =
        patches.iter().filter_map(|path| path.file_name()?.to_str()?.strip_suffix(".patch")).collect();
    let row = |name: &str| {
        let patch = read(package.join(format!("seeded-bugs/{name}.patch")));
        let regression = format!("chaos-scenarios/regressions/{name}.toml");
        let stored = rows.iter().find(|row| row["bug"] == name);
        let row = json!({
            "bug": name,
            "description": patch.lines().next(),
            "judge": patch.lines().find_map(|line| line.strip_prefix("Judge: ")),
            "measurement": stored.map_or(json!("unmeasured"), |row| row["measurement"].clone()),
            "regression": root().join(&regression).exists().then_some(&regression),
        });
        format!("{row}\n")
    };
    hold_file(&path, &names.into_iter().map(row).collect::<String>());
}

#[test]
fn every_fault_is_listed_and_occurs_in_a_scenario() {
    let listed: Vec<Value> = serde_json::from_str(&chaos(&["list", "faults", "--json"]).1).expect("JSON");
    let listed: BTreeSet<&str> = listed.iter().filter_map(|fault| fault["key"].as_str()).collect();
    let scenarios = (families::ALL.iter().chain(families::cluster::all()))
        .flat_map(|family| (0..if family.is_guided() { 4 } else { 60 }).map(|seed| family.scenario(seed)));
    let used = scenarios.flat_map(|scenario| scenario.faults).map(|fault| fault.kind.name()).collect();
    assert_eq!([listed, used].map(Vec::from_iter), [FaultKind::names().as_slice(); 2]);
}

#[test]
fn every_topic_fits_a_terminal_and_selects_by_name() {
    for (topic, name, start) in [
        ("scenarios", "torn", "torn-tail (ours)\n    a torn last write"),
        ("invariants", "1", "1 NoAcknowledgedLoss (MQTT-"),
        ("exemptions", "noacknowledgedloss", "1 NoAcknowledgedLoss\n    - "),
        ("faults", "low bandwidth", "peer-bandwidth (in reports: low bandwidth between nodes)\n    the link"),
        ("markers", "early-snapshot", "buggify  early-snapshot\n"),
        ("seeded-bugs", "01-ack", "01-acknowledge-before-the-disk\n"),
        ("seeded-bugs", "early-acknowledgement", "early-acknowledgement\n"),
    ] {
        let text = chaos(&["list", topic]).1;
        assert_eq!(text.lines().find(|line| line.starts_with(' ') && line.len() > 100), None);
        let text = chaos(&["list", topic, name]).1;
        assert!(text.starts_with(start), "{text}");
        assert_eq!(chaos(&["list", topic, "no-such-name"]), (Some(2), String::new()));
    }
    let released = "swarm                    random clients, limits and faults (ours)\n";
    assert!(chaos(&["list"]).1.starts_with(released));
}
