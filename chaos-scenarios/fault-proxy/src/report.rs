//! Stores the findings of a campaign, and reports it as JSON or text. The text is formatted from the JSON.

use crate::checks::{CATALOGUE, Check, CheckDescription};
use crate::summary::{CheckTally, FindingExample, TestSummary};
use crate::{program, schedule, timeline};
use console::{measure_text_width, style};
use quorate_common::escape::shell_argument;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const COLUMNS_MAX: usize = 100;
const LINES_MAX: usize = 40;
/// Takes the place of the clause, for an invariant that is not from the standard.
const OUTCOME: &str = "outcome";

/// The amount of detail in the text. Each level omits more than the previous one.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Verbosity {
    Full,
    /// No blank lines, and no path for each finding.
    Compact,
    /// Only the names of the checks that were not exercised.
    Brief,
    /// Only the name and the remedy of each finding, and the message of an outcome.
    Minimal,
    /// Only the name of each finding.
    Names,
}

/// Writes the schedule, the timeline and the program's output of each finding to `folder`.
pub(crate) fn store(summary: &TestSummary, folder: &Path) -> Result<Value, String> {
    let (mut invariants, mut advice) = (Vec::new(), Vec::new());
    for CheckDescription { check, clauses, needs, .. } in &CATALOGUE {
        let CheckTally { cases, failed_runs, example, .. } =
            summary.checks.get(check).cloned().unwrap_or_default();
        let unmet = unmet_precondition(summary, *check).filter(|_| cases > 0 && example.is_none());
        let result = match (&example, check.is_invariant()) {
            (Some(_), true) => "violated",
            (Some(_), false) => "advised",
            (None, _) if cases > 0 && unmet.is_none() => "passed",
            (None, _) => "not exercised",
        };
        let mut entry = json!({
            "name": format!("{check:?}"), "result": result, "cases": cases, "failed_runs": failed_runs,
            "needs": unmet.unwrap_or(needs),
        });
        if let Some(example) = example {
            let stored = store_example(*check, &example, folder);
            entry["finding"] =
                stored.map_err(|error| format!("cannot write to {}: {error}", folder.display()))?;
        }
        if check.is_invariant() {
            let clause = clauses[usize::from(summary.level == 5 || clauses[0].is_empty())];
            entry["clause"] = json!(if check.is_outcome() { OUTCOME } else { clause });
            invariants.push(entry);
        } else {
            advice.push(entry);
        }
    }
    let version = match summary.level {
        3 => "3.1",
        4 => "3.1.1",
        5 => "5.0",
        _ => "unknown",
    };
    Ok(json!({
        "mqtt_version": version,
        "runs": summary.runs,
        "connections": summary.connections,
        "faults_planned": summary.faults_planned,
        "faults_injected": summary.faults,
        "baseline": summary.work,
        "longest_outage_ms": summary.outage_max.map(|it| it.as_millis() as u64),
        "duplicate_rows": summary.checks.contains_key(&Check::StoreOnce).then_some(summary.duplicate_rows),
        "invariants": invariants,
        "advice": advice,
        "warning": summary.warning,
        "incomplete": summary.error,
    }))
}

/// The precondition of `check` that another finding disproves, so that its passed cases show nothing.
fn unmet_precondition(summary: &TestSummary, check: Check) -> Option<&'static str> {
    let (other, runs_min, needs) = match check {
        // The client recovered only because the proxy closed the connection. A paused host may explain one run.
        Check::KeepWorking => (Check::NoticeDeadConnection, 2, "a client that notices a dead connection"),
        // Only a later reading reveals a gap.
        Check::PublishEveryReading => (Check::KeepWorking, 1, "a client that keeps working"),
        _ => return None,
    };
    (summary.checks.get(&other)?.failed_runs >= runs_min).then_some(needs)
}

fn store_example(check: Check, example: &FindingExample, folder: &Path) -> std::io::Result<Value> {
    let [schedule, timeline, output] =
        ["toml", "html", "log"].map(|it| folder.join(format!("{check:?}.{it}")));
    // The user's command line may contain a password, so no file repeats it.
    let replay = format!("chaos client --replay {} ...", shell_argument(&schedule));
    fs::write(&schedule, schedule::to_toml(&example.schedule))?;
    fs::write(&timeline, timeline::page(check, example, replay))?;
    fs::write(&output, &example.run.output)?;
    Ok(json!({
        "message": example.finding.message,
        "change": example.finding.change,
        "last_output": program::last_line(&example.run.output),
        "faults": example.schedule.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "depends_on_timing": example.is_rare,
        "schedule": schedule.to_string_lossy(),
        "timeline": timeline.to_string_lossy(),
        "output": output.to_string_lossy(),
    }))
}

/// The most detailed text that fits a screen. `folder` holds the files of the findings.
pub(crate) fn text(report: &Value, folder: &Path) -> String {
    let mut texts = [Verbosity::Full, Verbosity::Compact, Verbosity::Brief, Verbosity::Minimal]
        .into_iter()
        .map(|it| render(report, folder, it));
    texts
        .find(|text| text.lines().count() <= LINES_MAX)
        .unwrap_or_else(|| render(report, folder, Verbosity::Names))
}

fn render(report: &Value, folder: &Path, detail: Verbosity) -> String {
    let counts = report["faults_injected"].as_object().into_iter().flat_map(|it| it.values());
    let mut text = format!(
        "MQTT {}; runs: {}, connections: {}, faults injected: {} of {}\n",
        string(&report["mqtt_version"]),
        report["runs"],
        report["connections"],
        counts.filter_map(Value::as_u64).sum::<u64>(),
        report["faults_planned"]
    );
    let entries = || array(&report["invariants"]).chain(array(&report["advice"]));
    let with_result = |result: &'static str| entries().filter(move |entry| entry["result"] == result);
    let names = |result| with_result(result).map(|it| string(&it["name"])).collect::<Vec<_>>().join(", ");
    let separator = if detail == Verbosity::Full { "\n" } else { "" };
    let findings: Vec<&Value> = entries().filter(|entry| entry.get("finding").is_some()).collect();
    text += &wrap("without faults ", string(&report["baseline"]));
    // A client that keeps a dead connection stops working too, until something else closes that connection.
    let (leading, others): (Vec<&Value>, Vec<&Value>) =
        findings.iter().partition(|it| it["clause"] == OUTCOME || it["name"] == "NoticeDeadConnection");
    for entry in &leading {
        text += separator;
        text += &finding(entry, &report["runs"], detail);
    }
    if !leading.is_empty() {
        text += separator;
    }
    if let Some(millis) = report["longest_outage_ms"].as_f64()
        && leading.iter().all(|it| it["clause"] != OUTCOME)
    {
        text += &format!("longest outage {:.1} s, including the faults\n", millis / 1000.0);
    }
    if let Some(rows) = report["duplicate_rows"].as_u64() {
        let remedy = if rows > 0 { ". MQTT may repeat a delivery; a unique key keeps it out" } else { "" };
        text += &format!("duplicate rows {rows} in total{remedy}\n");
    }
    text += &wrap(&style("passed         ").green().to_string(), &names("passed"));
    if detail >= Verbosity::Brief || with_result("violated").next().is_some() {
        text += &wrap("not exercised  ", &names("not exercised"));
    } else {
        for entry in with_result("not exercised") {
            text += &wrap(
                "not exercised  ",
                &format!("{} needs {}", string(&entry["name"]), string(&entry["needs"])),
            );
        }
    }
    for entry in &others {
        text += separator;
        text += &finding(entry, &report["runs"], detail);
    }
    if !findings.is_empty() {
        let file = |name| shell_argument(&folder.join(name));
        text += separator;
        if detail < Verbosity::Names
            && others.iter().any(|it| it["result"] == "violated" && it["name"] != "KeepAlive")
        {
            text += "A protocol violation can be a defect of the MQTT library; see docs/reference/client-checks.md\n";
        }
        if detail > Verbosity::Full {
            text += &format!("Timelines: {}\n", file("NAME.html"));
        }
        text += &format!("To rerun a finding, add --replay {}\n", file("NAME.toml"));
    }
    for key in ["warning", "incomplete"] {
        text.extend(report[key].as_str().map(|message| wrap(&format!("{key}: "), message)));
    }
    text
}

fn finding(entry: &Value, runs: &Value, detail: Verbosity) -> String {
    let finding = &entry["finding"];
    let name = style(string(&entry["name"])).bold();
    let title = match entry["clause"].as_str() {
        Some(clause) => format!("{} {name} [{clause}]", style("VIOLATED").red().bold()),
        None => format!("{} {name}", style("advice").yellow()),
    };
    let timing = if finding["depends_on_timing"] == true { ", depending on timing" } else { "" };
    let mut text = format!("{title} in {} of {runs} runs{timing}\n", entry["failed_runs"]);
    let is_outcome = entry["clause"] == OUTCOME;
    if detail < Verbosity::Minimal || is_outcome && detail < Verbosity::Names {
        text += &wrap("  ", string(&finding["message"]));
    }
    if detail < Verbosity::Minimal && entry["clause"].is_string() {
        let faults: Vec<&str> = array(&finding["faults"]).map(string).collect();
        text += &wrap(
            "  faults    ",
            &if faults.is_empty() { "none".to_owned() } else { faults.join(", then ") },
        );
    }
    if detail < Verbosity::Names {
        text += &wrap("  change    ", string(&finding["change"]));
    }
    if let Some(line) = finding["last_output"].as_str()
        && entry["name"] == "KeepWorking"
        && detail < Verbosity::Minimal
    {
        text += &wrap("  last line ", line);
        text += &format!("  output    {}\n", string(&finding["output"]));
    }
    if detail == Verbosity::Full {
        text += &format!("  timeline  {}\n", string(&finding["timeline"]));
    }
    text
}

/// Wraps `body` in a column to the right of `label`. An empty body gives no line.
fn wrap(label: &str, body: &str) -> String {
    let indent = measure_text_width(label);
    let mut lines: Vec<String> = Vec::new();
    for paragraph in body.lines() {
        for (index, word) in paragraph.split(' ').enumerate() {
            let fits =
                |line: &str| indent + measure_text_width(line) + measure_text_width(word) < COLUMNS_MAX;
            match lines.last_mut().filter(|line| index > 0 && fits(line)) {
                Some(line) => line.extend([" ", word]),
                None => lines.push(word.to_owned()),
            }
        }
    }
    if lines.is_empty() {
        String::new()
    } else {
        format!("{label}{}\n", lines.join(&format!("\n{:indent$}", "")))
    }
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn array(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
