//! Builds the *account* of an invariant violation: a step-by-step trace of how the affected messages, session
//! or request moved through the nodes.
//!
//! The failed run is repeated with the core's diagnostic probes enabled. The account lists observations,
//! names no cause, and never changes a checker's verdict. Three rules keep the account accurate:
//!
//! - A statement about a shard's state is read from the replica itself, never from a replay of its log, and
//!   ends with the replica's process.
//! - A write counts as lost only if a recovery or a later write shows that.
//! - The account ends when the violation is established, and says nothing about later times.
//!
//! Federated architectures, bridged sites, restored backups and engines other than the simulator's own
//! (`des`) have no account. A violation in the archive has one that follows its reading to each copy.

mod archive;
mod faults;
mod frames;
mod path;
mod recording;
mod replicas;
mod step;
mod subject;
#[cfg(test)]
mod tests;
mod writes;

pub(super) use step::LossKind;
pub(super) use subject::number_after;

use super::established::established_at;
use crate::check::trial::{self, TrialResult};
use crate::generate::families::ScenarioFamily;
use crate::generate::seeded_bugs::SeededBug;
use archive::ReadingPath;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use chaos_checkers::checkers::{CAUSE_SEPARATOR, is_about_archive};
use chaos_checkers::model::Model;
use path::MessagePath;
use recording::TraceRecording;
use sim::history::EventKind;
use sim::scenario::{Architecture, Scenario};
use sim::{BrokerFactory, RunOptions, RunOutcome};
use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use step::{DisplaySeconds, StepRelevance, TraceStep};
use subject::TraceSubject;

/// Maximum number of steps that a report lists from the time at which the traced message or request appears.
const STEPS_MAX: usize = 24;
const EARLIER_STEPS_MAX: usize = 2;
/// Maximum number of background events (of the sessions, nodes or shards involved) in a report. The first
/// limit applies when a message is traced, the second when a session or request is traced.
const CONTEXT_STEPS_MAX: (usize, usize) = (6, 12);
/// Maximum number of lost frames and lost writes that the summary of a violation lists.
const LOSSES_MAX: usize = 3;

/// A trace of what happened inside the broker to the messages, session or request that a violation names.
#[derive(Clone, Debug)]
pub struct ViolationTrace {
    /// The steps that the report shows, in chronological order. The archive's steps are grouped by node.
    steps: Vec<TraceStep>,
    /// The number of steps that were left out to keep the report short.
    omitted: usize,
    /// Sentences on where the traced message or request was last seen, on lost frames and writes, and on the
    /// replicas' final state.
    pub(super) summary: Vec<String>,
}

/// Like [`trial::run`], but if the run fails, appends a summary of what happened inside the broker to the
/// violation's message. `bug` replaces the scenario family's seeded bug.
pub fn run(family: &ScenarioFamily, seed: u64, bug: Option<SeededBug>) -> TrialResult {
    let bug = bug.unwrap_or(family.seeded_bug);
    let (scenario, outcome) = family.run(seed, bug);
    let mut trial = trial::judge_observed(family, &scenario, &outcome);
    ViolationTrace::attach(&mut trial, &scenario, &outcome, &bug);
    trial
}

impl ViolationTrace {
    /// Traces the violation of the failed run `outcome`, by repeating the run on brokers that `factory`
    /// creates. Appends the trace's summary to the message of [`TrialResult::finding`], and strips the
    /// earlier diagnostic suffix from all violations. Returns `None`, and leaves `trial` unchanged, if the
    /// run cannot be traced.
    pub(crate) fn attach(
        trial: &mut TrialResult,
        scenario: &Scenario,
        outcome: &RunOutcome,
        factory: &dyn BrokerFactory,
    ) -> Option<ViolationTrace> {
        let finding = trial.finding()?.number;
        let account = ViolationTrace::of(trial, scenario, outcome, factory)?;
        for violated in &mut trial.broken {
            violated.violation.what.truncate(violated.violation.statement().len());
            if violated.number == finding && !account.summary.is_empty() {
                violated.violation.what.extend([CAUSE_SEPARATOR, &account.summary.join("; ")]);
            }
        }
        Some(account)
    }

    fn of(
        trial: &TrialResult,
        scenario: &Scenario,
        outcome: &RunOutcome,
        factory: &dyn BrokerFactory,
    ) -> Option<ViolationTrace> {
        if let Some(finding) = trial.finding().filter(|it| is_about_archive(it.number)) {
            let model = Model::new(scenario, &outcome.history);
            let ReadingPath { steps, omitted, summary } = ReadingPath::follow(&model, &finding.violation);
            return Some(ViolationTrace { steps, omitted, summary });
        }
        // The trace of a livelock is too long to keep.
        let is_endless = outcome.stats.events > RunOptions::default().events_max;
        if is_endless
            || scenario.bridge_count() > 0
            || matches!(scenario.architecture, Architecture::Federated(_))
        {
            return None;
        }
        let model = Model::new(scenario, &outcome.history);
        let violation = &trial.finding()?.violation;
        // The probes cover the original cluster, and not the one into which its backup is restored.
        if violation.causes.iter().any(|index| matches!(model.record(*index).kind, EventKind::Backup(_))) {
            return None;
        }
        let mut subject = TraceSubject::of(&model, violation, None)?;
        let until = established_at(scenario, &outcome.history, trial);
        let record = |subject| {
            let recording = Rc::new(RefCell::new(TraceRecording::new(subject, until)));
            let options = RunOptions { events: true, ..RunOptions::default() };
            let repeated = sim::run_probed(scenario, factory, options, recording.clone());
            let recording = Rc::into_inner(recording).expect("the run has ended").into_inner();
            Some(recording).zip(repeated.events).filter(|_| repeated.trace == trial.trace)
        };
        // The violation names a session by number. Only the recorded probes map that number to a client.
        if subject.clients.is_empty() && violation.statement().contains("FencingToken") {
            let client = record(subject)?.0.client_of_token(violation.statement());
            subject = TraceSubject::of(&model, violation, client.as_deref())?;
        }
        let (recording, trace) = record(subject)?;
        let path = MessagePath::follow(&model, &recording, &trace);
        (!path.steps.is_empty()).then(|| ViolationTrace::abridge(path, &recording.subject))
    }

    fn abridge(path: MessagePath, subject: &TraceSubject) -> ViolationTrace {
        let MessagePath { steps, early_acknowledgements, unanswered, final_state } = path;
        let mut summary = early_acknowledgements;
        for message in &subject.messages {
            let mut sightings = steps.iter().rev().filter(|step| step.messages.contains(&message.tag));
            let last = sightings.next();
            // If the message was last seen in a minor step, such as a disk write, also report its last major
            // step.
            if last.is_some_and(|step| step.role == StepRelevance::Detail) {
                let earlier =
                    sightings.find(|step| step.role == StepRelevance::Own).filter(|it| it.node.is_some());
                summary.extend(
                    earlier.map(|step| format!("the trace finds {} {}", message.tag, step.sentence())),
                );
            }
            summary
                .extend(last.map(|step| format!("the trace last finds {} {}", message.tag, step.sentence())));
        }
        summary.extend(unanswered);
        let losses = steps.iter().filter(|step| step.loss.is_some() && step.role == StepRelevance::Own);
        let losses: Vec<_> =
            losses.filter(|step| !summary.iter().any(|it| it.ends_with(&step.sentence()))).collect();
        summary.extend(ends(&losses, LOSSES_MAX).map(|step| format!("loss {}", step.sentence())));
        if losses.len() > LOSSES_MAX {
            summary.push(format!("{} further losses", losses.len() - LOSSES_MAX));
        }
        summary.extend(final_state);

        let indexes = |is_wanted: &dyn Fn(&TraceStep) -> bool| -> Vec<usize> {
            (0..steps.len()).filter(|index| is_wanted(&steps[*index])).collect()
        };
        let later = |role| indexes(&|step| step.at >= subject.since && step.role == role);
        let last = |indexes: &[usize], count: usize| indexes[indexes.len().saturating_sub(count)..].to_vec();
        let mut selected: Vec<usize> = ends(&later(StepRelevance::Own), STEPS_MAX).copied().collect();
        let context = later(StepRelevance::Context);
        match subject.messages.is_empty() {
            true => selected.extend(last(&context, CONTEXT_STEPS_MAX.1)),
            false => selected.extend(ends(&context, CONTEXT_STEPS_MAX.0)),
        }
        // Omit the minor steps after the traced message was last seen: they belong to other messages.
        let end = steps.iter().rposition(|step| !step.messages.is_empty()).unwrap_or(0);
        let details = later(StepRelevance::Detail).into_iter().filter(|index| *index <= end);
        selected.extend(details.take(STEPS_MAX.saturating_sub(selected.len())));
        selected.extend(last(&indexes(&|step| step.at < subject.since), EARLIER_STEPS_MAX));
        selected.sort_unstable();
        let omitted = steps.len() - selected.len();
        ViolationTrace {
            steps: selected.into_iter().map(|index| steps[index].clone()).collect(),
            omitted,
            summary,
        }
    }

    /// The time, the node, the kind and the description of each reported loss, such as a lost frame or write.
    pub(super) fn losses(&self) -> impl Iterator<Item = (Instant, NodeId, LossKind, &str)> {
        self.steps.iter().filter_map(|step| Some((step.at, step.node?, step.loss?, &*step.text)))
    }
}

/// Shortens `items` to at most `count` by dropping the middle. A third of the result comes from the start.
fn ends<T>(items: &[T], count: usize) -> impl Iterator<Item = &T> {
    let (head, tail) = items.split_at(items.len().min(count / 3));
    head.iter().chain(&tail[items.len().saturating_sub(count)..])
}

impl fmt::Display for ViolationTrace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.omitted {
            0 => writeln!(f, "inside the broker:")?,
            omitted => writeln!(
                f,
                "inside the broker ({} of {} steps):",
                self.steps.len(),
                self.steps.len() + omitted
            )?,
        }
        for step in &self.steps {
            writeln!(f, "{:>15}  {}", DisplaySeconds(step.at).to_string(), step.text)?;
            step.changes.iter().try_for_each(|change| writeln!(f, "{:19}{change}", ""))?;
        }
        if !self.summary.is_empty() {
            writeln!(f, "\nobserved:")?;
        }
        self.summary.iter().try_for_each(|sentence| writeln!(f, "  - {sentence}"))
    }
}
