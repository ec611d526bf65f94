//! Reconstructs the path through the nodes of the message or session that a violation names, by merging the
//! run's client history, diagnostic probes and simulator events.

use super::frames::Frames;
use super::recording::{Observation, Recording};
use super::replicas::{Reading, Replicas};
use super::step::{Loss, RequestId, Role, Step, Time, describe_request, list, request_of};
use super::subject::Subject;
use super::writes;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::internal::probe::Probe;
use broker_core::time::Instant;
use chaos_checkers::model::Model;
use sim::TraceEvent;
use sim::history::{Packet, Tag, What};
use std::collections::BTreeSet;

/// The steps of the traced messages or sessions through the nodes, and their final state.
pub(super) struct Path {
    /// The steps of the traced messages or sessions, in chronological order.
    pub(super) steps: Vec<Step>,
    /// A sentence about each message that was acknowledged before it was synced.
    pub(super) early_acknowledgements: Vec<String>,
    /// A sentence about the oldest request without an answer.
    pub(super) unanswered: Option<String>,
    /// Sentences that describe what the running replicas finally hold of the traced messages or sessions.
    pub(super) final_state: Vec<String>,
}

impl Path {
    pub(super) fn follow(model: &Model<'_>, recording: &Recording, trace: &[TraceEvent]) -> Path {
        let Recording { subject, until, observations, .. } = recording;
        let (mut frames, mut replicas) = (Frames::new(recording), Replicas::new(recording));
        let (mut steps, mut applied) = (Vec::new(), None);
        for &(at, node, ref observation) in observations {
            match observation {
                Observation::Probe(Probe::FrameSent { to, is_link_up, frame }) => {
                    frames.on_sent(at, (node, *to), *is_link_up, frame);
                }
                Observation::Probe(Probe::FrameReceived { from, frame }) => {
                    steps.extend(frames.on_received(at, (*from, node), frame));
                }
                Observation::Probe(Probe::Applied { index, entry, verdict }) => {
                    applied = Some((*index, &**entry, verdict));
                }
                Observation::Probe(probe) => {
                    steps.extend(of_probe(subject, &frames.requests, at, node, probe));
                }
                Observation::State { shard, time, facts } => {
                    let reading = Reading { at, node, shard: *shard, time: *time, facts };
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
                step.role = Role::Own;
                // A lost frame counts as a step, because it was seen when sent. A lost write does not.
                if step.loss.is_none_or(|loss| loss == Loss::Frame) {
                    last = format!(", and the trace last finds it {}", step.sentence());
                }
            }
            let (shard, gateway, sequence) = request;
            let (sent_at, until) = (Time(sent_at), Time(*until));
            format!(
                "request {sequence} of gateway {gateway} to shard {shard}, sent at {sent_at}, has no \
                 final answer at {until}{last}"
            )
        });
        let own = steps
            .iter()
            .filter(|step| step.role == Role::Own || subject.messages.is_empty() && step.request.is_some());
        let shards: BTreeSet<ShardId> =
            own.filter_map(|step| step.shard).chain(subject.stream.map(|it| it.1)).collect_btree();
        steps.retain(|step| {
            step.role != Role::Routine && step.shard.is_none_or(|shard| shards.contains(&shard))
        });

        // Report the replicas' final state only for the messages that the subscriber has not received.
        let reached =
            steps.iter().flat_map(|step| step.messages.iter().filter_map(|tag| Some((*tag, step.shard?))));
        let pending: BTreeSet<_> = reached.filter(|(tag, _)| !received.contains(tag)).collect_btree();
        let final_state = replicas.final_state(model, &shards, &Vec::from_iter(pending));
        Path { steps, early_acknowledgements, unanswered, final_state }
    }
}

/// The report lines taken from the run's history: the packets of the traced messages, and the nodes' events.
/// Adds the messages that the traced clients receive to `received`.
fn of_history(
    model: &Model<'_>,
    subject: &Subject,
    until: Instant,
    received: &mut BTreeSet<Tag>,
) -> Vec<Step> {
    let published = subject.messages.iter().map(|message| &model.published[&message.tag]);
    let answers: Vec<_> = published
        .flat_map(|it| [it.acknowledged, it.completed, it.refused.map(|(index, _)| index)])
        .collect();
    let mut drops = BTreeSet::new();
    let records = model.history.records.iter().take_while(|record| record.at <= until).enumerate();
    let steps = records.filter_map(|(index, record)| {
        let step = |node, role| Step::new(record.at, node, role, record.what.to_string());
        let seen = |tag: Tag, step| Step { messages: vec![tag], ..step };
        match &record.what {
            What::Sent { packet: Packet::Publish(publish), .. } => {
                publish.tag().filter(|tag| subject.follows(*tag)).map(|tag| seen(tag, step(None, Role::Own)))
            }
            What::Received { conn, packet: Packet::Publish(publish), .. } if subject.conns.contains(conn) => {
                let tag = publish.tag().filter(|tag| subject.follows(*tag))?;
                received.insert(tag);
                Some(seen(tag, step(None, Role::Own)))
            }
            What::Received { .. } if answers.contains(&Some(index)) => Some(step(None, Role::Own)),
            What::Broker { node, event: Event::Dropped { client_id, payload, reason, .. } } => {
                let is_own = client_id.as_deref().is_none_or(|id| subject.receivers.contains(id));
                // Every replica reports the same dropped message, so keep only the first report.
                let tag = subject
                    .message(payload)
                    .filter(|tag| is_own && drops.insert((*tag, client_id, reason)))?;
                let client = client_id.as_ref().map(|id| format!(" for '{id}'")).unwrap_or_default();
                let text = format!("node {node} drops {tag}{client} with the reason {}", reason.name());
                Some(seen(tag, Step::new(record.at, Some(*node), Role::Own, text)))
            }
            What::Broker {
                node,
                event: Event::Disconnected { conn, why, .. } | Event::Refused { conn, why, .. },
            } if subject.conns.contains(conn) => {
                let text = format!("node {node} ends connection {conn}: {why}");
                Some(Step::new(record.at, Some(*node), subject.session_role(), text))
            }
            What::Broker { node, event: Event::Leading { shard, .. } } if record.at >= subject.since => {
                Some(Step { shard: Some(*shard), ..step(Some(*node), Role::Context) })
            }
            What::NodeDown { node, .. } if record.at >= subject.since => Some(step(Some(*node), Role::Own)),
            _ => None,
        }
    });
    steps.collect()
}

/// The report line for a diagnostic event (probe) of a gateway or leader. `None` unless the event concerns a
/// traced message or session.
fn of_probe(
    subject: &Subject,
    requests: &BTreeSet<RequestId>,
    at: Instant,
    node: NodeId,
    probe: &Probe,
) -> Option<Step> {
    let step = |role, text: String| Step::new(at, Some(node), role, format!("node {node} {text}"));
    let seen = |payload: &[u8], text: &dyn Fn(Tag) -> String| {
        subject.message(payload).map(|tag| Step { messages: vec![tag], ..step(Role::Own, text(tag)) })
    };
    let is_own = |conn: &&ConnId| subject.conns.contains(conn);
    match probe {
        Probe::Connected { conn, client_id, session } if is_own(&conn) => Some(step(
            subject.session_role(),
            format!("accepts connection {conn} of '{client_id}', in epoch {}", session.epoch),
        )),
        Probe::PublishAccepted { conn, payload } => {
            seen(payload, &|tag| format!("reads {tag} from connection {conn}"))
                .map(|step| Step { role: Role::Detail, ..step })
        }
        Probe::PublishRepeated { conn, id, payload } => seen(payload, &|tag| {
            format!("treats {tag} on connection {conn} as a retransmission of packet identifier {id}")
        }),
        Probe::PublishStopped { payload, action, reason } => {
            seen(payload, &|tag| format!("has {action} {tag}, because {reason}"))
        }
        Probe::Matched { payload, conns } if subject.has_clean_session(node) => {
            seen(payload, &|tag| match list(conns.iter().filter(is_own)) {
                own if own.is_empty() => {
                    format!("matches {tag} to no clean session of {}", subject.client_names())
                }
                own => format!("matches {tag} to the clean session on connection {own}"),
            })
        }
        Probe::Buffered { conn, payload, buffer } if is_own(&conn) => {
            seen(payload, &|tag| format!("puts {tag} into the {buffer} of connection {conn}"))
        }
        Probe::Written { conn, payload } if is_own(&conn) => {
            seen(payload, &|tag| format!("writes {tag} to the send buffer of connection {conn}"))
        }
        Probe::LeaseLost { shard, closed } if subject.nodes.contains(&node) => {
            let closed = list(closed.iter().filter(is_own));
            let closed = if closed.is_empty() { closed } else { format!(", and closes connection {closed}") };
            Some(step(subject.session_role(), format!("loses its lease with shard {shard}{closed}")))
        }
        Probe::Proposed { shard, entry, is_accepted: false } => {
            let request = Some(request_of(*shard, entry).filter(|request| requests.contains(request))?);
            let text =
                format!("cannot append an entry ({}) to the log", describe_request(&entry.op, request));
            Some(Step { request, ..step(Role::Context, text) })
        }
        Probe::FrameRejected { from, frame, reason } if at >= subject.since => Some(Step {
            loss: Some(Loss::Frame),
            ..step(Role::Own, format!("rejects {frame} from node {from}, because {reason}"))
        }),
        _ => None,
    }
}
