//! Formats the results of a campaign as text, Markdown and JUnit XML.

use crate::check::cases::CaseCounts;
use crate::check::coverage::{Coverage, PHASES};
use crate::check::latency::{self, LatencyDistribution};
use crate::check::pairs;
use crate::check::trial::TrialResult;
use crate::explain::labels::label;
use crate::run::campaign::Summary;
use crate::run::campaign::result_file::Provenance;
use crate::run::engines::Engine;
use chaos_checkers::losses;
use console::style;
use quick_xml::Writer;
use quick_xml::events::BytesText;
use sim::scenario::FaultKind;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

/// How the runs of a summary were made.
pub(crate) struct RunOrigin {
    /// The engine of the runs.
    pub engine: Engine,
    /// Whether the summary has all runs of the campaign.
    pub is_complete: bool,
    /// The options `--seeded-bug` and `--strict` for replay commands, each with a leading space.
    pub bug_option: String,
    /// The build, the parameters and the parts. `None` if no file needs them.
    pub provenance: Option<Provenance>,
    /// Statements about completeness and verification. Every report includes them.
    pub notes: Vec<String>,
}

/// The results for CI systems. Each scenario is a test case, with a failure for each seed that failed.
pub(crate) fn junit(
    engine: Engine,
    summary: &Summary,
    unchecked: Option<String>,
    notes: &str,
) -> io::Result<String> {
    let mut writer = Writer::new_with_indent(Vec::new(), b' ', 2);
    let too_slow = summary.latency_violation().map(|message| ("latency", message));
    let overall = too_slow.or(unchecked.map(|message| ("purpose", message)));
    let failed = (summary.failures.len() + usize::from(overall.is_some())).to_string();
    let suite = writer.create_element("testsuite").with_attributes([
        ("name", "chaos"),
        ("tests", &*(summary.families.len() + usize::from(overall.is_some())).to_string()),
        ("failures", &*failed),
    ]);
    suite.write_inner_content(|writer| {
        for (family, (seeds, _)) in &summary.families {
            let name = format!("{family}, {seeds} seeds");
            let case = [("classname", engine.name()), ("name", &*name)];
            let failures: Vec<_> = summary.failures.iter().filter(|trial| trial.family == *family).collect();
            let element = writer.create_element("testcase").with_attributes(case);
            if failures.is_empty() {
                element.write_empty()?;
                continue;
            }
            element.write_inner_content(|writer| {
                for trial in failures {
                    let violated =
                        trial.finding().map(|violated| format!("{}: {}", violated.name, violated.violation));
                    let message = violated.or_else(|| trial.crash.clone()).unwrap_or_default();
                    let failure = writer.create_element("failure").with_attribute(("message", &*message));
                    failure.write_text_content(BytesText::new(&engine.replay(trial)))?;
                }
                Ok(())
            })?;
        }
        if let Some((name, message)) = &overall {
            let case = [("classname", engine.name()), ("name", *name)];
            writer.create_element("testcase").with_attributes(case).write_inner_content(|writer| {
                writer
                    .create_element("failure")
                    .with_attribute(("message", &**message))
                    .write_empty()
                    .map(drop)
            })?;
        }
        if !notes.is_empty() {
            writer.create_element("system-out").write_text_content(BytesText::new(notes))?;
        }
        Ok(())
    })?;
    String::from_utf8(writer.into_inner()).map_err(io::Error::other)
}

/// The coverage tables, with zero counts in red.
pub(crate) fn coverage(coverage: &Coverage) -> String {
    let mut text = String::from("\ninjected faults, by the protocol phase at their start\n");
    // Writing to a string cannot fail.
    for (number, phase) in PHASES.iter().enumerate() {
        let _ = writeln!(text, "  {:>2} {}", number + 1, label(phase));
    }
    let _ = writeln!(
        text,
        "{:<34}{}",
        "fault",
        (1..=PHASES.len()).map(|number| format!("{number:>8}")).collect::<String>()
    );
    for fault in FaultKind::names() {
        let cells = counts(coverage, fault).map(|count| match count {
            0 => style(format!("{:>8}", "0")).red().bold().to_string(),
            count => format!("{count:>8}"),
        });
        let _ = writeln!(text, "{:<34}{}", label(fault), cells.collect::<String>());
    }
    let _ = writeln!(text, "\n{:<34}{:>10}", "packet, as seen by clients", "times");
    for (name, count) in &coverage.packets {
        let _ = writeln!(text, "{name:<34}{count:>10}");
    }
    for name in coverage.packets_missing() {
        let _ = writeln!(text, "{name:<34}{}", style(format!("{:>10}", "0")).red().bold());
    }
    format!("{text}\n{}\n", cases(coverage, ""))
}

/// The table of how many cases each checker judged and exempted, with each line indented.
fn cases(coverage: &Coverage, indent: &str) -> String {
    let mut text =
        format!("{indent}{:<26}{:>12}{:>12}  cases, and their exemptions\n", "invariant", "judged", "exempt");
    // Writing to a string cannot fail.
    let (skipped, all): (Vec<_>, Vec<_>) =
        CaseCounts::all(coverage).into_iter().partition(CaseCounts::are_skipped_runs);
    for cases in all {
        let name = format!("{} {}", cases.checker.number, cases.checker.name);
        let _ =
            writeln!(text, "{indent}{name:<26}{:>12}{:>12}  {}", cases.judged(), cases.exempt(), cases.kind);
        for (exemption, count) in cases.exemptions() {
            let _ = writeln!(text, "{indent}{count:>50}    {exemption}");
        }
    }
    let mut checkers: BTreeMap<(&str, u64), Vec<String>> = BTreeMap::new();
    for cases in skipped {
        for exemption in cases.exemptions() {
            checkers.entry(exemption).or_default().push(cases.checker.number.to_string());
        }
    }
    for ((exemption, runs), numbers) in checkers {
        let _ = writeln!(text, "{indent}{runs} runs skipped ({exemption}): invariants {}", numbers.join(" "));
    }
    text
}

fn counts<'a>(coverage: &'a Coverage, fault: &str) -> impl Iterator<Item = u64> + use<'a> {
    let phases = coverage.faults.get(fault);
    PHASES.iter().map(move |phase| phases.and_then(|phases| phases.get(*phase)).copied().unwrap_or(0))
}

/// The results of a campaign as a page of Markdown.
pub(crate) fn markdown(engine: Engine, summary: &Summary, notes: &str) -> String {
    let mut text = String::from("# Campaign results\n\n");
    // Writing to a string cannot fail.
    let _ = writeln!(
        text,
        "{}; {} s of simulated time, {} messages. {} regression seeds ran first.\n",
        summary.line(),
        summary.simulated_ms / 1_000,
        summary.messages,
        summary.regressions
    );
    let notes = exemptions(&summary.coverage) + notes;
    if !notes.is_empty() {
        // An indented code block shows file names and commands literally.
        let _ = writeln!(text, "{}", notes.lines().map(|line| format!("    {line}\n")).collect::<String>());
    }
    let _ = writeln!(text, "| scenario | runs | failed |\n|---|---:|---:|");
    for (name, (runs, failed)) in &summary.families {
        let _ = writeln!(text, "| `{name}` | {runs} | {failed} |");
    }
    let _ = writeln!(text, "\n| coverage point | runs that reached it |\n|---|---:|");
    for (name, runs) in &summary.coverage_points {
        let _ = writeln!(text, "| {} | {runs} |", label(name));
    }
    let _ =
        writeln!(text, "\n| fault, by the protocol phase at its start | {} |", PHASES.map(label).join(" | "));
    let _ = writeln!(text, "|---|{}", "---:|".repeat(PHASES.len()));
    for fault in FaultKind::names() {
        let cells: Vec<String> = counts(&summary.coverage, fault)
            .map(|count| if count == 0 { "**0**".to_owned() } else { count.to_string() })
            .collect();
        let _ = writeln!(text, "| {} | {} |", label(fault), cells.join(" | "));
    }
    text += &format!("{}\n{}", latencies(summary, "    "), cases(&summary.coverage, "    "));
    if !summary.failures.is_empty() {
        let _ = writeln!(text, "\nFailed runs:\n");
    }
    for trial in &summary.failures {
        let _ = writeln!(text, "- `{}`", engine.replay(trial));
    }
    text
}

/// The table of latency distributions and the violated bounds, with each line indented.
fn latencies(summary: &Summary, indent: &str) -> String {
    let distributions = LatencyDistribution::all(&summary.coverage);
    if distributions.is_empty() {
        return String::new();
    }
    let rows = distributions.iter().map(ToString::to_string);
    let violations = distributions
        .iter()
        .filter_map(LatencyDistribution::violation)
        .map(|text| format!("too slow: {text}"));
    let unit = "% is relative to the run's slowest single commit".to_owned();
    let lines = [LatencyDistribution::heading()].into_iter().chain(rows).chain([unit]).chain(violations);
    lines.fold("\n".to_owned(), |text, line| text + indent + &line + "\n")
}

/// The maximum number of failures that are listed.
pub(crate) const FAILURES_SHOWN_MAX: usize = 20;

/// Formats a failed run as its replay command and the cause of the failure.
pub(crate) fn failure(engine: Engine, trial: &TrialResult, bug_option: &str) -> String {
    let crash = trial.crash.as_ref().map(|message| format!("the broker crashed: {message}"));
    let first = trial.finding().map(|violated| format!("{}: {}", violated.name, violated.violation));
    let why = first.or(crash).unwrap_or_default();
    format!("{}{bug_option}: {why}", engine.replay(trial))
}

/// The summary of a single scenario, without the last line.
pub(crate) fn brief(engine: Engine, summary: &Summary, bug_option: &str) -> String {
    let names: Vec<&str> = summary.families.keys().copied().collect();
    let faults: Vec<String> =
        summary.faults.iter().map(|(name, times)| format!("{times} {}", label(name))).collect();
    let reached = summary.coverage_points.values().filter(|runs| **runs > 0).count();
    let mut text = format!(
        "scenario: {}\nfaults: {}\n{}\nsimulated: {} ms\ncoverage points reached: {reached}; \
         --verbose lists them\n",
        names.concat(),
        if faults.is_empty() { "none".to_owned() } else { faults.join(", ") },
        checked(summary),
        summary.simulated_ms
    );
    let too_slow = summary.latency_violation().map(|text| format!("too slow: {text}"));
    text.extend(latency::times(&summary.coverage).into_iter().chain(too_slow).map(|line| line + "\n"));
    text + &exemptions(&summary.coverage) + &failures(engine, summary, bug_option)
}

/// Counts the cases, violations and losses that a passing verdict does not cover.
fn exemptions(coverage: &Coverage) -> String {
    let cases = CaseCounts::all(coverage).into_iter().filter(|cases| !cases.are_skipped_runs());
    let (judged, exempt) = cases.fold((0, 0), |sum, cases| (sum.0 + cases.judged(), sum.1 + cases.exempt()));
    let mut text = format!("cases: {judged} judged, {exempt} exempt; --coverage lists them\n");
    if !coverage.limitations.is_empty() {
        text += "runs that violate an invariant under a known limitation, which --strict reports:\n";
        text.extend(
            coverage.limitations.iter().map(|(limitation, runs)| format!("{runs:>8}  {limitation}\n")),
        );
    }
    text + &losses::describe(coverage)
}

fn checked(summary: &Summary) -> String {
    let Summary { published, messages, connections, .. } = summary;
    format!("checked: {published} publishes, {} deliveries, {connections} connections", messages - published)
}

/// All summary tables, without the last line. With `lists_all_pairs`, the list of the pairs of features and
/// faults that have too few runs is not shortened.
pub(crate) fn full(engine: Engine, summary: &Summary, bug_option: &str, lists_all_pairs: bool) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = writeln!(text, "{:<26}{:>8}{:>8}", "scenario", "seeds", "failed");
    for (name, (seeds, failed)) in &summary.families {
        let _ = writeln!(text, "{name:<26}{seeds:>8}{failed:>8}");
    }
    let _ = writeln!(text, "\n{:<60}{:>8}", "coverage point", "seeds");
    let has_minimums = engine == Engine::Des && summary.families.len() > 1 && summary.seeds >= 1_000;
    let rare = if has_minimums { summary.below_minimum() } else { Default::default() };
    for (name, count) in &summary.coverage_points {
        let note = match rare.get(name) {
            _ if *count == 0 => "  never reached".to_owned(),
            Some(minimum) => format!("  below the minimum of {minimum}"),
            None => String::new(),
        };
        let _ = writeln!(text, "{:<60}{count:>8}{note}", label(name));
    }
    text += &failures(engine, summary, bug_option);
    if !summary.faults.is_empty() {
        let _ = writeln!(text, "\n{:<34}{:>8}", "fault", "times");
        for (name, times) in &summary.faults {
            let _ = writeln!(text, "{:<34}{times:>8}", label(name));
        }
        let _ = writeln!(text, "\n{}", checked(summary));
    }
    text += &exemptions(&summary.coverage);
    text += &pairs::describe(&summary.coverage, lists_all_pairs);
    text += &latencies(summary, "");
    text.extend(latency::times(&summary.coverage).into_iter().map(|line| line + "\n"));
    let _ = writeln!(text, "\n{} s simulated, {} messages", summary.simulated_ms / 1_000, summary.messages);
    text
}

/// The violated invariants and the failed runs. `bug_option` is [`RunOrigin::bug_option`].
fn failures(engine: Engine, summary: &Summary, bug_option: &str) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    if !summary.failures.is_empty() {
        let _ = writeln!(text, "\n{:<26}{:>8}  smallest failing run", "violated invariant", "seeds");
        let mut row = |name: &str, count: u64, fails: &dyn Fn(&TrialResult) -> bool| {
            let failures = summary.failures.iter().filter(|trial| fails(trial));
            if let Some(trial) = failures.min_by_key(|trial| trial.published) {
                let TrialResult { family, seed, published, .. } = trial;
                let _ = writeln!(text, "{name:<26}{count:>8}  {family} {seed}, with {published} messages");
            }
        };
        row("(the broker crashed)", summary.crashes, &|trial| trial.crash.is_some());
        for (name, count) in &summary.broken {
            row(name, *count, &|trial| trial.broken.iter().any(|violated| violated.name == *name));
        }
        let _ = writeln!(text);
    }
    for trial in summary.failures.iter().take(FAILURES_SHOWN_MAX) {
        let _ = writeln!(text, "{}", failure(engine, trial, bug_option));
    }
    if summary.failures.len() > FAILURES_SHOWN_MAX {
        let _ = writeln!(text, "and {} more", summary.failures.len() - FAILURES_SHOWN_MAX);
    }
    // Of the most severe failures, the one with the fewest messages is probably the easiest to debug.
    let simplest = summary.failures.iter().min_by_key(|trial| (trial.ending(), trial.published));
    if let (Engine::Des, Some(trial)) = (engine, simplest) {
        let _ = writeln!(
            text,
            "to minimize and explain the simplest failure: {} shrink {} {}{bug_option}",
            crate::program::name(),
            trial.family,
            trial.seed
        );
    }
    text
}
