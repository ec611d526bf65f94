//! `chaos list`: the catalogues of scenarios, invariants, exemptions, faults, markers and seeded bugs.
//!
//! A topic is an array of JSON objects, from which the text is formatted too. The embedded files are kept
//! current by `tests/documents/catalogues.rs`.

use super::print::print;
use broker_core::ids::NodeId;
use broker_core::internal::markers::{BuggifyPoint, Marker, Threshold};
use chaos_scenarios::check::checkers::{self, Checker};
use chaos_scenarios::explain::labels::label;
use chaos_scenarios::generate::{families, scenario_file};
use clap::{Arg, ArgAction, ArgMatches, Command};
use serde_json::{Value, json};
use sim::scenario::FaultKind;

const EXEMPTIONS: &str = include_str!("../../../exemptions.json");
const SEEDED_BUGS: &str = include_str!("../../../mistakes/results.jsonl");

/// Text is wrapped at this column.
const WIDTH: usize = 100;

pub(crate) fn command() -> Command {
    let topics = ["scenarios", "invariants", "exemptions", "faults", "markers", "seeded-bugs"];
    Command::new("list")
        .about("Lists the scenarios, invariants, exemptions, faults, markers or seeded bugs")
        .arg(Arg::new("topic").value_name("TOPIC").value_parser(topics).help("[default: scenarios]"))
        .arg(Arg::new("name").value_name("NAME").help("A part of a name, or the number of an invariant"))
        .arg(Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print a JSON array"))
}

pub(crate) fn list(options: &ArgMatches) -> Result<u8, String> {
    let topic = options.get_one::<String>("topic").map_or("", String::as_str);
    let mut entries = entries(topic).map_err(|error| format!("invalid embedded catalogue: {error}"))?;
    if let Some(name) = options.get_one::<String>("name") {
        entries.retain(|entry| match (entry["number"].as_u64(), name.parse::<u64>()) {
            (Some(number), Ok(wanted)) => number == wanted,
            _ => ["name", "kind", "bug"]
                .iter()
                .any(|key| plain(&entry[key]).to_lowercase().contains(&name.to_lowercase())),
        });
        if entries.is_empty() {
            return Err(format!("nothing matches {name:?}; `chaos list {topic}` lists all names"));
        }
    }
    let text = match options.get_flag("json") {
        true => format!("{:#}\n", Value::from(entries)),
        false => entries.iter().map(|entry| describe(topic, entry)).collect::<String>() + footer(topic),
    };
    print(&text).map(|()| 0)
}

fn entries(topic: &str) -> serde_json::Result<Vec<Value>> {
    Ok(match topic {
        "invariants" => (checkers::ALL.iter())
            .map(|&Checker { number, name, statement, clause, .. }| {
                json!({ "number": number, "name": name, "statement": statement, "clause": clause })
            })
            .collect(),
        "exemptions" => serde_json::from_str(EXEMPTIONS)?,
        "faults" => {
            // List `replace` a second time, because reports name it differently if the old node is lost.
            let lost = ("replace", FaultKind::Replace { old: NodeId(1), new: NodeId(2), lost: true });
            let entry = |(kind, fault): (&str, FaultKind)| {
                let key = fault.name();
                json!({ "kind": kind, "name": label(key), "key": key, "effect": fault.about() })
            };
            let mut kinds = [scenario_file::fault_kinds(), vec![lost]].concat();
            kinds.sort_by_key(|(kind, _)| *kind);
            kinds.into_iter().map(entry).collect()
        }
        "markers" => {
            let markers = Marker::ALL.iter().map(|marker| ("marker", marker.name()));
            let points = BuggifyPoint::ALL.iter().map(|point| ("buggify", point.name()));
            let thresholds = Threshold::ALL.iter().map(|threshold| ("threshold", threshold.name()));
            let all = markers.chain(points).chain(thresholds);
            all.map(|(kind, name)| json!({ "kind": kind, "name": name })).collect()
        }
        "seeded-bugs" => SEEDED_BUGS.lines().map(serde_json::from_str).collect::<Result<_, _>>()?,
        _ => (families::ALL.iter().chain(families::cluster::all()))
            .map(|family| json!({ "name": family.name, "failure": family.about, "origin": family.source }))
            .collect(),
    })
}

fn describe(topic: &str, entry: &Value) -> String {
    let field = |key: &str| plain(&entry[key]);
    let (number, name, kind) = (field("number"), field("name"), field("kind"));
    let (heading, items) = match topic {
        // Without a topic, list the scenarios in the format of earlier releases.
        "" => (format!("{name:24} {} ({})", field("failure"), field("origin")), vec![]),
        "scenarios" => (format!("{name} ({})", field("origin")), vec![field("failure")]),
        "invariants" => (format!("{number} {name} ({})", field("clause")), vec![field("statement")]),
        "exemptions" => {
            let items = array(&entry["exemptions"]).map(|item| format!("- {}", plain(item)));
            (format!("{number} {name}"), items.collect())
        }
        "faults" => (format!("{kind} (in reports: {name})"), vec![field("effect")]),
        "markers" => (format!("{kind:8} {name}"), vec![]),
        _ => (field("bug"), evidence(entry)),
    };
    format!("{heading}\n{}", items.iter().map(|item| wrap(item)).collect::<String>())
}

/// The description of a seeded bug, its last measurement, and the tests that are meant to detect it.
fn evidence(bug: &Value) -> Vec<String> {
    let measurement = &bug["measurement"];
    let mut lines = vec![plain(&bug["description"])];
    lines.push(match (measurement["commit"].as_str(), plain(&measurement["detected_by"]).as_str()) {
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

fn footer(topic: &str) -> &'static str {
    match topic {
        "exemptions" => "\nSee docs/reference/invariants.md for the terms and the common exemptions.\n",
        "seeded-bugs" => {
            "\nThese are patches for `ci/mistakes NAME`. The values of `--seeded-bug` need no build:\n\
             early-acknowledgement\n    The core is told that a write is durable as soon as it issues the write.\n\
             passed-on\n    Flooding nodes also forward the messages that they receive from peers.\n"
        }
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
