//! The report and the history files of `chaos torture`.

use super::JudgedRun;
use crate::explain::report::history;
use crate::generate::families;
use chaos_checkers::impact::{self, FaultImpact};
use chaos_checkers::model::Model;
use quorate_common::escape::plain;
use quorate_common::escape::shell_word;
use quorate_common::table::{Column, Table};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

/// A seed, whether it ran with its faults, and the result.
pub(crate) type ReportedRun = (u64, bool, Result<JudgedRun, String>);

/// The broker that a report is about.
pub(crate) struct BrokerUnderTest<'a> {
    /// The recipe, as the command line names it.
    pub file: &'a str,
    /// The broker's name.
    pub name: &'a str,
    /// The recipe's description.
    pub about: &'a str,
    /// The broker's version, if it is known.
    pub version: Option<String>,
    /// Whether every seed also ran without its faults. Otherwise only the failed seeds did.
    pub has_all_baselines: bool,
}

/// The violations of one invariant.
#[derive(Default)]
struct InvariantFinding {
    /// How many runs with faults violated the invariant.
    with_faults: u64,
    /// How many runs without faults violated the invariant.
    without_faults: u64,
    /// The first run with faults that violated the invariant, and its message.
    first: Option<(&'static str, u64, String)>,
}

/// Escapes control characters except line ends. Reports and errors quote the recipe and the broker.
pub(crate) fn plain_lines(text: &str) -> String {
    text.split('\n').map(plain).collect::<Vec<_>>().join("\n")
}

/// Writes each run's history to a file in `folder`.
pub(crate) fn store_histories(folder: &Path, attempts: &[ReportedRun]) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for (seed, with_faults, attempt) in attempts {
        let Ok(attempt) = attempt else { continue };
        let how = if *with_faults { "" } else { "-without-faults" };
        // The name of a scenario file's family is a path, which could lead out of the folder.
        let name = match families::find(attempt.trial.family) {
            Some(family) => family.name.to_owned(),
            None => attempt.scenario.name.replace('/', "-"),
        };
        let file = folder.join(format!("{name}-{seed}{how}.txt"));
        // The names of cluster scenarios start with `cluster/`.
        fs::create_dir_all(file.parent().unwrap_or(folder))?;
        fs::write(file, plain_lines(&history(&attempt.outcome)))?;
    }
    Ok(())
}

/// The outages and losses by kind of fault and node. It is a code block, because scripts take each row of a
/// Markdown table for an invariant.
fn impact_table(attempts: &[ReportedRun]) -> String {
    let mut faults: BTreeMap<String, (Vec<Duration>, u64)> = BTreeMap::new();
    for attempt in attempts.iter().filter_map(|(.., attempt)| attempt.as_ref().ok()) {
        let (impacts, unexplained) =
            impact::of_faults(&Model::new(&attempt.scenario, &attempt.outcome.history));
        for FaultImpact { fault, outage, lost } in impacts {
            let node = fault.node().map(|node| format!(", node {}", node.0)).unwrap_or_default();
            let (outages, total) = faults.entry(format!("{}{node}", fault.name())).or_default();
            outages.push(outage);
            *total += lost;
        }
        if unexplained > 0 {
            faults.entry("(no fault)".to_owned()).or_default().1 += unexplained;
        }
    }
    if faults.is_empty() {
        return String::new();
    }
    let header = ["fault", "times", "median outage", "longest outage", "lost messages"].map(str::to_owned);
    let seconds =
        |time: Option<&Duration>| time.map_or("-".to_owned(), |it| format!("{:.2} s", it.as_secs_f64()));
    let rows = faults.into_iter().map(|(fault, (mut outages, lost))| {
        outages.sort_unstable();
        let (median, longest) = (seconds(outages.get(outages.len() / 2)), seconds(outages.last()));
        [fault, outages.len().to_string(), median, longest, lost.to_string()]
    });
    let table = Table::new(&[Column::LEFT, Column::RIGHT], std::iter::once(header).chain(rows));
    format!("```text\n{}```\n\n", table.text())
}

/// The report as a page of Markdown.
pub(crate) fn markdown(subject: &BrokerUnderTest<'_>, attempts: &[ReportedRun]) -> Result<String, String> {
    let file = shell_word(subject.file);
    let mut findings: BTreeMap<(u8, &'static str), InvariantFinding> = BTreeMap::new();
    let (mut runs, mut faults, mut published) = (0, BTreeMap::new(), 0);
    let replay_command = |family: &str, seed: u64| {
        format!("`chaos torture {file} --scenario {} --from {seed} --seeds 1`", shell_word(family))
    };
    // The violation to explain: the first one without faults, or else the first one.
    let mut example: Option<(bool, String, String)> = None;
    for (seed, with_faults, attempt) in attempts {
        let attempt = attempt.as_ref().map_err(|message| format!("seed {seed}: {message}"))?;
        let trial = &attempt.trial;
        if example.as_ref().is_none_or(|(of_faults, ..)| *of_faults && !with_faults)
            && let Some(explanation) = attempt.account()
        {
            example = Some((*with_faults, replay_command(trial.family, *seed), explanation));
        }
        runs += u64::from(*with_faults);
        published += trial.published;
        for (name, times) in &trial.faults {
            *faults.entry(*name).or_insert(0) += times;
        }
        let broken = trial.broken.iter().map(|broken| (broken.number, broken.name, &broken.violation.what));
        let crash = trial.crash.iter().map(|message| (0, "no unexpected exit", message));
        for (number, name, why) in broken.chain(crash) {
            let finding = findings.entry((number, name)).or_default();
            match with_faults {
                true => {
                    finding.with_faults += 1;
                    finding.first.get_or_insert_with(|| (trial.family, *seed, plain(why).into_owned()));
                }
                false => finding.without_faults += 1,
            }
        }
    }
    let mut text = format!("## {}\n\n", subject.name);
    // Writing to a string cannot fail.
    if !subject.about.is_empty() {
        let _ = writeln!(text, "{}\n", subject.about.trim());
    }
    let _ = writeln!(text, "Version: {}. ", subject.version.as_deref().unwrap_or("unknown"));
    let faults: Vec<String> = faults.iter().map(|(name, times)| format!("{times} {name}")).collect();
    let faults = if faults.is_empty() { "no faults".to_owned() } else { faults.join(", ") };
    let baselines = match attempts.len() as u64 - runs {
        _ if subject.has_all_baselines => ", and as many without".to_owned(),
        0 => String::new(),
        count => format!(", and {count} of them again without"),
    };
    let _ = writeln!(text, "{runs} runs with {faults}{baselines}; {published} messages sent.\n");
    text.push_str(&impact_table(attempts));
    if findings.is_empty() {
        text.push_str("No invariant was violated.\n");
        return Ok(text);
    }
    text.push_str(
        "| invariant | runs that violated it | without any fault | first failing run | cause \
         |\n|---|---:|---:|---|---|\n",
    );
    for ((number, name), InvariantFinding { with_faults, without_faults, first }) in findings {
        let (replay_command, why) =
            first.map_or_else(Default::default, |(family, seed, why)| (replay_command(family, seed), why));
        let _ = writeln!(
            text,
            "| {number} {name} | {with_faults} of {runs} | {without_faults} | {replay_command} | {why} |"
        );
    }
    if let Some((with_faults, replay_command, explanation)) = example {
        let how = if with_faults { "" } else { ", without any fault" };
        let _ = write!(
            text,
            "\nThe clients' view of the most severe violation in \
             {replay_command}{how}:\n\n```text\n{explanation}```\n"
        );
    }
    Ok(text)
}
