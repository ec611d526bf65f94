//! Reconstructs the path through the nodes of the message or session that a violation names, by merging the
//! run's client history, diagnostic probes and simulator events.

use super::frames::FrameTracer;
use super::recording::{TraceObservation, TraceRecording};
use super::replicas::{ReplicaSample, ReplicaTracer};
use super::step::{
    DisplaySeconds, LossKind, RequestId, StepRelevance, TraceStep, describe_request, list, request_of,
};
use super::subject::TraceSubject;
use super::writes;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::internal::probe::ProbeEvent;
use broker_core::time::Instant;
use chaos_checkers::model::Model;
use sim::TraceEvent;
use sim::history::{EventKind, MessageId, Packet};
use std::collections::BTreeSet;

/// The steps of the traced messages or sessions through the nodes, and their final state.
pub(super) struct MessagePath {
    /// The steps of the traced messages or sessions, in chronological order.
    pub(super) steps: Vec<TraceStep>,
    /// A sentence about each message that was acknowledged before it was synced.
    pub(super) early_acknowledgements: Vec<String>,
    /// A sentence about the oldest request without an answer.
    pub(super) unanswered: Option<String>,
    /// Sentences that describe what the running replicas finally hold of the traced messages or sessions.
    pub(super) final_state: Vec<String>,
}

impl MessagePath {
    pub(super) fn follow(model: &Model<'_>, recording: &TraceRecording, trace: &[TraceEvent]) -> MessagePath {
        let TraceRecording { subject, until, observations, .. } = recording;
        let (mut frames, mut replicas) = (FrameTracer::new(recording), ReplicaTracer::new(recording));
        let (mut steps, mut applied) = (Vec::new(), None);
        for &(at, node, ref observation) in observations {
            match observation {
                TraceObservation::Probe(ProbeEvent::FrameSent { to, is_link_up, frame }) => {
                    frames.on_sent(at, (node, *to), *is_link_up, frame);
                }
                TraceObservation::Probe(ProbeEvent::FrameReceived { from, frame }) => {
                    steps.extend(frames.on_received(at, (*from, node), frame));
                }
                TraceObservation::Probe(ProbeEvent::Applied { index, entry, verdict }) => {
                    applied = Some((*index, &**entry, verdict));
                }
                TraceObservation::Probe(probe) => {
                    steps.extend(of_probe(subject, &frames.requests, at, node, probe));
                }
                TraceObservation::State { shard, time, facts } => {
                    let reading = ReplicaSample { at, node, shard: *shard, time: *time, facts };
                    steps.extend(match applied.take() {
                        Some(applied) => {
                            let request = request_of(*shard, applied.1);
                            replicas.on_applied(
                                reading,
                                applied,
                                request.is_some_and(|it| frames.requests.contains(&it)),
                            )
                        }
                        None => replicas.on_reading(reading, model),
                    });
                }
            }
        }
        steps.iter_mut().for_each(|step| replicas.name_nodes(step));
        steps.extend(frames.undelivered(model, *until));
        let (writes, early_acknowledgements) = writes::steps(model, recording, trace, &frames.requests);
        steps.extend(writes);
        let mut received = BTreeSet::new();
        steps.splice(0..0, of_history(model, subject, *until, &mut received));
        steps.sort_by_key(|step| step.at);

        let unanswered = frames.unanswered(model, *until).map(|(request, sent_at)| {
            let mut last = String::new();
            for step in steps.iter_mut().filter(|step| step.request == Some(request)) {
                step.role = StepRelevance::Own;
                // A lost frame counts as a step, because it was seen when sent. A lost write does not.
                // Nor does a follower's copy, which a standby writes long after the answer.
                if step.loss.is_none_or(|loss| loss == LossKind::Frame) && !step.is_copy {
                    last = format!(", and the trace last finds it {}", step.sentence());
                }
            }
            let (shard, gateway, sequence) = request;
            let (sent_at, until) = (DisplaySeconds(sent_at), DisplaySeconds(*until));
            format!(
                "request {sequence} of gateway {gateway} to shard {shard}, sent at {sent_at}, has no \
                 final answer at {until}{last}"
            )
        });
        let own = steps.iter().filter(|step| {
            step.role == StepRelevance::Own || subject.messages.is_empty() && step.request.is_some()
        });
        let shards: BTreeSet<ShardId> =
            own.filter_map(|step| step.shard).chain(subject.stream.map(|it| it.1)).collect_btree();
        steps.retain(|step| {
            step.role != StepRelevance::Routine && step.shard.is_none_or(|shard| shards.contains(&shard))
        });

        // Report the replicas' final state only for the messages that the subscriber has not received.
        let reached =
            steps.iter().flat_map(|step| step.messages.iter().filter_map(|tag| Some((*tag, step.shard?))));
        let pending: BTreeSet<_> = reached.filter(|(tag, _)| !received.contains(tag)).collect_btree();
        let final_state = replicas.final_state(model, &shards, &Vec::from_iter(pending));
        MessagePath { steps, early_acknowledgements, unanswered, final_state }
    }
}

/// The report lines taken from the run's history: the packets of the traced messages, and the nodes' events.
/// Adds the messages that the traced clients receive to `received`.
fn of_history(
    model: &Model<'_>,
    subject: &TraceSubject,
    until: Instant,
    received: &mut BTreeSet<MessageId>,
) -> Vec<TraceStep> {
    let published = subject.messages.iter().map(|message| &model.published[&message.tag]);
    let answers: Vec<_> = published
        .flat_map(|it| [it.acknowledged, it.completed, it.refused.map(|(index, _)| index)])
        .collect();
    let mut drops = BTreeSet::new();
    let records = model.history.records.iter().take_while(|record| record.at <= until).enumerate();
    let steps = records.filter_map(|(index, record)| {
        let step = |node, role| TraceStep::new(record.at, node, role, record.kind.to_string());
        let seen = |tag: MessageId, step| TraceStep { messages: vec![tag], ..step };
        match &record.kind {
            EventKind::Sent { packet: Packet::Publish(publish), .. } => publish
                .tag()
                .filter(|tag| subject.follows(*tag))
                .map(|tag| seen(tag, step(None, StepRelevance::Own))),
            EventKind::Received { conn, packet: Packet::Publish(publish), .. }
                if subject.conns.contains(conn) =>
            {
                let tag = publish.tag().filter(|tag| subject.follows(*tag))?;
                received.insert(tag);
                Some(seen(tag, step(None, StepRelevance::Own)))
            }
            EventKind::Received { .. } if answers.contains(&Some(index)) => {
                Some(step(None, StepRelevance::Own))
            }
            EventKind::Broker { node, event: Event::Dropped { client_id, payload, reason, .. } } => {
                let is_own = client_id.as_deref().is_none_or(|id| subject.receivers.contains(id));
                // Every replica reports the same dropped message, so keep only the first report.
                let tag = subject
                    .message(payload)
                    .filter(|tag| is_own && drops.insert((*tag, client_id, reason)))?;
                let client = client_id.as_ref().map(|id| format!(" for '{id}'")).unwrap_or_default();
                let text = format!("node {node} drops {tag}{client} with the reason {}", reason.name());
                Some(seen(tag, TraceStep::new(record.at, Some(*node), StepRelevance::Own, text)))
            }
            EventKind::Broker {
                node,
                event: Event::Disconnected { conn, why, .. } | Event::Refused { conn, why, .. },
            } if subject.conns.contains(conn) => {
                let text = format!("node {node} ends connection {conn}: {why}");
                Some(TraceStep::new(record.at, Some(*node), subject.session_role(), text))
            }
            EventKind::Broker { node, event: Event::Leading { shard, .. } } if record.at >= subject.since => {
                Some(TraceStep { shard: Some(*shard), ..step(Some(*node), StepRelevance::Context) })
            }
            EventKind::NodeDown { node, .. } if record.at >= subject.since => {
                Some(step(Some(*node), StepRelevance::Own))
            }
            _ => None,
        }
    });
    steps.collect()
}

/// The report line for a diagnostic event (probe) of a gateway or leader. `None` unless the event concerns a
/// traced message or session.
fn of_probe(
    subject: &TraceSubject,
    requests: &BTreeSet<RequestId>,
    at: Instant,
    node: NodeId,
    probe: &ProbeEvent,
) -> Option<TraceStep> {
    let step = |role, text: String| TraceStep::new(at, Some(node), role, format!("node {node} {text}"));
    let seen = |payload: &[u8], text: &dyn Fn(MessageId) -> String| {
        subject
            .message(payload)
            .map(|tag| TraceStep { messages: vec![tag], ..step(StepRelevance::Own, text(tag)) })
    };
    let is_own = |conn: &&ConnId| subject.conns.contains(conn);
    match probe {
        ProbeEvent::Connected { conn, client_id, session } if is_own(&conn) => Some(step(
            subject.session_role(),
            format!("accepts connection {conn} of '{client_id}', in epoch {}", session.epoch),
        )),
        ProbeEvent::PublishAccepted { conn, payload } => {
            seen(payload, &|tag| format!("reads {tag} from connection {conn}"))
                .map(|step| TraceStep { role: StepRelevance::Detail, ..step })
        }
        ProbeEvent::PublishRepeated { conn, id, payload } => seen(payload, &|tag| {
            format!("treats {tag} on connection {conn} as a retransmission of packet identifier {id}")
        }),
        ProbeEvent::PublishStopped { payload, action, reason } => {
            seen(payload, &|tag| format!("has {action} {tag}, because {reason}"))
        }
        ProbeEvent::Matched { payload, conns } if subject.has_clean_session(node) => {
            seen(payload, &|tag| match list(conns.iter().filter(is_own)) {
                own if own.is_empty() => {
                    format!("matches {tag} to no clean session of {}", subject.client_names())
                }
                own => format!("matches {tag} to the clean session on connection {own}"),
            })
        }
        ProbeEvent::Buffered { conn, payload, buffer } if is_own(&conn) => {
            seen(payload, &|tag| format!("puts {tag} into the {buffer} of connection {conn}"))
        }
        ProbeEvent::Written { conn, payload } if is_own(&conn) => {
            seen(payload, &|tag| format!("writes {tag} to the send buffer of connection {conn}"))
        }
        ProbeEvent::LeaseLost { shard, closed } if subject.nodes.contains(&node) => {
            let closed = list(closed.iter().filter(is_own));
            let closed = if closed.is_empty() { closed } else { format!(", and closes connection {closed}") };
            Some(step(subject.session_role(), format!("loses its lease with shard {shard}{closed}")))
        }
        ProbeEvent::Proposed { shard, entry, is_accepted: false } => {
            let request = Some(request_of(*shard, entry).filter(|request| requests.contains(request))?);
            let text =
                format!("cannot append an entry ({}) to the log", describe_request(&entry.op, request));
            Some(TraceStep { request, ..step(StepRelevance::Context, text) })
        }
        ProbeEvent::FrameRejected { from, frame, reason } if at >= subject.since => Some(TraceStep {
            loss: Some(LossKind::Frame),
            ..step(StepRelevance::Own, format!("rejects {frame} from node {from}, because {reason}"))
        }),
        _ => None,
    }
}
