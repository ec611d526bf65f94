//! A failing run step by step, and the state of its nodes at any time.

use crate::campaign::steps::{FailureAnalysis, disk_event, format};
use crate::host::Node;
use crate::machine::{Event, Machine, RequestId, StateFields};
use crate::time::Instant;
use std::fmt;
use std::sync::Arc;

/// The maximum number of node inputs that are listed as a [`StateTransition`]. States are kept for all
/// inputs.
const INVOCATIONS_MAX: usize = 100_000;

/// One step of a run: an input of a node with its effects, a fault, or an event of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateTransition {
    /// The simulated time.
    pub at: Instant,
    /// The event, in words.
    pub event: String,
    /// The node's outputs and disk syncs, in words.
    pub effects: Vec<String>,
    /// The name, the old value and the new value of each changed field of [`Machine::describe`].
    pub changes: Vec<(&'static str, String, String)>,
}

/// The state of all nodes at one time. `Display` prints it with one field on each line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterState {
    /// The simulated time.
    pub at: Instant,
    /// The state of each node, by its number. `None` while the node is down.
    pub nodes: Vec<Option<NodeState>>,
}

/// The state of a running node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeState {
    /// The result of [`Machine::role`].
    pub role: &'static str,
    /// The result of [`Machine::describe`].
    pub fields: Vec<(&'static str, String)>,
}

/// The time, the node, and the node's new role and state fields (`None` if the node went down).
type NodeStateUpdate = (Instant, Node, Option<(&'static str, Arc<StateFields>)>);

/// The events and node states of a run as text, so that the type is not generic over the system under test.
#[derive(Clone, Debug, Default)]
pub(in crate::campaign) struct RunRecording {
    nodes: usize,
    pub(in crate::campaign) transitions: Vec<StateTransition>,
    updates: Vec<NodeStateUpdate>,
}

impl RunRecording {
    pub(in crate::campaign) fn new<M: Machine>(run: &FailureAnalysis<'_, M>, nodes: usize) -> Self {
        let invocations = &run.outcome.invocations;
        let mut effects = effects(run, invocations.len().min(INVOCATIONS_MAX)).into_iter();
        let mut recording = RunRecording { nodes, ..RunRecording::default() };
        let mut next_record = 0;
        for (index, invocation) in invocations.iter().enumerate() {
            (next_record..invocation.history_len).for_each(|record| recording.add_record(run, record));
            next_record = invocation.history_len;
            if invocation.state.is_some() {
                recording.updates.push((invocation.at, invocation.node, invocation.state.clone()));
            }
            let Some(effects) = effects.next() else { continue };
            let changes = match run.fields_around(index) {
                (old, Some(new)) => format::differences(old.unwrap_or(&Vec::new()), new)
                    .into_iter()
                    .map(|(name, old, new)| (name, old.to_owned(), new.to_owned()))
                    .collect(),
                (_, None) => Vec::new(),
            };
            let event = run.describe_invocation(index);
            recording.transitions.push(StateTransition { at: invocation.at, event, effects, changes });
        }
        (next_record..run.records.len()).for_each(|record| recording.add_record(run, record));
        recording
    }

    fn add_record<M: Machine>(&mut self, run: &FailureAnalysis<'_, M>, index: usize) {
        let record = &run.records[index];
        if let Event::Down { node, .. } = record.what {
            self.updates.push((record.at, node, None));
        }
        // Skip records that are listed elsewhere: a link change appears as the node's input, and a crash
        // appears as the fault that caused it.
        let is_duplicate = matches!(record.what, Event::Link { .. }) || run.crashing_fault(index).is_some();
        if !is_duplicate && run.invocation_of_record(index).is_none() {
            let event = run.describe_record(index);
            self.transitions.push(StateTransition {
                at: record.at,
                event,
                effects: Vec::new(),
                changes: Vec::new(),
            });
        }
    }

    pub(in crate::campaign) fn state_at(&self, at: Instant) -> ClusterState {
        let past = &self.updates[..self.updates.partition_point(|update| update.0 <= at)];
        let state = |node: usize| {
            let (role, fields) = past.iter().rfind(|update| update.1 == Node(node))?.2.as_ref()?;
            Some(NodeState { role, fields: fields.to_vec() })
        };
        ClusterState { at, nodes: (0..self.nodes).map(state).collect() }
    }
}

/// Describes the outputs (messages, syncs, log lines, ...) of each of the first `count` calls into nodes.
fn effects<M: Machine>(run: &FailureAnalysis<'_, M>, count: usize) -> Vec<Vec<String>> {
    let mut effects = vec![Vec::new(); count];
    let mut add = |invocation: Option<usize>, text: String| {
        if let Some(effects) = invocation.and_then(|index| effects.get_mut(index)) {
            effects.push(text);
        }
    };
    for (index, event) in run.outcome.trace.iter().enumerate() {
        let text = String::from_utf8_lossy(&event.bytes);
        let text = match (event.kind, &event.numbers[..]) {
            ("send", [_, to, _]) => format!("sends to node {to}: {text}"),
            ("answer", [_, id]) => format!("answers {}: {text}", RequestId(*id as u32)),
            _ => match disk_event(event) {
                Some(text) => text,
                None => continue,
            },
        };
        add(run.invocation_of_trace(index), text);
    }
    for (index, record) in run.records.iter().enumerate() {
        let text = match &record.what {
            Event::Told { words, .. } => format!("logs: {words}"),
            Event::Role { role, .. } => format!("becomes {role}"),
            Event::Marker { name, .. } => format!("reaches \"{name}\""),
            Event::Applied { index, entry, .. } => format!("applies index {index}: {entry}"),
            _ => continue,
        };
        add(run.invocation_of_record(index), text);
    }
    effects
}

impl ClusterState {
    /// One line for each node, with its role and the state fields in which the running nodes differ. Empty if
    /// the system under test reports neither roles nor fields.
    pub(in crate::campaign) fn summary(&self) -> Vec<String> {
        let running: Vec<&NodeState> = self.nodes.iter().flatten().collect();
        if running.iter().all(|state| state.role.is_empty() && state.fields.is_empty()) {
            return Vec::new();
        }
        let differs = |field: &&(&'static str, String)| {
            running.len() == 1 || running.iter().any(|other| !other.fields.contains(field))
        };
        let line = |(node, state): (usize, &Option<NodeState>)| {
            let fields = state.iter().flat_map(|state| &state.fields).filter(differs);
            format!("{}  {}", heading(node, state.as_ref()), format::fields(fields)).trim_end().to_owned()
        };
        self.nodes.iter().enumerate().map(line).collect()
    }
}

fn heading(node: usize, state: Option<&NodeState>) -> String {
    match state.map(|state| state.role) {
        None => format!("node {node} (down)"),
        Some("") => format!("node {node} (running)"),
        Some(role) => format!("node {node} ({role})"),
    }
}

impl fmt::Display for ClusterState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "state at {}:", format::seconds(self.at))?;
        let fields = || self.nodes.iter().flatten().flat_map(|state| &state.fields);
        let width = fields().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
        for (node, state) in self.nodes.iter().enumerate() {
            writeln!(f, "  {}", heading(node, state.as_ref()))?;
            for (name, value) in state.iter().flat_map(|state| &state.fields) {
                let value = value.replace('\n', &format!("\n      {:width$}", ""));
                writeln!(f, "    {name:width$}  {value}")?;
            }
        }
        if fields().next().is_none() && self.nodes.iter().any(Option::is_some) {
            writeln!(f, "  Implement `Machine::describe` to see the fields of each node.")?;
        }
        Ok(())
    }
}

impl fmt::Display for StateTransition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>9}  {}", format::seconds(self.at), self.event)?;
        self.effects.iter().try_for_each(|effect| write!(f, "\n{:13}{effect}", ""))?;
        self.changes
            .iter()
            .try_for_each(|(name, old, new)| write!(f, "\n{:13}{}", "", format::change(name, old, new)))
    }
}
