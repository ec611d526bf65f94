//! Converts a simulated run into a [`Timeline`], the data of an HTML sequence diagram.

use super::steps::{FailureAnalysis, FailureStep, StepSource, disk_event};
use crate::fault::FaultId;
use crate::host::Node;
use crate::machine::{Event, Machine, Operation, RequestId, RunOutcome};
use crate::timeline::{
    CausalEvent, MessageArrow, StateUpdate, Timeline, TimelineAnnotations, TimelineLane, TimelineMark,
    TimelineSpan,
};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of messages, of routine events and of state changes on a timeline page. The latest ones
/// are kept, and so are all events that the failure report lists as steps.
const ITEMS_MAX: usize = 10_000;
/// The maximum length of a label on the timeline page, in characters.
const LABEL_MAX: usize = 200;
/// The maximum length of an event's description or of a state field's value, in characters.
const DETAIL_MAX: usize = 2_000;

/// Draws a failing run. The caller adds the title and the replay command.
pub(super) fn timeline<M: Machine>(
    run: &FailureAnalysis<'_, M>,
    nodes: usize,
    steps: &[FailureStep],
    verdict: String,
    explanation: &[String],
) -> Timeline {
    let (outcome, violation) = (run.outcome, run.violation);
    let operations = outcome.history.operations();
    let clients: BTreeSet<usize> = operations.iter().map(|operation| operation.client).collect();
    let drawing = TimelineBuilder { run, outcome, steps, operations, clients: clients.into_iter().collect() };
    let mut annotations =
        TimelineAnnotations { explanation: explanation.to_vec(), ..TimelineAnnotations::default() };
    let notes = &mut annotations.notes;

    let mut arrows = drawing.messages();
    notes.extend(keep_latest(&mut arrows, "messages between nodes", |arrow| arrow.cause.is_none()));
    for (id, arrow) in drawing.requests() {
        if violation.requests.contains(&id) {
            annotations.guilty_arrows.push(arrows.len());
        }
        arrows.push(arrow);
    }

    let mut marks = drawing.marks();
    let is_routine = |mark: &TimelineMark| mark.cause.is_none() && matches!(mark.kind, "disk" | "event");
    notes.extend(keep_latest(&mut marks, "syncs, log lines and applied entries", is_routine));
    annotations.states = drawing.states(notes);

    let (mut spans, seen_us) = (drawing.spans(), run.seen_at.as_micros());
    let (kind, label, detail) = ("violation", verdict.clone(), violation.message.clone());
    match drawing.locate() {
        Some((lane, at_us)) => marks.push(TimelineMark { lane, at_us, kind, label, detail, cause: None }),
        None => {
            spans.push(TimelineSpan {
                lanes: Vec::new(),
                from_us: seen_us,
                until_us: seen_us,
                kind,
                label,
                detail,
            });
        }
    }

    let clients = drawing
        .clients
        .iter()
        .map(|client| TimelineLane { name: format!("client {client}"), kind: "client" });
    let name = |node: usize| match outcome.host_names.get(node) {
        Some(host) => format!("node {node}: {host}"),
        None => format!("node {node}"),
    };
    let nodes = (0..nodes).map(|node| TimelineLane { name: name(node), kind: "node" });
    let cause = |step: &FailureStep| CausalEvent { at_us: step.at.as_micros(), text: step.text.clone() };
    Timeline {
        verdict,
        reason: violation.message.clone(),
        until_us: outcome.end.as_micros(),
        lanes: clients.chain(nodes).collect(),
        spans,
        arrows,
        marks,
        causes: steps.iter().map(cause).collect(),
        annotations,
        ..Timeline::default()
    }
}

struct TimelineBuilder<'a, M: Machine> {
    run: &'a FailureAnalysis<'a, M>,
    outcome: &'a RunOutcome<M>,
    steps: &'a [FailureStep],
    operations: Vec<Operation<'a, M>>,
    /// The clients that send a request, sorted. In the diagram, their columns precede those of the nodes.
    clients: Vec<usize>,
}

/// Identifies a period on the timeline (a fault, a downtime or a role) that has not ended yet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum OpenSpan {
    Fault(FaultId),
    Down(Node),
    Role(Node),
}

impl<M: Machine> TimelineBuilder<'_, M> {
    fn lane(&self, node: Node) -> usize {
        self.clients.len() + node.0
    }

    /// The diagram column (lane) of a node, given the node's number in a trace event.
    fn traced_lane(&self, node: u64) -> usize {
        self.lane(Node(usize::try_from(node).expect("the number was a node's index")))
    }

    fn client_lane(&self, client: usize) -> usize {
        self.clients.binary_search(&client).expect("every client of an operation has a lane")
    }

    /// Finds `source`, a history record or a message, in the failure report's list of events, and returns its
    /// index. If both the sending and the handling of a message are listed, returns the handling.
    fn step(&self, source: StepSource) -> Option<usize> {
        self.steps.iter().rposition(|step| step.of == source)
    }

    /// The messages between nodes.
    fn messages(&self) -> Vec<MessageArrow> {
        let mut arrows: BTreeMap<u64, MessageArrow> = BTreeMap::new();
        for event in &self.outcome.trace {
            match (event.kind, &event.numbers[..]) {
                ("send", &[from, to, number]) => {
                    let (from, to) = (self.traced_lane(from), self.traced_lane(to));
                    let arrow = arrow(from, to, event.at.as_micros(), &String::from_utf8_lossy(&event.bytes));
                    arrows.insert(
                        number,
                        MessageArrow { cause: self.step(StepSource::Message(number)), ..arrow },
                    );
                }
                ("arrive", [_, _, number]) => {
                    if let Some(arrow) = arrows.get_mut(number) {
                        arrow.arrived_us.get_or_insert(event.at.as_micros());
                    }
                }
                _ => {}
            }
        }
        arrows.into_values().collect()
    }

    /// The requests and their answers, including answers that did not reach the client in time.
    fn requests(&self) -> Vec<(RequestId, MessageArrow)> {
        let mut traced = BTreeMap::new();
        for event in &self.outcome.trace {
            if let ("asked" | "answer", &[_, id]) = (event.kind, &event.numbers[..]) {
                traced.entry((event.kind, id)).or_insert(event);
            }
        }
        let mut steps = BTreeMap::new();
        for (index, record) in self.outcome.history.records.iter().enumerate() {
            match record.what {
                Event::Asked { id, .. } => steps.insert(("asked", id), self.step(StepSource::Record(index))),
                Event::Answered { id, .. } => {
                    steps.insert(("answer", id), self.step(StepSource::Record(index)))
                }
                _ => None,
            };
        }
        let mut arrows = Vec::new();
        for operation in &self.operations {
            let (id, client, node) =
                (operation.id, self.client_lane(operation.client), self.lane(operation.node));
            let at_node = |kind| traced.get(&(kind, u64::from(id.0)));
            let cause = |kind| steps.get(&(kind, id)).copied().flatten();
            let request = format!("{:?}", operation.request);
            let arrived_us = at_node("asked").map(|event| event.at.as_micros());
            let ask = arrow(client, node, operation.asked_at.as_micros(), &format!("{request} ({id})"));
            arrows.push((id, MessageArrow { arrived_us, cause: cause("asked"), ..ask }));
            if let Some(sent) = at_node("answer") {
                let text = format!("{request} → {} ({id})", String::from_utf8_lossy(&sent.bytes));
                let arrived_us = operation.answer.map(|(at, _)| at.as_micros());
                let answer = arrow(node, client, sent.at.as_micros(), &text);
                arrows.push((id, MessageArrow { arrived_us, cause: cause("answer"), ..answer }));
            }
        }
        arrows
    }

    /// Builds the diagram's time spans: active faults, node downtimes and node roles.
    fn spans(&self) -> Vec<TimelineSpan> {
        let mut spans: Vec<TimelineSpan> = Vec::new();
        let mut open: BTreeMap<OpenSpan, usize> = BTreeMap::new();
        for record in &self.outcome.history.records {
            let (ended, started) = match &record.what {
                Event::FaultBegan { id, fault } => {
                    (None, Some((OpenSpan::Fault(*id), "fault", fault.nodes(), fault.name())))
                }
                Event::FaultEnded { id } => (Some(OpenSpan::Fault(*id)), None),
                Event::Down { node, .. } => {
                    (Some(OpenSpan::Role(*node)), Some((OpenSpan::Down(*node), "down", vec![*node], "down")))
                }
                Event::Up { node } => (Some(OpenSpan::Down(*node)), None),
                Event::Role { node, role } => {
                    let key = OpenSpan::Role(*node);
                    (Some(key), (!role.is_empty()).then(|| (key, "role", vec![*node], *role)))
                }
                _ => continue,
            };
            let from_us = record.at.as_micros();
            // A node whose restart fails goes down again without having been up.
            for key in ended.into_iter().chain(started.as_ref().map(|(key, ..)| *key)) {
                if let Some(index) = open.remove(&key) {
                    spans[index].until_us = from_us;
                }
            }
            if let Some((key, kind, nodes, label)) = started {
                open.insert(key, spans.len());
                let lanes: BTreeSet<usize> = nodes.into_iter().map(|node| self.lane(node)).collect();
                spans.push(TimelineSpan {
                    lanes: lanes.into_iter().collect(),
                    from_us,
                    until_us: self.outcome.end.as_micros(),
                    kind,
                    label: label.to_owned(),
                    detail: shorten(&record.what.to_string(), DETAIL_MAX),
                });
            }
        }
        spans
    }

    /// Builds the diagram's marks, sorted by time: events of a single node or client, including disk syncs.
    fn marks(&self) -> Vec<TimelineMark> {
        let divergence = self.run.divergence();
        let clients: BTreeMap<RequestId, usize> =
            self.operations.iter().map(|operation| (operation.id, operation.client)).collect();
        let mut faults = BTreeMap::new();
        let mut marks = Vec::new();
        for (index, record) in self.outcome.history.records.iter().enumerate() {
            let (lane, kind, label) = match &record.what {
                Event::FaultBegan { id, fault } => {
                    let lane = self.lane(fault.nodes().first().copied().unwrap_or(Node(0)));
                    faults.insert(*id, (lane, fault.name()));
                    (lane, "fault", self.run.describe_record(index))
                }
                Event::FaultEnded { id } => {
                    let Some((lane, name)) = faults.get(id) else { continue };
                    (*lane, "end", format!("{id} ends ({name})"))
                }
                Event::Down { node, .. } => (self.lane(*node), "down", self.run.describe_record(index)),
                Event::Up { node } => (self.lane(*node), "end", self.run.describe_record(index)),
                Event::DataLost { node, loss } => (self.lane(*node), "loss", format!("power loss {loss}")),
                Event::Role { role: "", .. } => continue,
                Event::Role { node, role } => {
                    let leads = Some(*role) == self.run.top_role;
                    (self.lane(*node), if leads { "leader" } else { "role" }, format!("becomes {role}"))
                }
                Event::Applied { node, index: position, entry } => {
                    let kind = if divergence.is_some_and(|pair| pair.contains(&index)) {
                        "diverged"
                    } else {
                        "event"
                    };
                    (self.lane(*node), kind, format!("applies index {position}: {entry}"))
                }
                Event::Told { node, words } => (self.lane(*node), "event", words.clone()),
                Event::Marker { node, name } => (self.lane(*node), "event", format!("reaches \"{name}\"")),
                Event::Link { node, peer, up } => {
                    let state = if *up { "up" } else { "down" };
                    (self.lane(*node), "event", format!("link to node {peer} is {state}"))
                }
                Event::GivenUp { id } => (self.client_lane(clients[id]), "event", record.what.to_string()),
                Event::Asked { .. } | Event::Answered { .. } | Event::Healed => continue,
            };
            marks.push(TimelineMark {
                lane,
                at_us: record.at.as_micros(),
                kind,
                label: shorten(&label, LABEL_MAX),
                detail: shorten(&record.what.to_string(), DETAIL_MAX),
                cause: self.step(StepSource::Record(index)),
            });
        }
        marks.extend(self.syncs());
        marks.sort_by_key(|mark| mark.at_us);
        marks
    }

    /// Builds a mark in the diagram for each completed fsync and each disk error.
    fn syncs(&self) -> impl Iterator<Item = TimelineMark> {
        self.outcome.trace.iter().filter_map(|event| {
            let (kind, node) = match (event.kind, &event.numbers[..]) {
                ("synced", &[node]) => ("disk", node),
                ("sync failed" | "write failed", &[node]) => ("disk-error", node),
                _ => return None,
            };
            let action = disk_event(event)?;
            let text = format!("node {node} {action}");
            let is_step =
                |step: &FailureStep| step.of == StepSource::Sync && step.at == event.at && step.text == text;
            let (label, detail) = (shorten(&action, LABEL_MAX), shorten(&text, DETAIL_MAX));
            let cause = self.steps.iter().position(is_step);
            Some(TimelineMark {
                lane: self.traced_lane(node),
                at_us: event.at.as_micros(),
                kind,
                label,
                detail,
                cause,
            })
        })
    }

    /// Lists the changes of each node's state. The state after a restart is compared with the state before.
    fn states(&self, notes: &mut Vec<String>) -> Vec<StateUpdate> {
        let states = self.outcome.states.iter();
        let mut states: Vec<_> =
            states.filter_map(|change| Some((change.at, change.node, change.fields.as_deref()?))).collect();
        // The page omits early states and shows later ones as diffs, so keep each node's last state before
        // the cutoff as the base of those diffs.
        let omitted = &states[..states.len().saturating_sub(ITEMS_MAX)];
        let bases: BTreeMap<Node, _> = omitted.iter().map(|(at, node, _)| (*node, *at)).collect();
        notes.extend(keep_latest(&mut states, "state changes", |(at, node, _)| bases.get(node) != Some(at)));
        let mut latest = BTreeMap::new();
        let mut updates = Vec::new();
        for (at, node, fields) in states {
            let before = latest.insert(node, fields).unwrap_or_default();
            let changed = fields.iter().filter(|field| !before.contains(field));
            let changed = changed.map(|(name, value)| ((*name).to_owned(), Some(shorten(value, DETAIL_MAX))));
            let removed = before.iter().filter(|(name, _)| fields.iter().all(|(other, _)| other != name));
            let fields: Vec<_> = changed.chain(removed.map(|(name, _)| ((*name).to_owned(), None))).collect();
            if !fields.is_empty() {
                updates.push(StateUpdate { lane: self.lane(node), at_us: at.as_micros(), fields });
            }
        }
        updates
    }

    /// The diagram column and the time at which to draw the violation. `None` if the violation cannot be
    /// attributed to a node or a client.
    fn locate(&self) -> Option<(usize, u64)> {
        let violation = self.run.violation;
        let at_end = |node: Node| (self.lane(node), self.outcome.end.as_micros());
        let node = violation.nodes.last().copied().map(at_end);
        let request = violation.requests.last().and_then(|id| {
            let operation = self.operations.iter().find(|operation| operation.id == *id)?;
            let at = operation.answer.map_or(operation.asked_at, |(at, _)| at);
            Some((self.client_lane(operation.client), at.as_micros()))
        });
        if self.outcome.finding.is_none() {
            return request.or(node);
        }
        let last_step = self.run.violating_invocation().map(|index| self.outcome.invocations[index].node);
        node.or(request).or(last_step.map(at_end))
    }
}

fn arrow(from: usize, to: usize, sent_us: u64, text: &str) -> MessageArrow {
    let (label, detail) = (shorten(text, LABEL_MAX), shorten(text, DETAIL_MAX));
    MessageArrow { from, to, sent_us, arrived_us: None, label, detail, cause: None }
}

/// Removes the middle of a text longer than `max` characters. The end is kept because replicas' logs tend to
/// differ there.
fn shorten(text: &str, max: usize) -> String {
    let length = text.chars().count();
    if length <= max {
        return text.to_owned();
    }
    text.chars().take(max / 2).chain(['…']).chain(text.chars().skip(length - max / 2)).collect()
}

/// Keeps only the latest [`ITEMS_MAX`] of the optional items. Returns a note that says how many were dropped.
fn keep_latest<T>(items: &mut Vec<T>, name: &str, is_optional: impl Fn(&T) -> bool) -> Option<String> {
    let excess = items.iter().filter(|item| is_optional(item)).count().saturating_sub(ITEMS_MAX);
    let mut removed = 0;
    items.retain(|item| {
        let remove = removed < excess && is_optional(item);
        removed += usize::from(remove);
        !remove
    });
    (excess > 0).then(|| format!("This page omits the first {excess} {name}."))
}

#[cfg(test)]
mod tests {
    use super::{ITEMS_MAX, keep_latest, shorten};

    #[test]
    fn long_text_keeps_both_ends() {
        assert_eq!(shorten("äbcd", 4), "äbcd");
        assert_eq!(shorten("äbcdeö", 4), "äb…eö");
    }

    #[test]
    fn a_long_run_keeps_its_steps_and_its_end() {
        let mut items: Vec<usize> = (0..ITEMS_MAX + 4).collect();
        let note = keep_latest(&mut items, "messages", |item| *item != 1);
        assert_eq!(note.as_deref(), Some("This page omits the first 3 messages."));
        assert_eq!((&items[..3], items.last()), (&[1, 4, 5][..], Some(&(ITEMS_MAX + 3))));
        assert_eq!(keep_latest(&mut items, "messages", |item| *item != 1), None);
    }
}
