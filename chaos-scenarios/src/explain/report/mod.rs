//! Explains a failed run, as text or as a page with a timeline.

mod causes;
mod timeline;

use super::established::established_at;
use super::labels::label;
use super::violation_trace::ViolationTrace;
use crate::check::trial::{TrialOutcome, TrialResult, ViolatedInvariant};
use crate::generate::scenario_file::fault_parameters;
use broker_core::time::Instant;
use chaos_checkers::model::Model;
use chaos_checkers::{checkers, losses};
use quorate_common::noun::counted;
use sim::RunOutcome;
use sim::history::{BackupEvent, EventKind, Record};
use sim::scenario::{Architecture, FaultKind, Scenario, Trigger};
use std::fmt::Write as _;

/// Maximum number of lines that a report shows of the scenario's schedule of connects, steps and faults.
const SCHEDULE_MAX: usize = 40;

/// The contents of a report.
#[derive(Clone, Copy, Debug)]
pub struct FailureReport<'a> {
    /// The scenario of the run.
    pub scenario: &'a Scenario,
    /// The outcome of the run. A timeline also needs its trace events.
    pub outcome: &'a RunOutcome,
    /// The verdict on the run.
    pub trial: &'a TrialResult,
    /// The sizes before and after shrinking, if the run was shrunk.
    pub reduced: Option<&'a str>,
    /// The command that replays the run.
    pub replay: &'a str,
    /// The Git commit of the build that produced the run.
    pub commit: Option<&'a str>,
}

impl FailureReport<'_> {
    /// The report as text: the verdict, the scenario's schedule, the reason for the failure, the history
    /// records that led to it, and the command that replays the run. It also lists the steps inside the
    /// broker that `account` has traced, and the violations in `exempt`, which a known limitation excuses.
    pub(crate) fn text(&self, account: Option<&ViolationTrace>, exempt: &[ViolatedInvariant]) -> String {
        let FailureReport { scenario, outcome, trial, .. } = self;
        let mut text = self.first_line();
        // Writing to a string cannot fail.
        if let Some(violated) = trial.finding() {
            let checker = checkers::all().iter().find(|checker| checker.number == violated.number);
            let statement = checker.map(|checker| format!(": {}", checker.statement)).unwrap_or_default();
            let _ = writeln!(text, "violated invariant {} {}{statement}", violated.number, violated.name);
        }
        if !exempt.is_empty() {
            text.push_str(
                "exempt violations (known limitations of the architecture; --strict fails on them):\n",
            );
        }
        for ViolatedInvariant { number, name, violation } in exempt {
            let _ = writeln!(text, "{number:>8} {name}: {}", violation.statement());
        }
        if let Some(reduced) = self.reduced {
            let _ = writeln!(text, "reduced: {reduced}");
        }
        let _ = writeln!(
            text,
            "{}, {}, {} ms simulated, {} connections, {} messages sent, {} received",
            counted(scenario.busy_clients().count() as u64, "client"),
            topology(scenario),
            outcome.stats.simulated_ms,
            outcome.stats.connections,
            outcome.stats.published,
            outcome.stats.delivered
        );
        text.push_str(&losses::describe(&trial.coverage));
        text.push_str(&schedule(scenario));
        if trial.ending() != TrialOutcome::Holds {
            text.push('\n');
            text.push_str(&self.account());
        }
        if let Some(account) = account {
            let _ = write!(text, "\n{account}");
        }
        if let Some(crash) = trial.crash.as_ref().filter(|_| trial.finding().is_some()) {
            let _ = writeln!(text, "\nthe broker crashed afterwards: {crash}");
        }
        let others = trial.ranked().into_iter().skip(1).flatten();
        let (same, other): (Vec<_>, Vec<_>) =
            others.partition(|violated| violated.violation.what == self.reason());
        if !same.is_empty() {
            let names: Vec<String> =
                same.iter().map(|violated| format!("{} {}", violated.number, violated.name)).collect();
            let _ = writeln!(text, "\nalso violated by the same observation: {}", names.join(", "));
        }
        for violated in other {
            let _ = writeln!(
                text,
                "\ninvariant {} {} is also violated, because {}",
                violated.number, violated.name, violated.violation
            );
        }
        let _ = write!(text, "\nreplay: {}", self.replay);
        if let Some(commit) = self.commit {
            let _ = write!(text, "   (at {commit})");
        }
        text.push('\n');
        text
    }

    /// The reason for the failure, and the few records that led to it, as clients and nodes saw
    /// them.
    pub(crate) fn account(&self) -> String {
        let model = Model::new(self.scenario, &self.outcome.history);
        let mut text = format!("because {}\n", self.reason());
        for (number, index) in causes::of(&model, self.trial).into_iter().enumerate() {
            let record = model.record(index);
            let what = describe_event(self.scenario, &record.kind);
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{:>4}. {}  {what}", number + 1, seconds(record.at));
        }
        if self.trial.finding().is_some() {
            let (at, clause) = self.established();
            let _ = writeln!(text, "      {}  {clause}", seconds(at));
        }
        text
    }

    /// The report as an HTML page, with all packets and frames. It also shows the summary and the lost
    /// frames and writes of `account`.
    ///
    /// # Panics
    /// If the outcome has no events.
    pub fn page(&self, account: Option<&ViolationTrace>) -> String {
        timeline::page(self, account)
    }

    /// The time at which the history first proves the violation, and a phrase that describes that moment.
    fn established(&self) -> (Instant, &'static str) {
        let history = &self.outcome.history;
        let at = established_at(self.scenario, history, self.trial);
        match history.records.last().is_some_and(|end| end.at == at) {
            true => (at, "the violation is established, and the run ends"),
            false => (at, "the violation is established"),
        }
    }

    /// The title of the run's HTML page. Omits the seed of a shrunk run, because shrinking may change the
    /// seed.
    fn title(&self) -> String {
        let TrialResult { family, seed, .. } = self.trial;
        match self.reduced.is_some() || self.replay.ends_with(".json") {
            true => format!("{family}, shrunk"),
            false => format!("{family}, seed {seed}"),
        }
    }

    /// The first line of the text report. Scripts parse it, so its wording must not change.
    fn first_line(&self) -> String {
        let verdict = match (&self.trial.crash, self.trial.finding()) {
            (Some(_), None) => "the broker crashed".to_owned(),
            (_, Some(violated)) => format!("{} {} is broken", violated.number, violated.name),
            (None, None) => "all promises hold".to_owned(),
        };
        format!("story {}, seed {}: {verdict}\n", self.trial.family, self.trial.seed)
    }

    /// The verdict in a few words, for the timeline.
    fn verdict(&self) -> String {
        match (&self.trial.crash, self.trial.finding()) {
            (Some(_), None) => "the broker crashed".to_owned(),
            (_, Some(violated)) => format!("invariant {} {} is violated", violated.number, violated.name),
            (None, None) => "all invariants hold".to_owned(),
        }
    }

    /// The reason for the failure, in a sentence.
    fn reason(&self) -> String {
        let violated = self.trial.finding().map(|violated| match violated.violation.diagnosed_cause() {
            Some(_) => violated.violation.statement().to_owned(),
            None => violated.violation.what.clone(),
        });
        violated.or_else(|| self.trial.crash.clone()).unwrap_or_default()
    }
}

/// All records of a run, one per line. Those of a restored cluster are indented.
pub fn history(outcome: &RunOutcome) -> String {
    let lines = |record: &Record| {
        let restored = match &record.kind {
            EventKind::Backup(BackupEvent::Restored(target)) => &target.history.records[..],
            _ => &[],
        };
        restored.iter().fold(format!("{record}\n"), |text, record| text + &format!("    {record}\n"))
    };
    outcome.history.records.iter().map(lines).collect()
}

fn topology(scenario: &Scenario) -> String {
    let sites = if scenario.bridge_count() > 0 { " in bridged sites" } else { "" };
    let nodes = counted(scenario.topology.nodes.len() as u64, "node") + sites;
    match scenario.architecture {
        Architecture::Centralized => nodes,
        Architecture::Federated(_) => format!("{nodes} in a federation"),
        Architecture::Ownership { shards, .. } => format!("{nodes} with {}", counted(shards.into(), "shard")),
    }
}

/// The scenario's planned connects, steps and faults in chronological order. A run may end before the last.
fn schedule(scenario: &Scenario) -> String {
    // A step that is triggered by an event has no fixed time, and is listed last.
    let mut lines: Vec<(Option<Instant>, String)> = Vec::new();
    for (index, client) in scenario.clients.iter().enumerate() {
        let Some(at) = client.connect_at else { continue };
        let works = client.workload.as_ref().map_or("", |_| ", and runs a random workload");
        let node = client.nodes.first().map_or(String::new(), |node| format!(" to node {node}"));
        lines.push((Some(at), format!("c{index} connects{node} as '{}'{works}", client.client_id)));
    }
    for step in &scenario.steps {
        let (at, when) = match step.when {
            Trigger::At(at) => (Some(at), String::new()),
            Trigger::After { step, milestone, delay_ms } => {
                (None, format!(", {delay_ms} ms after step {} was {milestone:?}", step.0))
            }
            Trigger::Received { client, count, delay_ms } => {
                (None, format!(", {delay_ms} ms after {client} received its message number {count}"))
            }
        };
        lines.push((at, format!("{} {}{when}", step.client, step.action)));
    }
    for fault in &scenario.faults {
        let until = match is_permanent(&fault.kind) {
            true => "the run ends".to_owned(),
            // The heal cuts a fault short.
            false => {
                seconds(fault.until.min(scenario.phases.heal_at()).max(fault.from)).trim_start().to_owned()
            }
        };
        lines.push((
            Some(fault.from),
            format!("fault {}, until {until}: {}", fault.id, describe_fault(scenario, &fault.kind)),
        ));
    }
    lines.sort_by_key(|(at, _)| (at.is_none(), *at));
    let mut text = String::from("planned:\n");
    let more = lines.len().saturating_sub(SCHEDULE_MAX);
    for (at, line) in lines.iter().take(SCHEDULE_MAX) {
        let _ = writeln!(text, "  {:9} {line}", at.map(seconds).unwrap_or_default());
    }
    if more > 0 {
        let _ = writeln!(text, "  and {more} more; `chaos shrink` removes the irrelevant ones");
    }
    let _ = writeln!(text, "  {} the temporary faults end", seconds(scenario.phases.heal_at()));
    text
}

/// Whether a fault stays in effect for the rest of the run, whatever its scheduled end.
const fn is_permanent(kind: &FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::LowThreshold { .. }
            | FaultKind::AnnotateMessages { .. }
            | FaultKind::Configure { .. }
            | FaultKind::Mqtt31 { .. }
            | FaultKind::BridgedSites { .. }
            | FaultKind::BridgeRules { .. }
            | FaultKind::Stranger { .. }
            | FaultKind::PermanentFailure { .. }
            | FaultKind::SmallDisk { .. }
    )
}

fn seconds(at: Instant) -> String {
    format!("{:>7.3} s", at.as_nanos() as f64 / 1e9)
}

/// Describes a history event. The start and end of a fault include its kind and parameters.
fn describe_event(scenario: &Scenario, kind: &EventKind) -> String {
    let (fault, verb) = match kind {
        EventKind::FaultStarted { fault } => (fault, "begins"),
        EventKind::FaultEnded { fault } => (fault, "ends"),
        other => return other.to_string(),
    };
    let known = scenario.faults.iter().find(|known| known.id == *fault);
    known.map_or_else(
        || kind.to_string(),
        |known| format!("fault {fault} {verb}: {}", describe_fault(scenario, &known.kind)),
    )
}

/// Describes a fault by its kind and parameters.
fn describe_fault(scenario: &Scenario, kind: &FaultKind) -> String {
    let details = fault_parameters(scenario, kind).into_iter();
    let details = details.map(|(key, value)| format!(", {key} {}", value.trim_matches('"')));
    label(kind.name()).to_owned() + &details.collect::<String>()
}
