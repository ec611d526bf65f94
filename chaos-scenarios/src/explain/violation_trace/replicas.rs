//! Describes how each applied log entry changes the traced messages, sessions and subscriptions in a shard's
//! state, and which of them remain at the end of the trace.

use super::faults;
use super::recording::{StateItem, StateItemKind, TraceRecording};
use super::step::{
    DisplaySeconds, KEEPS, StepRelevance, TraceStep, describe_request, describe_verdict, nodes, published_by,
    request_of,
};
use broker_core::event::Event;
use broker_core::ids::{LogIndex, NodeId, ShardId};
use broker_core::internal::shard::{ApplyResult, Op, ShardEntry};
use broker_core::time::{Instant, WallTime};
use chaos_checkers::model::Model;
use sim::history::{EventKind, MessageId};
use std::collections::{BTreeMap, BTreeSet};

/// The traced messages, sessions and subscriptions in one replica's state at one moment.
#[derive(Clone, Copy)]
pub(super) struct ReplicaSample<'a> {
    pub(super) at: Instant,
    pub(super) node: NodeId,
    pub(super) shard: ShardId,
    /// The shard's own clock.
    pub(super) time: WallTime,
    pub(super) facts: &'a [StateItem],
}

pub(super) struct ReplicaTracer<'a> {
    recording: &'a TraceRecording,
    latest: BTreeMap<(ShardId, NodeId), ReplicaSample<'a>>,
    /// The nodes that applied each log entry, keyed by the entry's description and its effects on the state.
    /// Replicas that apply an entry with the same result thus share one line of the report.
    applied_by: BTreeMap<(String, Vec<String>), Vec<NodeId>>,
}

impl<'a> ReplicaTracer<'a> {
    pub(super) fn new(recording: &'a TraceRecording) -> Self {
        ReplicaTracer { recording, latest: BTreeMap::new(), applied_by: BTreeMap::new() }
    }

    /// Stores the latest observed state of a replica, and returns the traced items of its previous state.
    fn replace(&mut self, reading: ReplicaSample<'a>) -> &'a [StateItem] {
        self.latest.insert((reading.shard, reading.node), reading).map_or(&[], |previous| previous.facts)
    }

    /// Handles a replica state that was observed without a log entry being applied, as after a restart. The
    /// report shows it as recovered state only for a standalone node: a cluster member has yet to replay its
    /// log.
    pub(super) fn on_reading(&mut self, reading: ReplicaSample<'a>, model: &Model<'_>) -> Option<TraceStep> {
        let ReplicaSample { at, node, shard, .. } = reading;
        let previous_at = self.latest.get(&(shard, node)).map_or(Instant::ZERO, |previous| previous.at);
        let before = self.replace(reading);
        (!model.faults.is_cluster() && before != reading.facts).then(|| {
            let text = match faults::next_stop(model, node, previous_at).is_some_and(|stop| stop.at <= at) {
                true => format!("node {node} has recovered its state"),
                false => format!("the state of node {node} has changed without a log entry"),
            };
            let mut step = self.step(before, reading, text, ["has", "lacks"], |_| false);
            step.messages
                .retain(|tag| reading.facts.iter().any(|fact| fact.kind == StateItemKind::Message(*tag)));
            step
        })
    }

    /// Handles the state of a replica after it has applied a log entry, and returns the line for the report,
    /// if any. `is_followed` says whether the request that the entry carries is traced.
    pub(super) fn on_applied(
        &mut self,
        reading: ReplicaSample<'a>,
        (index, entry, verdict): (Option<LogIndex>, &ShardEntry, &ApplyResult),
        is_followed: bool,
    ) -> Option<TraceStep> {
        let (subject, before) = (&self.recording.subject, self.replace(reading));
        let ReplicaSample { node, shard, facts, .. } = reading;
        let published = published_by(&entry.op).filter(|tag| subject.follows(*tag));
        // Selects the state items to list although the entry leaves them unchanged, such as the pending
        // expiry deadlines when a new leader takes over.
        let is_shown = |fact: &StateItem| match (&entry.op, fact.kind) {
            (Op::Lead(_) | Op::Boot(_), StateItemKind::Session) => {
                subject.messages.is_empty() && fact.deadline.is_some()
            }
            (Op::Lead(_) | Op::Boot(_), _) => fact.deadline.is_some(),
            (Op::GatewayLost(gateway), StateItemKind::Session) => subject.nodes.contains(&gateway.node),
            (_, StateItemKind::Session) => false,
            (_, StateItemKind::Message(tag)) => published == Some(tag),
            (_, StateItemKind::Routing | StateItemKind::PacketId) => published.is_some(),
        };
        if before == facts && published.is_none() && !is_followed && !facts.iter().any(is_shown) {
            return None;
        }
        let request = request_of(shard, entry);
        let name = index.map_or("an entry".to_owned(), |index| format!("entry {index} of shard {shard}"));
        let result = if *verdict == ApplyResult::Applied {
            String::new()
        } else {
            format!(": {}", describe_verdict(verdict))
        };
        let text = format!("{name} ({}){result}", describe_request(&entry.op, request));
        let mut step =
            TraceStep { request, ..self.step(before, reading, text, ["adds", "removes"], is_shown) };
        if let Some(tag) = published {
            step.messages.push(tag);
            step.role = StepRelevance::Own;
        } else if step.role == StepRelevance::Detail {
            // Only a packet identifier has changed. That is routine in the publisher's later QoS 2 exchanges.
            let is_exchange = entry.op.publish().is_some() || matches!(entry.op, Op::Release { .. });
            step.role = if is_exchange { StepRelevance::Routine } else { StepRelevance::Context };
        }
        // Report an entry only once, although every replica applies it, and does so again after a restart.
        let nodes = self.applied_by.entry((step.text.clone(), step.changes.clone())).or_default();
        let is_first = nodes.is_empty() || index.is_none();
        if !nodes.contains(&node) {
            nodes.push(node);
        }
        is_first.then_some(step)
    }

    /// Prefixes a report line from [`ReplicaTracer::on_applied`] with the nodes that applied its log entry.
    pub(super) fn name_nodes(&self, step: &mut TraceStep) {
        step.text = match self.applied_by.get(&(step.text.clone(), step.changes.clone())).map(Vec::as_slice) {
            Some([only]) => format!("node {only} applies {}", step.text),
            Some([first, later @ ..]) => {
                format!("node {first} (later {}) applies {}", nodes(later), step.text)
            }
            _ => return,
        };
    }

    /// Builds the report line on how the traced items of a replica's state changed from `before` to `after`.
    /// `verbs` has the words for an added and for a removed item, such as "adds" and "removes".
    fn step(
        &self,
        before: &[StateItem],
        after: ReplicaSample<'_>,
        text: String,
        verbs: [&str; 2],
        is_shown: impl Fn(&StateItem) -> bool,
    ) -> TraceStep {
        let subject = &self.recording.subject;
        let mut step = TraceStep {
            shard: Some(after.shard),
            ..TraceStep::new(after.at, Some(after.node), StepRelevance::Routine, text)
        };
        let missing = before.iter().filter(|old| after.facts.iter().all(|new| new.name != old.name));
        let missing = missing.map(|fact| (fact, format!("{} {}", verbs[1], fact.name)));
        let present = after.facts.iter().filter_map(|fact| {
            let left = fact
                .deadline
                .map(|at| format!(", {:.1} s left", at.saturating_since(after.time).as_secs_f64()));
            let verb = match before.iter().find(|old| old.name == fact.name) {
                None => verbs[0],
                Some(old) if old != fact => "now has",
                Some(_) => is_shown(fact).then_some(KEEPS)?,
            };
            Some((fact, format!("{verb} {fact}{}", left.unwrap_or_default())))
        });
        for (fact, change) in missing.chain(present) {
            step.role = step.role.min(match fact.kind {
                StateItemKind::Message(_) => StepRelevance::Own,
                StateItemKind::Session | StateItemKind::PacketId if subject.messages.is_empty() => {
                    StepRelevance::Own
                }
                StateItemKind::PacketId if after.at >= subject.since => StepRelevance::Detail,
                StateItemKind::Session | StateItemKind::Routing | StateItemKind::PacketId => {
                    StepRelevance::Context
                }
            });
            if let StateItemKind::Message(tag) = fact.kind {
                step.messages.push(tag);
            }
            step.changes.push(change);
        }
        step
    }

    /// Describes what the surviving replicas of `shards` hold at the end of the trace: their state for the
    /// undelivered messages `pending` or, if no message is traced, for the traced sessions.
    pub(super) fn final_state(
        &self,
        model: &Model<'_>,
        shards: &BTreeSet<ShardId>,
        pending: &[(MessageId, ShardId)],
    ) -> Vec<String> {
        let TraceRecording { subject, until, .. } = self.recording;
        let mut states: BTreeMap<(ShardId, String), Vec<NodeId>> = BTreeMap::new();
        for &ReplicaSample { at, node, shard, facts, .. } in
            self.latest.values().filter(|it| shards.contains(&it.shard))
        {
            let end = faults::next(model, at, |kind| match *kind {
                EventKind::NodeDown { node: other, .. } => other == node,
                EventKind::Broker { node: other, event: Event::ReplicaGivenUp { shard: removed } } => {
                    (other, removed) == (node, shard)
                }
                _ => false,
            });
            let tags = pending.iter().filter(|(_, reached)| *reached == shard).map(|(tag, _)| *tag);
            let shown = facts.iter().filter(|fact| match fact.kind {
                StateItemKind::Message(tag) => pending.contains(&(tag, shard)),
                StateItemKind::Routing => tags.clone().next().is_some(),
                StateItemKind::Session | StateItemKind::PacketId => subject.messages.is_empty(),
            });
            let absent =
                tags.clone().filter(|tag| facts.iter().all(|fact| fact.kind != StateItemKind::Message(*tag)));
            let absent = absent.filter(|_| !subject.receivers.is_empty());
            let absent = absent.map(|tag| format!("no {tag} in a queue for {}", subject.client_names()));
            let parts = absent.chain(shown.map(StateItem::to_string)).collect::<Vec<_>>().join("; ");
            if end.is_none_or(|end| end.at > *until) && !parts.is_empty() {
                states.entry((shard, parts)).or_default().push(node);
            }
        }
        let sentence = |((shard, parts), holders): (_, Vec<_>)| {
            format!("at {}, shard {shard} on {} has: {parts}", DisplaySeconds(*until), nodes(&holders))
        };
        states.into_iter().map(sentence).collect()
    }
}
