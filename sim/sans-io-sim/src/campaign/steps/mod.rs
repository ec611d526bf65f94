//! Explains a failing run in words: a summary of the cause, and the most relevant steps.

mod analysis;
mod cause;
pub(super) mod format;
mod log;
mod losses;
mod relevance;
mod trigger;

pub(super) use analysis::{FailureAnalysis, disk_event};
pub(super) use cause::cause;
pub(super) use log::log;
pub(super) use trigger::fired;

use crate::machine::{Event, InvocationCause, Machine, RequestId};
use crate::time::Instant;
use relevance::CandidateEvent;
use std::fmt;

/// An event on the way to a failure.
#[derive(Clone, Debug)]
pub(super) struct FailureStep {
    pub(super) at: Instant,
    pub(super) text: String,
    /// The state of the node after the step, or the fields that changed. May be empty.
    pub(super) detail: String,
    pub(super) of: StepSource,
}

/// The event of the run that a line of the failure report describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepSource {
    /// The record at this index of the history.
    Record(usize),
    /// The sending or the handling of the message with this number.
    Message(u64),
    /// A sync or a disk error.
    Sync,
    /// Any other input or output of a node.
    Node,
}

impl fmt::Display for FailureStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>9}  {}", format::seconds(self.at), self.text)
    }
}

/// The most relevant steps in the order of time, and the number of events that are left out.
pub(super) fn of<M: Machine>(run: &FailureAnalysis<'_, M>) -> (Vec<FailureStep>, usize) {
    let (chosen, hidden) = relevance::choose(run);
    let mut steps: Vec<_> =
        chosen.iter().map(|candidate| (step(run, *candidate), order(run, *candidate))).collect();
    steps.sort_by_key(|(step, order)| (step.at, *order));
    (steps.into_iter().map(|(step, _)| step).collect(), hidden)
}

/// The sort key for simultaneous events in a report: a node's input comes first, then the disk operations and
/// messages that it caused, then the history records that it caused.
fn order<M: Machine>(run: &FailureAnalysis<'_, M>, candidate: CandidateEvent) -> (usize, usize, usize) {
    let position = |index: usize| run.outcome.invocations[index].history_len;
    match candidate {
        CandidateEvent::Invocation(index) => (position(index), index, 0),
        CandidateEvent::Trace(index) => {
            run.invocation_of_trace(index).map_or((0, 0, index), |call| (position(call), call, index + 1))
        }
        CandidateEvent::Record(index) => (index, usize::MAX, 0),
    }
}

fn step<M: Machine>(run: &FailureAnalysis<'_, M>, candidate: CandidateEvent) -> FailureStep {
    match candidate {
        CandidateEvent::Record(index) => {
            let invocation = run.invocation_of_record(index);
            let detail = match run.records[index].what {
                Event::Up { .. } => invocation.map(|open| run.changes(open)),
                Event::Role { role, .. } if Some(role) == run.top_role => {
                    invocation.and_then(|call| run.fields_around(call).1).map(format::fields)
                }
                _ => None,
            };
            let text = match run.records[index].what {
                Event::DataLost { node, .. } => losses::describe(run, index - 1)
                    .map(|losses| format!("the power loss on node {node} {losses}")),
                _ => None,
            };
            let (at, text) = (run.records[index].at, text.unwrap_or_else(|| run.describe_record(index)));
            FailureStep { at, text, detail: detail.unwrap_or_default(), of: StepSource::Record(index) }
        }
        CandidateEvent::Invocation(index) => {
            let invocation = &run.outcome.invocations[index];
            let of = match invocation.stimulus {
                InvocationCause::Message(number) => StepSource::Message(number),
                _ => StepSource::Node,
            };
            FailureStep {
                at: invocation.at,
                text: run.describe_invocation(index),
                detail: run.changes(index),
                of,
            }
        }
        CandidateEvent::Trace(index) => {
            let event = &run.outcome.trace[index];
            let (node, text) = (event.numbers[0], String::from_utf8_lossy(&event.bytes));
            let text = format::shorten(&text, format::TEXT_MAX);
            let (text, of) = match (event.kind, &event.numbers[..]) {
                ("send", [_, to, number]) => {
                    (format!("node {node} sends to node {to}: {text}"), StepSource::Message(*number))
                }
                ("answer", [_, id]) => {
                    (format!("node {node} answers {}: {text}", RequestId(*id as u32)), StepSource::Node)
                }
                _ => (format!("node {node} {}", disk_event(event).unwrap_or(text)), StepSource::Sync),
            };
            FailureStep { at: event.at, text, detail: String::new(), of }
        }
    }
}
