//! The steps that led to a failure, as many as people read.

use crate::machine::Event;
use crate::machine::Machine;
use crate::machine::Outcome;
use crate::machine::Violation;
use crate::time::Instant;
use crate::trace::TraceEvent;

/// How many steps are shown at most.
const STEPS_MAX: usize = 40;

/// Something that happened on the way to a failure.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) at: Instant,
    pub(super) text: String,
    pub(super) of: Source,
}

/// Where a step comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The record at this place of the history.
    Record(usize),
    /// The message between nodes with this number.
    Message(u64),
    /// A sync of a disk.
    Sync,
    /// Steps that are left out here.
    Gap,
}

/// The steps of a run. If there are too many, messages and syncs are left out, then the requests that
/// the failure is not about, then what is in the middle.
pub(super) fn of<M: Machine>(outcome: &Outcome<M>, because: &Violation) -> Vec<Step> {
    let records = &outcome.history.records;
    let is_last = |what: &Event<M>| matches!(what, Event::Asked { id, .. } if id.is_last());
    let last = records.iter().find(|record| is_last(&record.what)).map_or(outcome.end, |record| record.at);
    let shown = records
        .iter()
        .enumerate()
        .filter(|(_, record)| !matches!(record.what, Event::Link { .. } | Event::Applied { .. }));
    let mut steps: Vec<Step> = shown
        .map(|(place, record)| Step {
            at: record.at,
            text: record.what.to_string(),
            of: Source::Record(place),
        })
        .collect();
    for event in outcome.trace.iter().filter(|event| event.at < last) {
        steps.extend(between_nodes(event).map(|(text, of)| Step { at: event.at, text, of }));
    }
    steps.sort_by_key(|step| step.at);
    let whole = steps.len();
    if whole <= STEPS_MAX {
        return steps;
    }
    steps.retain(|step| matches!(step.of, Source::Record(_)));
    let hidden = whole - steps.len();
    if steps.len() > STEPS_MAX {
        steps.retain(|step| match step.of {
            Source::Record(place) => matters(&records[place].what, because),
            _ => true,
        });
    }
    let excess = steps.len().saturating_sub(STEPS_MAX);
    if excess > 0 {
        let from = STEPS_MAX / 3;
        let text = format!("{excess} more; `Because::about` chooses the requests that are shown");
        steps.splice(from..from + excess, [Step { at: steps[from].at, text, of: Source::Gap }]);
    }
    if hidden > 0 {
        let text = format!("not shown: {hidden} messages between nodes and syncs, see 'all events'");
        steps.push(Step { at: outcome.end, text, of: Source::Gap });
    }
    steps
}

/// What passes between nodes, and what is on their disks.
fn between_nodes(event: &TraceEvent) -> Option<(String, Source)> {
    let text = String::from_utf8_lossy(&event.bytes);
    match (event.kind, &event.numbers[..]) {
        ("send", [from, to, number]) => {
            Some((format!("node {from} sends node {to}: {text}"), Source::Message(*number)))
        }
        ("synced", [node]) => Some((format!("node {node} has '{text}' on disk"), Source::Sync)),
        _ => None,
    }
}

fn matters<M: Machine>(what: &Event<M>, because: &Violation) -> bool {
    what.request().is_none_or(|id| because.requests.is_empty() || because.requests.contains(&id))
}
