//! `chaos list`: the catalogues of scenarios, invariants, exemptions, faults, markers and seeded bugs.
//!
//! A topic is an array of JSON objects, from which the text is formatted too. The embedded files are kept
//! current by `tests/documents/catalogues.rs`.

use super::print::print;
use crate::check::checkers::{self, Checker};
use crate::explain::labels::label;
use crate::generate::seeded_bugs::SeededBug;
use crate::generate::{families, scenario_file};
use broker_core::ids::NodeId;
use broker_core::internal::markers::{BuggifyPoint, Marker, Threshold};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use sim::scenario::FaultKind;

const EXEMPTIONS: &str = include_str!("../../exemptions.json");
const SEEDED_BUGS: &str = include_str!("../../seeded-bugs/results.jsonl");

/// Text is wrapped at this column.
const WIDTH: usize = 100;

#[derive(Args)]
pub(crate) struct ListArgs {
    #[arg(help = "[default: scenarios]")]
    topic: Option<ListTopic>,
    /// A part of a name, or the number of an invariant
    name: Option<String>,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum ListTopic {
    Scenarios,
    Invariants,
    Exemptions,
    Faults,
    Markers,
    SeededBugs,
}

pub(crate) fn list(args: &ListArgs) -> Result<u8, String> {
    let topic = args.topic.unwrap_or(ListTopic::Scenarios);
    let mut entries = entries(topic).map_err(|error| format!("invalid embedded catalogue: {error}"))?;
    if let Some(name) = &args.name {
        entries.retain(|entry| match (entry["number"].as_u64(), name.parse::<u64>()) {
            (Some(number), Ok(wanted)) => number == wanted,
            _ => ["name", "kind", "bug"]
                .iter()
                .any(|key| plain(&entry[key]).to_lowercase().contains(&name.to_lowercase())),
        });
        if entries.is_empty() {
            let topic = topic.to_possible_value().expect("no topic is skipped");
            return Err(format!(
                "nothing matches {name:?}; `chaos list {}` lists all names",
                topic.get_name()
            ));
        }
    }
    let text = match args.json {
        true => format!("{:#}\n", Value::from(entries)),
        false => entries.iter().map(|entry| describe(args.topic, entry)).collect::<String>() + footer(topic),
    };
    print(&text).map(|()| 0)
}

fn entries(topic: ListTopic) -> serde_json::Result<Vec<Value>> {
    Ok(match topic {
        ListTopic::Invariants => (checkers::all().iter())
            .map(|&Checker { number, name, statement, clause, .. }| {
                json!({ "number": number, "name": name, "statement": statement, "clause": clause })
            })
            .collect(),
        ListTopic::Exemptions => serde_json::from_str(EXEMPTIONS)?,
        ListTopic::Faults => {
            // List `replace` a second time, because reports name it differently if the old node is lost.
            let lost = ("replace", FaultKind::Replace { old: NodeId(1), new: NodeId(2), lost: true });
            let entry = |(kind, fault): (&str, FaultKind)| {
                let (key, mut effect) = (fault.name(), fault.about().to_owned());
if matches!(fault, FaultKind::Configure { .. }) {
effect += &format!("; `option` is one of {}", scenario_file::broker_options().join(", "));
}
                json!({ "kind": kind, "name": label(key), "key": key, "effect": effect })
            };
            let mut kinds = [scenario_file::fault_kinds(), vec![lost]].concat();
            kinds.sort_by_key(|(kind, _)| *kind);
            kinds.into_iter().map(entry).collect()
        }
        ListTopic::Markers => {
            let markers = Marker::ALL.iter().map(|marker| ("marker", marker.name()));
            let points = BuggifyPoint::ALL.iter().map(|point| ("buggify", point.name()));
            let thresholds = Threshold::ALL.iter().map(|threshold| ("threshold", threshold.name()));
            let all = markers.chain(points).chain(thresholds);
            all.map(|(kind, name)| json!({ "kind": kind, "name": name })).collect()
        }
        ListTopic::SeededBugs => {
            let built_in = SeededBug::ALL.into_iter().filter_map(built_in_bug).map(Ok);
            built_in.chain(SEEDED_BUGS.lines().map(serde_json::from_str)).collect::<Result<_, _>>()?
        }
        ListTopic::Scenarios => (families::ALL.iter().chain(families::cluster::all()))
            .map(|family| json!({ "name": family.name, "failure": family.about, "origin": family.source }))
            .collect(),
    })
}

/// The entry of a bug that `--seeded-bug` enables. It has the fields of a patch's entry, and `option`.
fn built_in_bug(bug: SeededBug) -> Option<Value> {
    let description = match bug {
        SeededBug::None => return None,
        SeededBug::EarlyAcknowledgement => {
            "The core is told that a write is durable as soon as it issues the write."
        }
        SeededBug::PassedOn => "Flooding nodes also forward the messages that they receive from peers.",
    };
    Some(json!({
        "bug": bug.name(),
        "description": description,
        "judge": null,
        "measurement": "unmeasured",
        "option": format!("--seeded-bug {}", bug.name()),
        "regression": null,
    }))
}

fn describe(topic: Option<ListTopic>, entry: &Value) -> String {
    let field = |key: &str| plain(&entry[key]);
    let (number, name, kind) = (field("number"), field("name"), field("kind"));
    let (heading, items) = match topic {
        // Without a topic, each scenario takes one line.
        None => (format!("{name:24} {} ({})", field("failure"), field("origin")), vec![]),
        Some(ListTopic::Scenarios) => (format!("{name} ({})", field("origin")), vec![field("failure")]),
        Some(ListTopic::Invariants) => {
            (format!("{number} {name} ({})", field("clause")), vec![field("statement")])
        }
        Some(ListTopic::Exemptions) => {
            let items = array(&entry["exemptions"]).map(|item| format!("- {}", plain(item)));
            (format!("{number} {name}"), items.collect())
        }
        Some(ListTopic::Faults) => (format!("{kind} (in reports: {name})"), vec![field("effect")]),
        Some(ListTopic::Markers) => (format!("{kind:8} {name}"), vec![]),
        Some(ListTopic::SeededBugs) => (field("bug"), evidence(entry)),
    };
    format!("{heading}\n{}", items.iter().map(|item| wrap(item)).collect::<String>())
}

/// The description of a seeded bug, its last measurement, and the tests that are meant to detect it.
fn evidence(bug: &Value) -> Vec<String> {
    let measurement = &bug["measurement"];
    let mut lines = vec![plain(&bug["description"])];
    lines.push(match (measurement["commit"].as_str(), plain(&measurement["detected_by"]).as_str()) {
        (None, _) if bug["option"].is_string() => format!("- built in: {}", plain(&bug["option"])),
        (None, _) => "- unmeasured".to_owned(),
        (Some(commit), "") => format!("- at commit {commit}, not detected"),
        (Some(commit), means) => format!("- at commit {commit}, detected by: {means}"),
    });
    for campaign in array(&measurement["campaigns"]) {
        let [engine, seeds, violated] = ["engine", "seeds", "violated"].map(|key| plain(&campaign[key]));
        let family = campaign["family"].as_str().map(|name| format!(", in {name}")).unwrap_or_default();
        let result = if violated.is_empty() { "no violation" } else { &violated };
        lines.push(format!("- campaign on {engine}, {seeds} seeds{family}: {result}"));
    }
    lines.extend(bug["regression"].as_str().map(|path| format!("- regression scenario: {path}")));
    lines.extend(bug["judge"].as_str().map(|tests| format!("- judge test: cargo test -p {tests}")));
    lines
}

fn footer(topic: ListTopic) -> &'static str {
    match topic {
        ListTopic::Exemptions => {
            "\nSee docs/reference/invariants.md for the terms and the common exemptions.\n"
        }
        ListTopic::SeededBugs => "\nA bug that is not built in is a patch for `ci/seeded-bugs NAME`.\n",
        _ => "",
    }
}

fn array(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// A value without the quotes and brackets of JSON.
fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(", "),
        _ => value.to_string(),
    }
}

/// Indents and wraps a paragraph. The lines of a list item align with its text.
fn wrap(paragraph: &str) -> String {
    let indent = if paragraph.starts_with("- ") { "      " } else { "    " };
    let (mut text, mut line) = (String::new(), "   ".to_owned());
    for word in paragraph.split(' ') {
        if line.len() + 1 + word.len() > WIDTH {
            text = text + &line + "\n";
            line = format!("{indent}{word}");
        } else {
            line = line + " " + word;
        }
    }
    text + &line + "\n"
}
