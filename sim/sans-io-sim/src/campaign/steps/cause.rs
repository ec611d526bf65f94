//! Summarizes the system's side of a failure: lost data, disk errors, crashes, changes of the top role,
//! late messages and diverging replicas.

use super::analysis::{Analysis, disk_event, lasts};
use super::format::{TEXT_MAX, duration, seconds, shorten};
use crate::fault::Fault;
use crate::host::Node;
use crate::machine::{Event, Machine, Stimulus};
use crate::time::Instant;
use crate::world::StopReason;
use std::collections::BTreeMap;

/// The maximum number of sentences of one kind, and of items in one sentence.
const SENTENCES_MAX: usize = 3;
const ITEMS_MAX: usize = 5;

/// The facts about a failure that are most likely its cause, one in each sentence.
pub(in crate::campaign) fn cause<M: Machine>(run: &Analysis<'_, M>) -> Vec<String> {
    let mut sentences = disk_errors(run);
    let losses = data_losses(run);
    sentences.extend_from_slice(&losses[losses.len().saturating_sub(SENTENCES_MAX)..]);
    sentences.extend(crashes(run));
    sentences.extend(other_faults(run));
    sentences.extend(role_changes(run));
    sentences.extend(late_message(run));
    sentences.extend(divergence(run));
    if !run.records.iter().any(|record| matches!(record.what, Event::FaultBegan { .. })) {
        sentences.insert(0, "The failure needs no fault.".to_owned());
    }
    sentences
}

/// The events up to the violation, with their indexes and times.
fn events<'a, M: Machine>(run: &Analysis<'a, M>) -> impl Iterator<Item = (usize, Instant, &'a Event<M>)> {
    let records = &run.records[..run.records.partition_point(|record| record.at <= run.seen_at)];
    records.iter().enumerate().map(|(index, record)| (index, record.at, &record.what))
}

/// Joins the last items, and says how many earlier ones there are.
fn list(items: &[String], separator: &str) -> String {
    let skipped = items.len().saturating_sub(ITEMS_MAX);
    let note = if skipped > 0 { format!("({skipped} earlier){separator}") } else { String::new() };
    note + &items[skipped..].join(separator)
}

/// The first failed disk call of each node, and the node's reaction.
fn disk_errors<M: Machine>(run: &Analysis<'_, M>) -> Vec<String> {
    let mut first = BTreeMap::new();
    for (index, event) in run.outcome.trace.iter().enumerate() {
        if matches!(event.kind, "sync failed" | "write failed") && event.at <= run.seen_at {
            first.entry(event.numbers[0]).or_insert((index, event));
        }
    }
    let sentences = first.into_iter().take(SENTENCES_MAX).map(|(node, (index, event))| {
        // The error of an asynchronous sync reaches the node only in its next invocation.
        let own = run.invocations_of(Node(node as usize)).iter().map(|call| &run.outcome.invocations[*call]);
        let previous = run.invocation_of_trace(index).map(|call| &run.outcome.invocations[call]);
        let next = own.into_iter().find(|call| call.trace_len > index && call.stimulus == Stimulus::SyncDone);
        let exits = previous.is_some_and(|call| call.state.is_none())
            || next.is_some_and(|call| call.state.is_none());
        let error = disk_event(event).unwrap_or_default().replacen("fails", "failed", 1);
        let reaction = if exits { "exited" } else { "kept running" };
        format!("At {} node {node} {error}, and {reaction}.", seconds(event.at))
    });
    sentences.collect()
}

/// The changes that each power loss undid, and the last message of the node before it.
fn data_losses<M: Machine>(run: &Analysis<'_, M>) -> Vec<String> {
    let sentences = events(run).filter_map(|(index, at, event)| {
        let Event::Down { node, .. } = event else { return None };
        let losses = losses_after(run, index);
        if losses.is_empty() {
            return None;
        }
        let mut sentence =
            format!("The power loss of node {node} at {} {}.", seconds(at), list(&losses, " and "));
        if let Some(number) = run.sent_before_crash(index).first() {
            let message = &run.messages[number];
            let age = duration(at.saturating_since(message.sent_at));
            sentence += &format!(" {age} earlier it had sent to node {}: {}", message.to, message.text);
        }
        Some(sentence)
    });
    sentences.collect()
}

fn losses_after<M: Machine>(run: &Analysis<'_, M>, down: usize) -> Vec<String> {
    let losses = run.records[down + 1..].iter().map_while(|record| match &record.what {
        Event::DataLost { loss, .. } => Some(loss.to_string()),
        _ => None,
    });
    losses.collect()
}

/// The crashes and restarts, and their position relative to the conflicting requests.
fn crashes<M: Machine>(run: &Analysis<'_, M>) -> Option<String> {
    let (mut items, mut times) = (Vec::new(), Vec::new());
    for (index, at, event) in events(run) {
        let Event::Down { node, why } = event else { continue };
        let verb = match why {
            StopReason::Killed => "was killed",
            StopReason::PowerLost => "lost power",
            StopReason::Halted(_) => "exited with an error",
            StopReason::Stopped => "shut down",
            StopReason::Panicked(_) => continue,
        };
        let next = events(run).skip(index + 1).find(|(_, _, later)| {
            matches!(later, Event::Up { node: of } | Event::Down { node: of, .. } if of == node)
        });
        let end = match next {
            Some((_, up, Event::Up { .. })) => {
                format!("restarted {} later", duration(up.saturating_since(at)))
            }
            Some(_) => "did not complete its next start".to_owned(),
            None => "stayed down".to_owned(),
        };
        let site = run.crash_site(index);
        let site = site.strip_prefix(", ").map(|site| format!(" ({site})")).unwrap_or_default();
        items.push(format!("node {node} {verb} at {}{site} and {end}", seconds(at)));
        times.push(at);
        // A node that never recovers fails in the same way many times.
        if items.len() == ITEMS_MAX
            && matches!(why, StopReason::Halted(_))
            && !matches!(next, Some((_, _, Event::Up { .. })))
        {
            break;
        }
    }
    let heading =
        between_requests(run, &times).map_or_else(|| "Crashes:".to_owned(), |between| format!("{between},"));
    (!items.is_empty()).then(|| format!("{heading} {}.", list(&items, "; ")))
}

/// `Between request 3 and request 7`, if all `times` are between the first and the last named request.
fn between_requests<M: Machine>(run: &Analysis<'_, M>, times: &[Instant]) -> Option<String> {
    let (first, last) = (run.violation.requests.first()?, run.violation.requests.last()?);
    let asked_at = run.records.iter().find(|record| record.what.request() == Some(*first))?.at;
    (first != last && times.iter().all(|at| *at >= asked_at)).then(|| format!("Between {first} and {last}"))
}

/// The faults that neither crash a node nor cause a disk error.
fn other_faults<M: Machine>(run: &Analysis<'_, M>) -> Option<String> {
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

/// The nodes that gained the top role, and whether several nodes have it at the violation.
fn role_changes<M: Machine>(run: &Analysis<'_, M>) -> Option<String> {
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

/// The latest message that was held up and then led to the violation.
fn late_message<M: Machine>(run: &Analysis<'_, M>) -> Option<String> {
    let answers = run.violation.requests.iter().filter_map(|id| Some(run.answers.get(id)?.1));
    let records = run.divergence().into_iter().flatten().chain(run.quoted_logs());
    let ends = answers.chain(records.filter_map(|index| run.invocation_of_record(index)));
    let chains = ends.chain(run.violating_invocation()).flat_map(|end| {
        std::iter::successors(Some(end), |index| Some(run.handled(*index)?.sent_by)).take(2 * ITEMS_MAX)
    });
    let index = chains.filter(|index| run.notable_delay(*index).is_some()).max()?;
    let (message, delay) = (run.handled(index)?, duration(run.notable_delay(index)?));
    let (from, to, at) = (message.from, message.to, seconds(run.outcome.invocations[index].at));
    Some(format!(
        "At {at} node {to} acted on a message that node {from} had sent {delay} earlier: {}",
        message.text
    ))
}

fn divergence<M: Machine>(run: &Analysis<'_, M>) -> Option<String> {
    let [first, second] = run.divergence()?.map(|index| match &run.records[index].what {
        Event::Applied { node, index: log_index, entry } => {
            let (entry, at) = (shorten(entry, TEXT_MAX), seconds(run.records[index].at));
            (*log_index, format!("node {node} applied {entry} at {at}"))
        }
        _ => unreachable!("a divergence consists of `Applied` records"),
    });
    Some(format!("The replicas first differ at index {}: {}, and {}.", first.0, first.1, second.1))
}
