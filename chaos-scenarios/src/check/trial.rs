//! Runs one scenario, and checks its invariants.

use super::{first_site, pairs};
use crate::generate::families::ScenarioFamily;
use broker_core::time::Instant;
use chaos_checkers::checkers::{self, CONVERGES, Verdict, Violation, state};
use chaos_checkers::coverage::Coverage;
use chaos_checkers::model::Model;
use chaos_checkers::{coverage_points, losses};
use serde::{Deserialize, Serialize};
use sim::history::{AdminEvent, EventKind, History, Packet, QoS};
use sim::scenario::{Fault, FaultKind, OperatorCommand, Scenario};
use sim::{CoreFactory, RunOptions, RunOutcome, TraceHash};
use std::collections::{BTreeMap, BTreeSet};

/// The result of a run. Two runs of the same family and seed have the same result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialResult {
    /// The name of the scenario family.
    #[serde(rename = "story")]
    pub family: &'static str,
    /// The seed.
    pub seed: u64,
    /// A hash of the whole run.
    pub trace: TraceHash,
    /// Simulated time in milliseconds.
    pub simulated_ms: u64,
    /// PUBLISH packets that clients sent and received.
    pub messages: u64,
    /// The PUBLISH packets that clients sent.
    pub published: u64,
    /// Connections that clients opened.
    pub connections: u64,
    /// The faults that happened, by name, and how often.
    pub faults: BTreeMap<&'static str, u64>,
    /// The invariants that were violated, in the order of their numbers.
    pub broken: Vec<ViolatedInvariant>,
    /// The panic message of the broker, or the report of a livelock.
    pub crash: Option<String>,
    /// The coverage points that were reached, and how often.
    #[serde(rename = "situations")]
    pub coverage_points: BTreeMap<&'static str, u32>,
    /// The packets and fault phases that the run covered.
    pub coverage: Coverage,
}

/// An invariant that was violated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViolatedInvariant {
    /// The invariant's number.
    pub number: u8,
    /// The invariant's name.
    pub name: &'static str,
    /// The details of the violation.
    #[serde(rename = "because")]
    pub violation: Violation,
}

/// A cause of a failed run. Two runs with the same cause may differ in everything else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FailureCause {
    /// The number of the violated invariant; `None` if the program under test panicked.
    #[serde(rename = "promise")]
    pub invariant: Option<u8>,
    /// The reason, without the names and numbers of that run.
    pub reason: String,
}

/// The outcome of a run, the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrialOutcome {
    /// The program under test panicked.
    Crash,
    /// An invariant was violated.
    Violation,
    /// No safety invariant was violated, but the run did not converge.
    Liveness,
    /// All invariants hold.
    Holds,
}

impl TrialResult {
    /// The result of a run that left no history, with the reason.
    pub(crate) fn broken_off(family: &ScenarioFamily, seed: u64, words: String) -> Self {
        TrialResult {
            family: family.name,
            seed,
            trace: TraceHash::default(),
            simulated_ms: 0,
            messages: 0,
            published: 0,
            connections: 0,
            faults: BTreeMap::new(),
            broken: Vec::new(),
            crash: Some(words),
            coverage_points: BTreeMap::new(),
            coverage: Coverage::default(),
        }
    }

    /// Every cause of the failure, the most likely root cause first:
    ///
    /// 1. a violation in the broker's internal state, which precedes its consequences;
    /// 2. a crash;
    /// 3. other violations, in the order in which the history proves them;
    /// 4. missing or duplicated messages, which many faults cause, by the invariant's number;
    /// 5. a run that did not converge.
    pub fn causes(&self) -> Vec<FailureCause> {
        let cause = |violated: Option<&ViolatedInvariant>| match violated {
            Some(ViolatedInvariant { number, violation, .. }) => {
                // Violations of internal state end with run-specific values after a semicolon. Drop those.
                let is_internal = state::is_safety(*number) || state::is_liveness(*number);
                let statement = violation.statement();
                let summary = statement.split_once("; ").filter(|_| is_internal).map(|(summary, _)| summary);
                FailureCause { invariant: Some(*number), reason: general(summary.unwrap_or(statement)) }
            }
            None => {
                // Two panics are the same if they come from the same source location.
                let message = self.crash.as_deref().unwrap_or_default();
                let location = message.rsplit_once(", at ").map(|(_, location)| location.to_owned());
                FailureCause { invariant: None, reason: location.unwrap_or_else(|| general(message)) }
            }
        };
        self.ranked().into_iter().map(cause).collect()
    }

    /// The violated invariants in the order of [`TrialResult::causes`]. `None` stands for the crash.
    pub(crate) fn ranked(&self) -> Vec<Option<&ViolatedInvariant>> {
        let crash = self.crash.iter().map(|_| None);
        let mut ranked: Vec<_> = self.broken.iter().map(Some).chain(crash).collect();
        ranked.sort_by_key(|violated| match violated {
            Some(violated) if state::is_safety(violated.number) => (1, 0),
            None => (2, 0),
            Some(violated) if violated.number == CONVERGES => (5, 0),
            // `Converges` describes a client without a connection in more detail than `RunOutcomes` does.
            Some(violated)
                if checkers::SYMPTOMS.contains(&violated.number)
                    && checkers::is_liveness_failure(violated.number, &violated.violation) =>
            {
                (5, 1)
            }
            Some(violated) if checkers::SYMPTOMS.contains(&violated.number) => (4, 0),
            // An invariant that the history could not decide cites no record.
            Some(violated) => violated.violation.causes.last().map_or((4, 1), |proof| (3, *proof)),
        });
        ranked
    }

    /// The most likely root cause.
    pub fn cause(&self) -> Option<FailureCause> {
        self.causes().into_iter().next()
    }

    /// The violated invariant that is the most likely root cause. `None` if that cause is a crash.
    pub fn finding(&self) -> Option<&ViolatedInvariant> {
        self.ranked().into_iter().next()?
    }

    /// The time that the root cause is reported at: a missed deadline, or a record of its evidence, such as
    /// the acknowledgement of a lost message. For a crash, that is the end of the run.
    pub(crate) fn seen_at(&self) -> Instant {
        let end = Instant::from_millis(self.simulated_ms);
        self.finding().map_or(end, |broken| broken.violation.at)
    }

    /// How the run ended.
    pub fn ending(&self) -> TrialOutcome {
        if self.crash.is_some() {
            TrialOutcome::Crash
        } else if self.broken.iter().any(|it| !checkers::is_liveness_failure(it.number, &it.violation)) {
            TrialOutcome::Violation
        } else if !self.broken.is_empty() {
            TrialOutcome::Liveness
        } else {
            TrialOutcome::Holds
        }
    }
}

/// Runs `family` with `seed` and judges the run.
pub fn run(family: &ScenarioFamily, seed: u64) -> TrialResult {
    let (scenario, outcome) = family.run(seed, family.seeded_bug);
    judge_observed(family, &scenario, &outcome)
}

/// Like [`judge`], and also counts the markers, buggify points and features that the run reached as coverage.
pub(crate) fn judge_observed(
    family: &ScenarioFamily,
    scenario: &Scenario,
    outcome: &RunOutcome,
) -> TrialResult {
    let model = Model::new(scenario, &outcome.history);
    let mut trial = judge_model(family, &model, outcome);
    trial.coverage_points.extend(coverage_points::markers::reached(scenario.architecture, &outcome.markers));
    pairs::record(&model, &trial.coverage_points, &mut trial.coverage);
    trial
}

/// Runs a scenario on the production core.
pub fn perform(scenario: &Scenario) -> RunOutcome {
    sim::run(scenario, &CoreFactory, RunOptions::default())
}

/// Judges a run of `scenario`, which is one of `family`.
pub fn judge(family: &ScenarioFamily, scenario: &Scenario, outcome: &RunOutcome) -> TrialResult {
    judge_model(family, &Model::new(scenario, &outcome.history), outcome)
}

/// The violations of a run that only the known limitations of its architecture keep out of `trial`.
pub(crate) fn exempt_violations(
    family: &ScenarioFamily,
    scenario: &Scenario,
    outcome: &RunOutcome,
    trial: &TrialResult,
) -> Vec<ViolatedInvariant> {
    if family.shortcomings().is_empty() {
        return Vec::new();
    }
    let mut violations = judge(&family.without_excuses(), scenario, outcome).broken;
    violations.retain(|violation| trial.broken.iter().all(|reported| reported.number != violation.number));
    violations
}

fn judge_model(family: &ScenarioFamily, model: &Model<'_>, outcome: &RunOutcome) -> TrialResult {
    let scenario = model.scenario;
    let mut coverage = Coverage::of(scenario, &outcome.history);
    let mut verdicts = checkers::judge(model, &mut coverage);
    first_site::judge(model, &mut verdicts);
    let broken = verdicts.into_iter().filter_map(|(checker, verdict)| {
        let violation = match verdict {
            Verdict::Holds => return None,
            // A crash aborts the run, so a missing message or unfinished work proves nothing.
            Verdict::Violated(_) if outcome.crash.is_some() && needs_complete_run(checker.number) => {
                return None;
            }
            Verdict::Violated(violation) => violation,
            Verdict::Unknown(_) if outcome.crash.is_some() || family.leaves_open(checker.number) => {
                return None;
            }
            Verdict::Unknown(why) => unjudged(model, &why),
        };
        Some(ViolatedInvariant { number: checker.number, name: checker.name, violation })
    });
    let mut coverage_points = coverage_points::reached(model);
    let mut limitations = BTreeMap::new();
    let broken = broken.filter(|broken| {
        let known = family
            .shortcomings()
            .iter()
            .filter(|known| known.excuses(model, broken.number, &broken.violation));
        let known: Vec<&'static str> = known.map(|known| known.what).collect();
        known.iter().for_each(|kind| *coverage_points.entry(*kind).or_default() += 1);
        limitations.extend(known.first().map(|kind| (broken.name, *kind)));
        known.is_empty()
    });
    let mut broken: Vec<ViolatedInvariant> = broken.collect();
    losses::count(model, &limitations, &mut coverage);
    for violated in &mut broken {
        checkers::add_context(model, &mut violated.violation);
    }
    coverage.limitations.extend(limitations.iter().map(|(name, what)| (format!("{name}: {what}"), 1)));
    let mut faults = BTreeMap::new();
    for record in &outcome.history.records {
        if let EventKind::FaultStarted { fault } = record.kind
            && let Some(fault) = scenario.faults.iter().find(|known| known.id == fault)
        {
            *faults.entry(fault.kind.name()).or_default() += 1;
        }
    }
    if scenario.bridge_count() == 0 {
        chaos_checkers::latency::sample(model, &mut coverage);
    }
    // Sample absolute latencies only for scenario files: built-in seeds vary them by orders of magnitude.
    if family.is_from_file() {
        chaos_checkers::latency::sample_times(model, &mut coverage);
    }
    if family.must_reach_all() {
        let faults = scenario.faults.iter().filter_map(|fault| {
            let advice = advice_if_unreached(fault, scenario, &outcome.history)?;
            Some(format!("reached the fault {} ({}); {advice}", fault.id, fault.kind.keyword()))
        });
        coverage.unreached.extend(faults.chain(idle_subscribers(model)).map(|it| (it, 1)));
    }
    TrialResult {
        family: family.name,
        seed: scenario.seed,
        trace: outcome.trace,
        simulated_ms: outcome.stats.simulated_ms,
        messages: outcome.stats.published + outcome.stats.delivered,
        published: outcome.stats.published,
        connections: outcome.stats.connections,
        faults,
        broken,
        crash: crash(family, outcome),
        coverage_points,
        coverage,
    }
}

/// Describes the deliveries that a run lacks: all of them, or those for a client whose filters match no message.
fn idle_subscribers(model: &Model<'_>) -> BTreeSet<String> {
    let mut subscribers = BTreeMap::new();
    for (lifetime, subs, deliveries) in model.sessions().filter(|(_, subs, _)| !subs.is_empty()) {
        let mut topics = model.published.values().map(|message| &message.topic);
        let has_match =
            !deliveries.is_empty() || topics.any(|topic| subs.iter().any(|sub| sub.matches(topic)));
        *subscribers.entry(model.client_of(lifetime)).or_insert(false) |= has_match;
    }
    if !subscribers.is_empty() && model.sessions().all(|(.., deliveries)| deliveries.is_empty()) {
        let advice = "check the publishers, the filters and the access rules";
        return BTreeSet::from([format!("delivered a message to a subscriber; {advice}")]);
    }
    let idle = subscribers.into_iter().filter(|(_, has_match)| !has_match);
    idle.map(|(client, _)| {
        let name = &model.scenario.clients[client.index()].client_id;
        format!("published a message for the subscriber '{name}'; check its filters")
    })
    .collect()
}

/// Says how to make `fault` happen, if it did not.
fn advice_if_unreached(fault: &Fault, scenario: &Scenario, history: &History) -> Option<&'static str> {
    let is_start =
        |kind: &&EventKind| matches!(kind, EventKind::FaultStarted { fault: id } if *id == fault.id);
    let mut later = history.records.iter().map(|record| &record.kind).skip_while(|kind| !is_start(kind));
    if later.next().is_none() {
        return Some("let it begin before the end of `duration`");
    }
    let (has_effect, advice) = match fault.kind {
        FaultKind::Reset { client } | FaultKind::HalfOpen { client } => {
            let earlier =
                history.records.iter().map(|record| &record.kind).take_while(|kind| !is_start(kind));
            let opened = earlier.map(|kind| match kind {
                EventKind::Opened { client: own, .. } if *own == client => 1,
                EventKind::Closed { client: own, .. } if *own == client => -1,
                _ => 0,
            });
            (opened.sum::<i64>() != 0, "the client had no connection, so let the fault begin at another time")
        }
        FaultKind::NoAck { client } | FaultKind::LateAck { client, .. } => {
            let mut during = later
                .take_while(|kind| !matches!(kind, EventKind::FaultEnded { fault: id } if *id == fault.id));
            let needs_ack = |kind: &EventKind| {
                matches!(kind, EventKind::Received { client: own, packet: Packet::Publish(publish), .. }
                    if *own == client && publish.qos != QoS::AtMostOnce)
            };
            (
                during.any(needs_ack),
                "the client had nothing to acknowledge, so let it receive QoS 1 or 2 meanwhile",
            )
        }
        FaultKind::Admin { command: OperatorCommand::Skip(_), .. } => {
            let is_skip = |event: &AdminEvent| matches!(event, AdminEvent::Skipping { fault: id, .. } if *id == fault.id);
            (
                later.any(|kind| matches!(kind, EventKind::Admin(event) if is_skip(event))),
                "the client was not stuck, so let it close three connections without acknowledging a message",
            )
        }
        FaultKind::CrashAtDiskOp { node, .. }
        | FaultKind::FailSync { node }
        | FaultKind::FailWrite { node } => (
            later.any(|kind| matches!(kind, EventKind::NodeDown { node: down, .. } if *down == node)),
            "the node did not make that disk call, so let the fault last longer or add traffic",
        ),
        FaultKind::Partition { ref groups } => (
            groups.iter().all(|group| group.len() < scenario.topology.nodes.len()),
            "one group has all nodes, so divide them",
        ),
        FaultKind::PacketLoss { percent, .. } => (percent > 0, "it loses no packet, so raise `percent`"),
        _ => return None,
    };
    (!has_effect).then_some(advice)
}

/// Whether the checker with this number can report work that is merely pending when a run is aborted.
fn needs_complete_run(number: u8) -> bool {
    number == CONVERGES || checkers::SYMPTOMS.contains(&number)
}

/// The crash of a run. In a scenario file, the event limit may also mean that the scenario is too large.
fn crash(family: &ScenarioFamily, outcome: &RunOutcome) -> Option<String> {
    let (crash, events_max) = (outcome.crash.clone()?, RunOptions::default().events_max);
    if family.is_from_file() && outcome.stats.events > events_max {
        return Some(format!(
            "{crash}, or the scenario needs more than {events_max} events; try a smaller one"
        ));
    }
    Some(crash)
}

/// Removes the run-specific details from a sentence. Words that contain a digit, a quotation mark, a slash or
/// a dollar sign are replaced.
fn general(sentence: &str) -> String {
    let particular =
        |word: &str| word.contains(|letter: char| letter.is_ascii_digit() || "'/$".contains(letter));
    let words = sentence.split_whitespace().map(|word| if particular(word) { "_" } else { word });
    words.collect::<Vec<&str>>().join(" ")
}

/// The violation for an invariant that the family requires, but that the history leaves undecided.
fn unjudged(model: &Model<'_>, why: &str) -> Violation {
    let what = format!("the scenario family requires a verdict, but the history is inconclusive: {why}");
    Violation::new(model.faults.last_at, what)
}

#[cfg(test)]
mod tests;
