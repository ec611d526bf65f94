//! Cross-references the events of a failing run: each output with the call into a node (*invocation*) that
//! produced it, and each message with the call that handled it.

use super::format::{self, TEXT_MAX, duration, shorten};
use super::trigger;
use crate::fault::{Fault, FaultId, FaultTrigger, PointKind, RestartPolicy, ScheduledFault};
use crate::host::Node;
use crate::machine::{
    Event, InvocationCause, Machine, Record, RequestId, RunOutcome, StateFields, Violation,
};
use crate::time::{Duration, Instant};
use crate::world::{StopReason, TraceEvent};
use std::collections::BTreeMap;

/// A message that is in transit for longer than this counts as delayed by a fault.
const DELAY_NOTABLE: Duration = Duration::from_millis(25);

/// A failing run with cross-references between its events. An invocation (one call into a node) is identified
/// by its index in [`RunOutcome::invocations`], and a record by its index in the history.
pub(in crate::campaign) struct FailureAnalysis<'a, M: Machine> {
    pub(in crate::campaign) outcome: &'a RunOutcome<M>,
    pub(in crate::campaign) records: &'a [Record<M>],
    pub(in crate::campaign) violation: &'a Violation,
    pub(super) faults: &'a [ScheduledFault],
    /// The time at which the violation became visible.
    pub(in crate::campaign) seen_at: Instant,
    pub(in crate::campaign) messages: BTreeMap<u64, PeerMessage>,
    /// For each request, when its node answered, and the index of the call into the node that answered.
    pub(super) answers: BTreeMap<RequestId, (Instant, usize)>,
    /// The highest role, such as `"leader"`: the role that is the most role changes away from a node's
    /// initial role.
    pub(in crate::campaign) top_role: Option<&'static str>,
    /// For each node, the indexes of the calls into that node.
    by_node: BTreeMap<Node, Vec<usize>>,
}

/// A message between nodes.
pub(in crate::campaign) struct PeerMessage {
    pub(super) from: Node,
    pub(super) to: Node,
    pub(super) text: String,
    pub(super) sent_at: Instant,
    pub(super) sent_by: usize,
    /// The index of the first call into the receiving node that handled this message.
    pub(super) handled_by: Option<usize>,
}

impl<'a, M: Machine> FailureAnalysis<'a, M> {
    pub(in crate::campaign) fn new(
        outcome: &'a RunOutcome<M>,
        violation: &'a Violation,
        faults: &'a [ScheduledFault],
    ) -> Self {
        let records = &outcome.history.records[..];
        let mut analysis = FailureAnalysis {
            outcome,
            records,
            violation,
            faults,
            seen_at: outcome.end,
            messages: BTreeMap::new(),
            answers: BTreeMap::new(),
            top_role: top_role(records),
            by_node: BTreeMap::new(),
        };
        for (index, invocation) in outcome.invocations.iter().enumerate() {
            analysis.by_node.entry(invocation.node).or_default().push(index);
        }
        for (index, event) in outcome.trace.iter().enumerate() {
            match (event.kind, &event.numbers[..], analysis.invocation_of_trace(index)) {
                ("send", &[from, to, number], Some(sent_by)) => {
                    let (from, to) = (Node(from as usize), Node(to as usize));
                    let text = shorten(&String::from_utf8_lossy(&event.bytes), TEXT_MAX);
                    let message =
                        PeerMessage { from, to, text, sent_at: event.at, sent_by, handled_by: None };
                    analysis.messages.insert(number, message);
                }
                ("answer", &[_, id], Some(invocation)) => {
                    analysis.answers.insert(RequestId(id as u32), (event.at, invocation));
                }
                _ => {}
            }
        }
        for (index, invocation) in outcome.invocations.iter().enumerate() {
            if let InvocationCause::Message(number) = invocation.stimulus
                && let Some(message) = analysis.messages.get_mut(&number)
            {
                message.handled_by.get_or_insert(index);
            }
        }
        if outcome.finding.is_none() {
            let is_named = |id| violation.requests.contains(&id);
            let last_named = records.iter().rfind(|record| record.what.request().is_some_and(is_named));
            let quoted = || analysis.quoted_logs().into_iter().max().map(|index| &records[index]);
            let named_at = last_named.or_else(quoted).map_or(outcome.end, |record| record.at);
            // Shrinking leaves only faults that the violation needs. If one follows the requests that the
            // violation names, explain the whole run: a check may name only the write that a later power loss
            // undid.
            let is_later_fault =
                |record: &Record<M>| record.at > named_at && matches!(record.what, Event::FaultBegan { .. });
            analysis.seen_at = if records.iter().any(is_later_fault) { outcome.end } else { named_at };
        }
        analysis
    }

    /// The call into a node that produced the trace event at `index`, if the event is an output of a node.
    pub(in crate::campaign) fn invocation_of_trace(&self, index: usize) -> Option<usize> {
        let event = &self.outcome.trace[index];
        if !matches!(event.kind, "send" | "answer" | "synced" | "sync failed" | "write failed") {
            return None;
        }
        let own = self.invocations_of(Node(*event.numbers.first()? as usize));
        own[..own.partition_point(|other| self.outcome.invocations[*other].trace_len <= index)]
            .last()
            .copied()
    }

    /// The call into a node that produced the history record at `index`, if the record is a node's output.
    pub(in crate::campaign) fn invocation_of_record(&self, index: usize) -> Option<usize> {
        match self.records[index].what {
            Event::Told { node, .. }
            | Event::Up { node }
            | Event::Role { node, .. }
            | Event::Marker { node, .. }
            | Event::Applied { node, .. } => self.invocation_before(node, index),
            _ => None,
        }
    }

    /// The index of the last call into `node` before the history record at `index`.
    pub(super) fn invocation_before(&self, node: Node, index: usize) -> Option<usize> {
        let own = self.invocations_of(node);
        let count = own.partition_point(|other| self.outcome.invocations[*other].history_len <= index);
        own[..count].last().copied()
    }

    pub(super) fn invocations_of(&self, node: Node) -> &[usize] {
        self.by_node.get(&node).map_or(&[], Vec::as_slice)
    }

    /// A node's state fields before and after the call into it at `index`. The old fields are those after the
    /// node's previous successful call, which may precede a restart.
    pub(in crate::campaign) fn fields_around(
        &self,
        index: usize,
    ) -> (Option<&'a StateFields>, Option<&'a StateFields>) {
        let fields = |index: usize| self.outcome.invocations[index].state.as_ref().map(|state| &*state.1);
        let own = self.invocations_of(self.outcome.invocations[index].node);
        let earlier = &own[..own.partition_point(|other| *other < index)];
        (earlier.iter().rev().find_map(|other| fields(*other)), fields(index))
    }

    /// Formats the state changes of one call into a node, as in `term: 1 -> 2; vote: none -> node 1`.
    pub(super) fn changes(&self, index: usize) -> String {
        let (Some(old), Some(new)) = self.fields_around(index) else { return String::new() };
        let changes = format::differences(old, new).into_iter();
        changes.map(|(name, old, new)| format::change(name, old, new)).collect::<Vec<_>>().join("; ")
    }

    /// Describes the input (message, request, timer, ...) that the call into a node at `index` handled.
    pub(in crate::campaign) fn describe_invocation(&self, index: usize) -> String {
        let invocation = &self.outcome.invocations[index];
        let node = invocation.node;
        match invocation.stimulus {
            InvocationCause::Open if self.invocations_of(node)[0] == index => format!("node {node} starts"),
            InvocationCause::Open => format!("node {node} restarts"),
            InvocationCause::Request(id) => format!("node {node} handles {id}"),
            InvocationCause::Message(number) => {
                let PeerMessage { from, text, .. } = &self.messages[&number];
                let age = self.notable_delay(index).map(|age| format!(" (sent {} earlier)", duration(age)));
                format!("node {node} receives from node {from}{}: {text}", age.unwrap_or_default())
            }
            InvocationCause::LinkUp(peer) => format!("node {node} has a link to node {peer}"),
            InvocationCause::LinkDown(peer) => format!("node {node} loses its link to node {peer}"),
            // Under turmoil, the cause may also be a completed connect, or free space in a socket.
            InvocationCause::Timer if !self.outcome.host_names.is_empty() => {
                format!("a task of node {node} wakes")
            }
            InvocationCause::Timer => format!("the timer of node {node} expires"),
            InvocationCause::NamedTimer(ref name) => {
                format!("the timer \"{}\" of node {node} expires", shorten(name, TEXT_MAX))
            }
            InvocationCause::SyncDone => format!("a sync of node {node} completes"),
            InvocationCause::Shutdown => format!("node {node} begins to shut down"),
        }
    }

    /// The message that the call into a node at `index` handled, if its input was a message.
    pub(super) fn handled(&self, index: usize) -> Option<&PeerMessage> {
        let InvocationCause::Message(number) = self.outcome.invocations[index].stimulus else { return None };
        self.messages.get(&number)
    }

    /// The transit time of the message that the call at `index` handled, if it exceeds [`DELAY_NOTABLE`].
    pub(super) fn notable_delay(&self, index: usize) -> Option<Duration> {
        let age = self.outcome.invocations[index].at.saturating_since(self.handled(index)?.sent_at);
        (age > DELAY_NOTABLE).then_some(age)
    }

    /// Describes the history record at `index`. For a fault, includes its duration and its triggering event.
    pub(in crate::campaign) fn describe_record(&self, index: usize) -> String {
        match &self.records[index].what {
            Event::FaultBegan { id, fault } => {
                let length = self.fault_end(index).filter(|_| lasts(fault));
                let length = length.map(|end| duration(end.saturating_since(self.records[index].at)));
                let length = length.map(|length| format!(" ({length})")).unwrap_or_default();
                format!("fault {id}{length}: {fault}{}", self.trigger_site(*id, fault))
            }
            Event::Down { node, why: why @ (StopReason::Killed | StopReason::PowerLost) } => {
                let verb = if *why == StopReason::Killed { "is killed" } else { "loses power" };
                format!("node {node} {verb}{}", self.crash_site(index))
            }
            Event::Down { node, why } => shorten(&format!("node {node} {why}"), 2 * TEXT_MAX),
            Event::Up { node } if self.is_restart(index) => format!("node {node} restarts"),
            other => shorten(&other.to_string(), 2 * TEXT_MAX),
        }
    }

    /// Whether the `Up` record at `index` is a restart of its node rather than the first start.
    pub(super) fn is_restart(&self, index: usize) -> bool {
        let Some(open) = self.invocation_of_record(index) else { return false };
        self.invocations_of(self.outcome.invocations[open].node)[0] != open
    }

    /// The end of the fault that starts with the record at `index`.
    pub(super) fn fault_end(&self, index: usize) -> Option<Instant> {
        let Event::FaultBegan { id, .. } = self.records[index].what else { return None };
        let is_end = |record: &&Record<M>| matches!(record.what, Event::FaultEnded { id: of } if of == id);
        self.records[index..].iter().find(is_end).map(|record| record.at)
    }

    /// The fault that directly brought down the node of the `Down` record at `index`.
    pub(in crate::campaign) fn crashing_fault(&self, index: usize) -> Option<(FaultId, &'a Fault)> {
        let Event::Down { node, .. } = self.records[index].what else { return None };
        // Also look at the next record: a fault that interrupts a node's recovery is recorded after the
        // crash.
        let next =
            self.records[index + 1..].iter().find(|record| !matches!(record.what, Event::DataLost { .. }));
        let neighbours = self.records[..index].last().into_iter().chain(next);
        neighbours.filter(|record| record.at == self.records[index].at).find_map(|record| {
            match &record.what {
                Event::FaultBegan { id, fault }
                    if fault.node() == Some(node) && fault.effects().down.is_some() =>
                {
                    Some((*id, fault))
                }
                _ => None,
            }
        })
    }

    /// Describes what the node was doing when it crashed (the `Down` record at `index`), as in
    /// `, just before node 1 syncs 'log'`. Empty if unknown.
    pub(super) fn crash_site(&self, index: usize) -> String {
        if let Some((id, fault)) = self.crashing_fault(index) {
            return self.trigger_site(id, fault);
        }
        // A crash without a fault record happened inside a call into the node, at its last injection point.
        let Event::Down { node, why: StopReason::Killed | StopReason::PowerLost } = self.records[index].what
        else {
            return String::new();
        };
        let Some(call) = self.invocation_before(node, index) else { return String::new() };
        let call = &self.outcome.invocations[call];
        let in_call = self.outcome.points.iter().filter(|(at, point)| *at == call.at && point.node == node);
        let last = in_call.take_while(|(_, point)| point.kind != PointKind::Stop).last();
        let last = last.filter(|_| call.state.is_none());
        last.map(|(_, point)| format!(", {}", trigger::interruption(point))).unwrap_or_default()
    }

    /// Describes the event that triggered a fault, after a leading comma. Empty if the fault had a fixed
    /// start time.
    fn trigger_site(&self, id: FaultId, fault: &Fault) -> String {
        let scheduled = self.faults.iter().find(|scheduled| scheduled.id == id);
        let Some(ScheduledFault { trigger: FaultTrigger::On(trigger), .. }) = scheduled else {
            return String::new();
        };
        let point = trigger::fired(trigger, &self.outcome.points).map(|index| &self.outcome.points[index].1);
        point.map(|point| format!(", {}", trigger::describe(trigger, fault, point))).unwrap_or_default()
    }

    /// Guesses which log lines of the nodes the violation's message refers to. For each number in the
    /// message, picks the line that contains it and has the most numbers in common with the message. Empty if
    /// the violation names requests.
    pub(super) fn quoted_logs(&self) -> Vec<usize> {
        if !self.violation.requests.is_empty() || self.outcome.finding.is_some() {
            return Vec::new();
        }
        let wanted = numbers(&self.violation.message);
        let logs = self.records.iter().enumerate().filter_map(|(index, record)| match &record.what {
            Event::Told { words, .. } => Some((index, numbers(words))),
            _ => None,
        });
        let logs: Vec<(usize, Vec<&str>)> = logs.collect();
        // Weight each shared number by its digits, because a long number is less likely to match by accident.
        let weight =
            |own: &[&str]| -> usize { wanted.iter().filter(|n| own.contains(n)).map(|n| n.len()).sum() };
        let best = |number: &&str| {
            let matching = logs.iter().rev().filter(|(_, own)| own.contains(number));
            matching.max_by_key(|(_, own)| weight(own)).map(|(index, _)| *index)
        };
        let mut quoted: Vec<usize> = wanted.iter().filter_map(best).collect();
        quoted.sort_unstable();
        quoted.dedup();
        quoted
    }

    /// The index of the call into a node during which a state invariant was violated or the node panicked.
    pub(in crate::campaign) fn violating_invocation(&self) -> Option<usize> {
        let last = self.outcome.invocations.len().checked_sub(1)?;
        (self.outcome.finding.is_some() && self.outcome.invocations[last].at == self.outcome.end)
            .then_some(last)
    }

    /// The log indexes at which request `id` was applied, each with its first `Applied` record. Entries are
    /// matched by the request's `Debug` text, so the result is empty unless that text starts with a type or
    /// variant name and occurs in no other request.
    pub(super) fn applied_indexes(&self, id: RequestId) -> Vec<(u64, usize)> {
        let operations = self.outcome.history.operations();
        let texts: Vec<_> = operations.iter().map(|it| (it.id, format!("{:?}", it.request))).collect();
        let Some((_, text)) = texts.iter().find(|(of, _)| *of == id) else { return Vec::new() };
        if !text.starts_with(char::is_uppercase)
            || texts.iter().any(|(of, other)| *of != id && other.contains(text))
        {
            return Vec::new();
        }
        let mut first = BTreeMap::new();
        for (place, record) in self.records.iter().enumerate() {
            if let Event::Applied { index, entry, .. } = &record.what
                && entry.contains(text)
            {
                first.entry(*index).or_insert(place);
            }
        }
        first.into_iter().collect()
    }

    /// The first replica divergence: two `Applied` records with the same log index but different entries.
    pub(in crate::campaign) fn divergence(&self) -> Option<[usize; 2]> {
        let mut first = BTreeMap::new();
        self.records.iter().enumerate().find_map(|(place, record)| {
            let Event::Applied { index, entry, .. } = &record.what else { return None };
            let (first_place, first_entry) = *first.entry(*index).or_insert((place, entry));
            (first_entry != entry).then_some([first_place, place])
        })
    }
}

pub(super) fn numbers(text: &str) -> Vec<&str> {
    text.split(|c: char| !c.is_ascii_digit()).filter(|number| !number.is_empty()).collect()
}

/// Describes a completed sync or a failed disk call, as in `fails to sync 'log'`.
pub(in crate::campaign) fn disk_event(event: &TraceEvent) -> Option<String> {
    let verb = match event.kind {
        "synced" => "has synced",
        "sync failed" => "fails to sync",
        "write failed" => "fails to write",
        _ => return None,
    };
    Some(match &*String::from_utf8_lossy(&event.bytes) {
        "." => format!("{verb} its directory"),
        file => format!("{verb} '{}'", shorten(file, TEXT_MAX)),
    })
}

/// Whether a report should show the end of `fault`. False for one-off faults, and for crashes, whose end
/// already shows as a restart.
pub(super) fn lasts(fault: &Fault) -> bool {
    let is_permanent = matches!(
        fault,
        Fault::Reset(..)
            | Fault::WallJump { .. }
            | Fault::FailSync(_)
            | Fault::FailWrite(_)
            | Fault::SmallDisk { .. }
            | Fault::Join(_)
    );
    !is_permanent && fault.effects().back == RestartPolicy::Never
}

fn top_role<M: Machine>(records: &[Record<M>]) -> Option<&'static str> {
    let mut depths: BTreeMap<&'static str, usize> = BTreeMap::new();
    // For each node, when its process started, and how many role changes its role is from an initial role.
    // The start time identifies initial roles, because a node that starts without a role logs no `Role`
    // record.
    let mut current: BTreeMap<Node, (Instant, usize)> = BTreeMap::new();
    for record in records {
        match record.what {
            Event::Up { node } => drop(current.insert(node, (record.at, 0))),
            Event::Role { node, role } => {
                let (started, depth) = current.entry(node).or_default();
                *depth = *depths.entry(role).or_insert(if record.at == *started { 0 } else { *depth + 1 });
            }
            _ => {}
        }
    }
    depths
        .into_iter()
        .filter(|(role, depth)| *depth > 0 && !role.is_empty())
        .max_by_key(|role| role.1)
        .map(|role| role.0)
}
