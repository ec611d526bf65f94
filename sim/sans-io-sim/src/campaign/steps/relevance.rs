//! Chooses the events that a report shows.
//!
//! The simulator knows nothing about the protocol, so it scores events by their relation to the violation:
//! the faults and their effects, the requests that the violation names, the changes of leadership, and the
//! chains of messages that led to these events.

use super::analysis::{FailureAnalysis, lasts, numbers};
use super::losses;
use crate::fault::InlineLabel;
use crate::machine::{Event, InvocationCause, Machine};
use crate::world::StopReason;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of events that a failure report lists. It is exceeded if there are many faults, because
/// all faults are listed.
const STEPS_MAX: usize = 25;
/// A failure report has room for at least this many events besides those it must list, such as faults.
const OPTIONAL_STEPS_MIN: usize = 12;
/// A run with at most this many events is shown in full.
const SHORT_RUN: usize = 16;
/// A number with this many digits is unlikely to occur in two texts by accident.
const IDENTIFIER_DIGITS_MIN: usize = 5;

// Relevance scores of events, from the most relevant to the least. A report lists the highest-scoring events.
const REQUIRED: i32 = 1_000;
const EVIDENCE: i32 = 100;
const EFFECT: i32 = 90;
const CONTEXT: i32 = 70;
const BACKGROUND: i32 = 45;
/// The minimum relevance score of an event in the report, unless the run is short enough to list in full.
const THRESHOLD: i32 = 30;
/// The unit by which relevance drops for each hop back in a chain of messages, and for each repeat of an
/// event.
const DECAY: i32 = 12;

/// An event of the run that the failure report may list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CandidateEvent {
    /// The record at this index of the history.
    Record(usize),
    /// The call into a node with this index in the run's `invocations`.
    Invocation(usize),
    /// The event at this index of the trace: a sent message, a sync or a disk error.
    Trace(usize),
}

/// The events to show, and the number of events that are left out.
pub(super) fn choose<M: Machine>(run: &FailureAnalysis<'_, M>) -> (Vec<CandidateEvent>, usize) {
    let mut scores = RelevanceScores { run, scores: BTreeMap::new() };
    scores.records();
    scores.disks();
    let total = scores.scores.len();
    if total <= SHORT_RUN {
        return (scores.scores.into_keys().collect(), 0);
    }
    scores.violation();
    scores.state_changes();
    scores.mentions();
    scores.last_inputs();
    scores.packets_of_call();
    let mut ranked: Vec<(CandidateEvent, i32)> =
        scores.scores.into_iter().filter(|it| it.1 >= THRESHOLD).collect();
    ranked.sort_by_key(|(candidate, score)| Reverse((*score, *candidate)));
    let required = ranked.partition_point(|(_, score)| *score >= REQUIRED);
    ranked.truncate(STEPS_MAX.max(required + OPTIONAL_STEPS_MIN));
    let hidden = total.saturating_sub(ranked.len());
    (ranked.into_iter().map(|(candidate, _)| candidate).collect(), hidden)
}

struct RelevanceScores<'a, M: Machine> {
    run: &'a FailureAnalysis<'a, M>,
    scores: BTreeMap<CandidateEvent, i32>,
}

/// Counts events by kind and lowers the score of each repeat, so that one kind does not fill the report.
#[derive(Default)]
struct EventKindCounts(BTreeMap<String, i32>);

impl EventKindCounts {
    fn decayed(&mut self, score: i32, kind: impl Into<String>) -> i32 {
        let count = self.0.entry(kind.into()).or_default();
        *count += 1;
        score.saturating_sub(DECAY.saturating_mul(*count - 1))
    }
}

impl<M: Machine> RelevanceScores<'_, M> {
    fn raise(&mut self, candidate: CandidateEvent, score: i32) {
        let known = self.scores.entry(candidate).or_insert(score);
        *known = score.max(*known);
    }

    /// Follows a chain of messages backwards from the call at `index`, and gives the handling of each earlier
    /// message a lower relevance score.
    fn chain(&mut self, mut index: usize, mut score: i32) {
        while score >= THRESHOLD
            && let Some(message) = self.run.handled(index)
        {
            let bonus = if self.run.notable_delay(index).is_some() { 2 * DECAY } else { 0 };
            self.raise(CandidateEvent::Invocation(index), score + bonus);
            (index, score) = (message.sent_by, score - 2 * DECAY);
        }
    }

    /// Raises the relevance score of a history record, and of the chain of messages that led to it.
    fn record_with_chain(&mut self, index: usize, score: i32) {
        self.raise(CandidateEvent::Record(index), score);
        if let Some(invocation) = self.run.invocation_of_record(index) {
            self.chain(invocation, score - DECAY);
        }
    }

    /// Gives each history record a relevance score, starting with the latest.
    fn records(&mut self) {
        let (run, mut series) = (self.run, EventKindCounts::default());
        let named = &run.violation.requests;
        let faults = run.records.iter().filter_map(|record| match &record.what {
            Event::FaultBegan { id, fault } => Some((*id, fault)),
            _ => None,
        });
        let faults: BTreeMap<_, _> = faults.collect();
        let mut first_exits = BTreeMap::new();
        for (index, record) in run.records.iter().enumerate() {
            if let Event::Down { node, why: StopReason::Halted(error) } = &record.what {
                first_exits.entry((node, error)).or_insert(index);
            }
        }
        let has_evidence =
            !named.is_empty() || run.outcome.finding.is_some() || !run.quoted_logs().is_empty();
        for (index, record) in run.records.iter().enumerate().rev() {
            let score = match &record.what {
                Event::FaultBegan { .. } => REQUIRED,
                _ if record.at > run.seen_at => continue,
                Event::Asked { id, .. } | Event::Answered { id, .. } | Event::GivenUp { id } => {
                    match named.iter().rev().position(|named| named == id) {
                        Some(0..3) => REQUIRED,
                        Some(_) => series.decayed(EFFECT, "named request"),
                        None if id.is_last() && has_evidence => 0,
                        None => series.decayed(2 * CONTEXT, "request") / 2,
                    }
                }
                // Omit this crash: the report's line for the fault already says that the node goes down.
                Event::Down { .. } if run.crashing_fault(index).is_some() => continue,
                Event::Down { node, why: StopReason::Halted(error) }
                    if first_exits[&(node, error)] != index =>
                {
                    0
                }
                Event::Down { node, why } => series.decayed(EVIDENCE, format!("down {node} {why}")),
                Event::Up { node } if run.is_restart(index) => series.decayed(EFFECT, format!("up {node}")),
                // Keep only a crash's first `DataLost` record: its line in the report lists all the lost
                // data.
                Event::DataLost { .. } if matches!(run.records[index - 1].what, Event::DataLost { .. }) => {
                    continue;
                }
                Event::DataLost { node, .. } => series.decayed(EVIDENCE, format!("loss {node}")),
                Event::FaultEnded { id } if faults.get(id).is_some_and(|fault| lasts(fault)) => BACKGROUND,
                Event::Role { role, .. } if Some(*role) == run.top_role => {
                    let score = series.decayed(2 * EFFECT, "top role") / 2;
                    if let Some(invocation) = run.invocation_of_record(index) {
                        self.raise_handling(invocation, series.decayed(CONTEXT, "election"));
                    }
                    score
                }
                Event::Role { .. } if self.ends_top_role(index) => {
                    series.decayed(CONTEXT - DECAY, "demotion")
                }
                Event::Told { .. } if !has_evidence => series.decayed(2 * BACKGROUND, "log") / 2,
                Event::Told { .. } if run.top_role.is_none() => series.decayed(BACKGROUND - DECAY, "log"),
                Event::Marker { name, .. } if run.outcome.buggified.contains(name) => {
                    series.decayed(CONTEXT, *name)
                }
                Event::Healed if record.at < run.seen_at => THRESHOLD,
                Event::Marker { .. } | Event::Told { .. } => 0,
                Event::Role { .. } | Event::Applied { .. } if record.at.as_nanos() > 0 => 0,
                _ => continue,
            };
            self.raise(CandidateEvent::Record(index), score);
        }
    }

    /// Raises the relevance score of the call at `index` if it handled a message. Unlike
    /// [`RelevanceScores::chain`], does not follow the earlier messages that led to it.
    fn raise_handling(&mut self, index: usize, score: i32) {
        if self.run.handled(index).is_some() {
            let bonus = if self.run.notable_delay(index).is_some() { 2 * DECAY } else { 0 };
            self.raise(CandidateEvent::Invocation(index), score + bonus);
        }
    }

    /// Whether the `Role` record at `index` shows a running process losing the top role, such as leader.
    fn ends_top_role(&self, index: usize) -> bool {
        let (run, invocations) = (self.run, &self.run.outcome.invocations);
        let Some(call) = run.invocation_of_record(index) else { return false };
        let own = run.invocations_of(invocations[call].node);
        let previous = own[..own.partition_point(|other| *other < call)].last();
        let role = previous.and_then(|previous| Some(invocations[*previous].state.as_ref()?.0));
        invocations[call].stimulus != InvocationCause::Open && role.is_some() && role == run.top_role
    }

    /// Gives relevance scores to sent messages, syncs, disk errors, and outputs that depended on lost data.
    fn disks(&mut self) {
        let (run, mut series) = (self.run, EventKindCounts::default());
        for (index, event) in
            run.outcome.trace.iter().enumerate().filter(|(_, event)| event.at <= run.seen_at)
        {
            let score = match (event.kind, &event.numbers[..]) {
                ("sync failed" | "write failed", [node]) => {
                    series.decayed(EVIDENCE / 2, format!("{node}")) * 2
                }
                ("send" | "synced", _) => 0,
                _ => continue,
            };
            self.raise(CandidateEvent::Trace(index), score);
        }
        for output in (0..run.records.len()).filter_map(|index| losses::premature_output(run, index)) {
            self.raise(CandidateEvent::Trace(output), EFFECT);
        }
    }

    /// Raises the relevance of the events that show the violation, and of the messages that led to them.
    fn violation(&mut self) {
        let run = self.run;
        for (rank, id) in (0..).zip(run.violation.requests.iter().rev().take(3)) {
            if let Some((_, invocation)) = run.answers.get(id) {
                self.chain(*invocation, EFFECT - rank * DECAY);
            }
            for (_, index) in run.applied_indexes(*id).into_iter().take(3) {
                self.raise(CandidateEvent::Record(index), EFFECT);
            }
        }
        for index in run.divergence().into_iter().flatten().chain(run.quoted_logs()) {
            self.record_with_chain(index, EVIDENCE);
        }
        if let Some(last) = run.violating_invocation() {
            self.raise(CandidateEvent::Invocation(last), EVIDENCE);
            self.chain(last, EVIDENCE);
        } else if run.outcome.finding.is_some() && run.divergence().is_none() {
            // The cluster is probably stuck, so show the last message on each link to reveal what it keeps
            // repeating.
            let mut links = BTreeSet::new();
            for index in (0..run.outcome.invocations.len()).rev() {
                if run.handled(index).is_some_and(|message| links.insert((message.from, message.to))) {
                    self.raise(CandidateEvent::Invocation(index), CONTEXT);
                }
            }
        }
        // Show the cluster's latest progress: the first node that applied the highest log index.
        let applied = run.records.iter().enumerate().filter_map(|(place, record)| match record.what {
            Event::Applied { index, .. } if record.at <= run.seen_at => Some((index, Reverse(place))),
            _ => None,
        });
        if let Some((_, Reverse(place))) = applied.max() {
            self.record_with_chain(
                place,
                if run.violation.requests.is_empty() { EFFECT } else { BACKGROUND },
            );
        }
    }

    /// Raises the relevance of messages that contain a long number, probably an identifier, from the
    /// violation's text. Retransmissions are ignored.
    fn mentions(&mut self) {
        let (run, mut series, mut seen) = (self.run, EventKindCounts::default(), BTreeSet::new());
        let mut identifiers = numbers(&run.violation.message);
        identifiers.retain(|number| number.len() >= IDENTIFIER_DIGITS_MIN);
        for message in run.messages.values().filter(|message| message.sent_at <= run.seen_at) {
            if let Some(index) = message.handled_by
                && numbers(&message.text).iter().any(|number| identifiers.contains(number))
                && seen.insert((message.from, message.to, &message.text))
            {
                self.raise(CandidateEvent::Invocation(index), series.decayed(4 * CONTEXT, "mention") / 4);
            }
        }
    }

    /// In a run under turmoil, raises the relevance of all packets that arrived during the call that exposes
    /// the violation. A chain of messages would skip the attempts that timed out.
    fn packets_of_call(&mut self) {
        let run = self.run;
        let Some(id) = run.violation.requests.last().filter(|_| !run.outcome.host_names.is_empty()) else {
            return;
        };
        let invocations = run.outcome.invocations.iter().enumerate();
        let during = invocations.skip_while(|(_, it)| it.stimulus != InvocationCause::Request(*id));
        for (index, _) in during.take_while(|(_, it)| it.at <= run.seen_at) {
            self.raise_handling(index, THRESHOLD);
        }
    }

    /// Raises the relevance of the last message of each kind that a crashed process handled. Without
    /// `Machine::describe`, these messages are the only hint at the state that the process lost.
    fn last_inputs(&mut self) {
        let run = self.run;
        for (index, record) in run.records.iter().enumerate().filter(|(_, record)| record.at <= run.seen_at) {
            let Event::Down { node, .. } = record.what else { continue };
            let Some(last) = run.invocation_before(node, index) else { continue };
            if run.fields_around(last).0.is_some_and(|fields| !fields.is_empty()) {
                continue;
            }
            let own = run.invocations_of(node).iter().copied().rev().skip_while(|call| *call > last);
            let process =
                own.take_while(|call| run.outcome.invocations[*call].stimulus != InvocationCause::Open);
            let mut kinds = BTreeSet::new();
            let distinct = process.filter(|call| {
                run.handled(*call).is_some_and(|it| kinds.insert(InlineLabel::of_debug(&it.text)))
            });
            for (rank, call) in (0..3).zip(distinct) {
                self.raise(CandidateEvent::Invocation(call), CONTEXT - rank * DECAY);
            }
        }
    }

    /// Raises the relevance of inputs that changed a node's state, especially recent ones and delayed
    /// messages.
    fn state_changes(&mut self) {
        let (run, mut series) = (self.run, EventKindCounts::default());
        for (index, invocation) in run.outcome.invocations.iter().enumerate().rev() {
            let (old, new) = run.fields_around(index);
            if invocation.at > run.seen_at
                || invocation.stimulus == InvocationCause::Open
                || old == new
                || new.is_none()
            {
                continue;
            }
            let score = match run.notable_delay(index) {
                Some(_) => series.decayed(CONTEXT, "late"),
                None => series.decayed(2 * BACKGROUND, "change") / 2,
            };
            if score >= THRESHOLD {
                self.raise(CandidateEvent::Invocation(index), score);
            }
        }
    }
}
