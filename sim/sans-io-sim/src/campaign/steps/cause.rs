//! Summarizes the likely causes of a failure: lost data, disk errors, crashes, changes of leadership, late
//! messages and diverging replicas.

use super::analysis::{FailureAnalysis, disk_event, lasts};
use super::format::{self, TEXT_MAX, duration, seconds, shorten};
use super::losses;
use crate::fault::Fault;
use crate::host::Node;
use crate::machine::{Event, InvocationCause, Machine, RequestId};
use crate::time::Instant;
use crate::world::StopReason;
use std::collections::{BTreeMap, BTreeSet};

/// Limits for the summary of a failure's causes: sentences per kind of cause, and list items per sentence.
const SENTENCES_MAX: usize = 3;
const ITEMS_MAX: usize = 5;
/// A delayed message is reported as a cause only if it is at most this many message hops before the
/// violation.
const HOPS_MAX: usize = 3;

/// The facts about a failure that are most likely its cause, one in each sentence.
pub(in crate::campaign) fn cause<M: Machine>(run: &FailureAnalysis<'_, M>) -> Vec<String> {
    let mut sentences = disk_errors(run);
    let losses = data_losses(run);
    sentences.extend_from_slice(&losses[losses.len().saturating_sub(SENTENCES_MAX)..]);
    sentences.extend(crashes(run));
    let losses = state_losses(run);
    sentences.extend_from_slice(&losses[losses.len().saturating_sub(SENTENCES_MAX)..]);
    sentences.extend(other_faults(run));
    sentences.extend(role_changes(run));
    sentences.extend(late_message(run));
    sentences.extend(repeated_request(run));
    sentences.extend(divergence(run));
    if !run.outcome.buggified.is_empty() {
        let names: Vec<String> = run.outcome.buggified.iter().map(|name| format!("{name:?}")).collect();
        sentences.push(format!("`buggify` returned true at {}.", list(&names, ", ")));
    } else if run.faults.is_empty() {
        sentences.insert(0, "The failure needs no fault.".to_owned());
        sentences.extend(concurrent_requests(run));
    }
    sentences.extend(run.outcome.warning.map(str::to_owned));
    sentences
}

/// Describes the last two requests that were in progress at once, if the violation names either.
fn concurrent_requests<M: Machine>(run: &FailureAnalysis<'_, M>) -> Option<String> {
    let is_named = |id| run.violation.requests.contains(id);
    let (mut pending, mut last) = (BTreeSet::new(), None);
    for (_, at, event) in events(run) {
        match event {
            Event::Asked { id, .. } if !id.is_last() => {
                let other = pending.iter().copied().find(|other| is_named(id) || is_named(*other));
                last = other.map(|other| (at, id, other)).or(last);
                pending.insert(id);
            }
            Event::Answered { id, .. } | Event::GivenUp { id } => drop(pending.remove(id)),
            _ => {}
        }
    }
    let (at, id, other) = last?;
    Some(format!("At {} {id} began while {other} was in progress, so they may race.", seconds(at)))
}

/// The events up to the violation, with their indexes and times.
fn events<'a, M: Machine>(
    run: &FailureAnalysis<'a, M>,
) -> impl Iterator<Item = (usize, Instant, &'a Event<M>)> {
    let records = &run.records[..run.records.partition_point(|record| record.at <= run.seen_at)];
    records.iter().enumerate().map(|(index, record)| (index, record.at, &record.what))
}

/// Joins the last [`ITEMS_MAX`] items, after a note with the number of earlier items that are omitted.
fn list(items: &[String], separator: &str) -> String {
    let skipped = items.len().saturating_sub(ITEMS_MAX);
    let note = if skipped > 0 { format!("({skipped} earlier){separator}") } else { String::new() };
    note + &items[skipped..].join(separator)
}

/// Describes each node's first failed write or sync, and whether the node then exited or kept running.
fn disk_errors<M: Machine>(run: &FailureAnalysis<'_, M>) -> Vec<String> {
    let mut first = BTreeMap::new();
    for (index, event) in run.outcome.trace.iter().enumerate() {
        if matches!(event.kind, "sync failed" | "write failed") && event.at <= run.seen_at {
            first.entry(event.numbers[0]).or_insert((index, event));
        }
    }
    let sentences = first.into_iter().take(SENTENCES_MAX).map(|(node, (index, event))| {
        // An asynchronous sync reports its error in a later `SyncDone` input, so check that call for an exit
        // too.
        let own = run.invocations_of(Node(node as usize)).iter().map(|call| &run.outcome.invocations[*call]);
        let previous = run.invocation_of_trace(index).map(|call| &run.outcome.invocations[call]);
        let next =
            own.into_iter().find(|call| call.trace_len > index && call.stimulus == InvocationCause::SyncDone);
        let exits = previous.is_some_and(|call| call.state.is_none())
            || next.is_some_and(|call| call.state.is_none());
        let error = disk_event(event).unwrap_or_default().replacen("fails", "failed", 1);
        let reaction = if exits { "exited" } else { "kept running" };
        format!("At {} node {node} {error}, and {reaction}.", seconds(event.at))
    });
    sentences.collect()
}

/// Describes the disk changes that each power loss undid, and any output that had depended on them.
fn data_losses<M: Machine>(run: &FailureAnalysis<'_, M>) -> Vec<String> {
    let sentences = events(run).filter_map(|(index, at, event)| {
        let Event::Down { node, .. } = event else { return None };
        let sentence =
            format!("The power loss of node {node} at {} {}.", seconds(at), losses::describe(run, index)?);
        let Some(output) = losses::premature_output(run, index) else { return Some(sentence) };
        let output = &run.outcome.trace[output];
        let text = shorten(&String::from_utf8_lossy(&output.bytes), TEXT_MAX);
        let action = match output.kind {
            "send" => format!("sent to node {}", output.numbers[1]),
            _ => format!("answered {}", RequestId(output.numbers[1] as u32)),
        };
        Some(format!("{sentence} The node had already {action}: {text}"))
    });
    sentences.collect()
}

/// Describes the crashes and restarts, and whether they fell between the requests that the violation names.
fn crashes<M: Machine>(run: &FailureAnalysis<'_, M>) -> Option<String> {
    let (mut items, mut times, mut errors) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (index, at, event) in events(run) {
        let Event::Down { node, why } = event else { continue };
        let verb = match why {
            StopReason::Killed => "was killed".to_owned(),
            StopReason::PowerLost => "lost power".to_owned(),
            StopReason::Stopped => "shut down".to_owned(),
            // Report each error once per node: a node that cannot recover exits with it again and again.
            StopReason::Halted(error) if errors.insert((node, error)) => {
                format!("exited with \"{}\"", shorten(error, TEXT_MAX))
            }
            StopReason::Halted(_) | StopReason::Panicked(_) => continue,
        };
        let restart = events(run)
            .skip(index)
            .find(|(_, _, later)| matches!(later, Event::Up { node: of } if of == node));
        let end = restart.map_or_else(
            || "did not recover".to_owned(),
            |(_, up, _)| format!("restarted {} later", duration(up.saturating_since(at))),
        );
        // Say what the node was doing only if the crash interrupted it, which can leave work half done.
        let site = run.crash_site(index);
        let site = site
            .strip_prefix(", ")
            .filter(|site| site.starts_with("while") || site.starts_with("just before"));
        let site = site.map(|site| format!(" ({site})")).unwrap_or_default();
        items.push(format!("node {node} {verb} at {}{site} and {end}", seconds(at)));
        times.push(at);
    }
    let heading =
        between_requests(run, &times).map_or_else(|| "Crashes:".to_owned(), |between| format!("{between},"));
    (!items.is_empty()).then(|| format!("{heading} {}.", list(&items, "; ")))
}

/// Describes the restarts that changed a durable field of a node's state. A field counts as durable if a
/// non-initial value of it has survived some restart. If a restart follows data loss and changed no durable
/// field, all its changed fields are reported.
fn state_losses<M: Machine>(run: &FailureAnalysis<'_, M>) -> Vec<String> {
    let restarts = events(run).filter_map(|(index, at, event)| {
        let Event::Up { node } = event else { return None };
        let (old, new) = run.fields_around(run.invocation_of_record(index)?);
        Some((index, at, *node, old?, new?))
    });
    let restarts: Vec<_> = restarts.collect();
    let mut durable = BTreeSet::new();
    for (_, _, node, old, new) in &restarts {
        let initial = run.invocations_of(*node).iter().find_map(|call| run.fields_around(*call).1);
        let survived = |field: &&(&'static str, String)| {
            old.contains(field) && initial.is_some_and(|initial| !initial.contains(field))
        };
        durable.extend(new.iter().filter(survived).map(|(name, _)| *name));
    }
    let sentences = restarts.iter().filter_map(|(index, at, node, old, new)| {
        let follows_loss = run.records[..*index].iter().rev().find_map(|record| match record.what {
            Event::DataLost { node: of, .. } if of == *node => Some(true),
            Event::Up { node: of } if of == *node => Some(false),
            _ => None,
        });
        let mut changes = format::differences(old, new);
        if follows_loss != Some(true) || changes.iter().any(|(name, ..)| durable.contains(name)) {
            changes.retain(|(name, ..)| durable.contains(name));
        }
        let changes: Vec<String> =
            changes.iter().map(|(name, old, new)| format::change(name, old, new)).collect();
        (!changes.is_empty()).then(|| {
            format!("The restart of node {node} at {} changed {}.", seconds(*at), changes.join("; "))
        })
    });
    sentences.collect()
}

/// Describes a request that the violation names, if the replicated log contains it more than once.
fn repeated_request<M: Machine>(run: &FailureAnalysis<'_, M>) -> Option<String> {
    run.violation.requests.iter().rev().take(ITEMS_MAX).find_map(|id| {
        let indexes: Vec<String> =
            run.applied_indexes(*id).iter().map(|(index, _)| index.to_string()).collect();
        (indexes.len() > 1)
            .then(|| format!("The entries at indexes {} each contain {id}.", list(&indexes, " and ")))
    })
}

/// Builds a phrase like `Between request 3 and request 7` from the first and last request that the violation
/// names. `None` if it names fewer than two, or if any of `times` precedes the first request.
fn between_requests<M: Machine>(run: &FailureAnalysis<'_, M>, times: &[Instant]) -> Option<String> {
    let (first, last) = (run.violation.requests.first()?, run.violation.requests.last()?);
    let asked_at = run.records.iter().find(|record| record.what.request() == Some(*first))?.at;
    (first != last && times.iter().all(|at| *at >= asked_at)).then(|| format!("Between {first} and {last}"))
}

/// The faults that neither crash a node nor cause a disk error.
fn other_faults<M: Machine>(run: &FailureAnalysis<'_, M>) -> Option<String> {
    let items = events(run).filter_map(|(index, at, event)| match event {
        Event::FaultBegan { fault, .. } if lasts(fault) => {
            let end = run.fault_end(index).filter(|end| *end < run.seen_at);
            let end = end.map_or_else(|| "the violation".to_owned(), seconds);
            Some(format!("{fault} from {} until {end}", seconds(at)))
        }
        Event::FaultBegan { fault: fault @ (Fault::WallJump { .. } | Fault::Reset(..)), .. } => {
            Some(format!("{fault} at {}", seconds(at)))
        }
        _ => None,
    });
    let items: Vec<String> = items.collect();
    (!items.is_empty()).then(|| format!("Faults: {}.", list(&items, "; ")))
}

/// Describes which nodes became leader (or the system's equivalent), and whether several lead at the
/// violation.
fn role_changes<M: Machine>(run: &FailureAnalysis<'_, M>) -> Option<String> {
    let top = run.top_role?;
    let (mut gains, mut holders): (Vec<String>, Vec<Node>) = (Vec::new(), Vec::new());
    for (_, at, event) in events(run) {
        match event {
            Event::Role { node, role } if *role == top => {
                let others: Vec<String> = holders.iter().map(|other| format!("node {other}")).collect();
                let overlap = if others.is_empty() {
                    String::new()
                } else {
                    format!(" (while {} still was)", others.join(" and "))
                };
                gains.push(format!("node {node} at {}{overlap}", seconds(at)));
                holders.push(*node);
            }
            Event::Role { node, .. } | Event::Down { node, .. } => holders.retain(|holder| holder != node),
            _ => {}
        }
    }
    let overlap = match &holders[..] {
        [first, .., last] => format!(" At the violation, nodes {first} and {last} are both {top}."),
        _ => String::new(),
    };
    (gains.len() > 1).then(|| format!("Became {top}: {}.{overlap}", list(&gains, ", then ")))
}

/// Describes the latest delayed message in the chains of messages that led to the violation.
fn late_message<M: Machine>(run: &FailureAnalysis<'_, M>) -> Option<String> {
    let answers = run.violation.requests.iter().filter_map(|id| Some(run.answers.get(id)?.1));
    let records = run.divergence().into_iter().flatten().chain(run.quoted_logs());
    let ends = answers.chain(records.filter_map(|index| run.invocation_of_record(index)));
    let chains = ends.chain(run.violating_invocation()).flat_map(|end| {
        std::iter::successors(Some(end), |index| Some(run.handled(*index)?.sent_by)).take(HOPS_MAX)
    });
    let index = chains.filter(|index| run.notable_delay(*index).is_some()).max()?;
    let (message, delay) = (run.handled(index)?, duration(run.notable_delay(index)?));
    let (from, to, at) = (message.from, message.to, seconds(run.outcome.invocations[index].at));
    Some(format!(
        "At {at} node {to} acted on a message that node {from} had sent {delay} earlier: {}",
        message.text
    ))
}

fn divergence<M: Machine>(run: &FailureAnalysis<'_, M>) -> Option<String> {
    let [first, second] = run.divergence()?.map(|index| match &run.records[index].what {
        Event::Applied { node, index: log_index, entry } => {
            let (entry, at) = (shorten(entry, TEXT_MAX), seconds(run.records[index].at));
            (*log_index, format!("node {node} applied {entry} at {at}"))
        }
        _ => unreachable!("a divergence consists of `Applied` records"),
    });
    Some(format!("The replicas first differ at index {}: {}, and {}.", first.0, first.1, second.1))
}
