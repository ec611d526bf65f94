//! Traces the frames and requests between gateways and shard leaders that are relevant to a violation.

use super::faults;
use super::recording::{TraceObservation, TraceRecording};
use super::step::{
    DisplaySeconds, LossKind, RequestId, StepRelevance, TraceStep, describe_request, describe_verdict, list,
    published_by,
};
use super::subject::TraceSubject;
use broker_core::ids::{NodeId, SessionId, ShardId};
use broker_core::internal::probe::{FrameView, ProbeEvent};
use broker_core::internal::shard::{ApplyResult, FencingToken, GatewayId, Op};
use broker_core::time::{Duration, Instant};
use chaos_checkers::model::Model;
use sim::history::{EventKind, MessageId};
use std::collections::{BTreeMap, BTreeSet};

/// A younger request is still in progress, so its missing answer explains nothing.
const OVERDUE: Duration = Duration::from_millis(100);

/// The sender, the receiver and the description of a frame.
type FrameTransfer = (NodeId, NodeId, String);

pub(super) struct FrameTracer<'a> {
    subject: &'a TraceSubject,
    sessions: BTreeSet<SessionId>,
    /// The requests that concern the traced messages or sessions.
    pub(super) requests: BTreeSet<RequestId>,
    /// The requests without a final answer, each with the time at which it was first sent.
    open: BTreeMap<RequestId, Instant>,
    /// The ID in each node's latest request to each shard. A gateway with a new ID abandons its old requests.
    gateways: BTreeMap<(ShardId, NodeId), GatewayId>,
    /// The frames sent to other nodes, each with whether the link was up and with its line in the report.
    sent: Vec<(FrameTransfer, bool, TraceStep)>,
    arrivals: BTreeMap<FrameTransfer, Vec<Instant>>,
}

impl<'a> FrameTracer<'a> {
    pub(super) fn new(recording: &'a TraceRecording) -> Self {
        let subject = &recording.subject;
        let sessions = recording.observations.iter().filter_map(|(.., observation)| match observation {
            TraceObservation::Probe(ProbeEvent::Connected { client_id, session, .. }) => {
                subject.clients.contains(&**client_id).then_some(session.session_id)
            }
            _ => None,
        });
        FrameTracer {
            subject,
            sessions: sessions.collect(),
            requests: BTreeSet::new(),
            open: BTreeMap::new(),
            gateways: BTreeMap::new(),
            sent: Vec::new(),
            arrivals: BTreeMap::new(),
        }
    }

    pub(super) fn on_sent(
        &mut self,
        at: Instant,
        (from, to): (NodeId, NodeId),
        is_link_up: bool,
        frame: &FrameView,
    ) {
        if let Some((gateway, _)) = frame.request.filter(|_| frame.op.is_some()) {
            self.gateways.insert((frame.shard, from), gateway);
        }
        let Some(step) = self.step(at, (from, to), frame) else { return };
        if let Some(request) = step.request.filter(|request| self.requests.insert(*request)) {
            self.open.insert(request, at);
        }
        if from != to {
            self.sent.push(((from, to, step.text.clone()), is_link_up, step));
        }
    }

    pub(super) fn on_received(
        &mut self,
        at: Instant,
        (from, to): (NodeId, NodeId),
        frame: &FrameView,
    ) -> Option<TraceStep> {
        let step = self.step(at, (from, to), frame)?;
        let is_final =
            |it: &ApplyResult| !matches!(it, ApplyResult::OutOfTurn { .. } | ApplyResult::AnsweredBefore);
        if let Some(request) = step.request.filter(|_| frame.verdict.as_ref().is_some_and(is_final)) {
            self.open.remove(&request);
        }
        self.arrivals.entry((from, to, step.text.clone())).or_default().push(at);
        let sender = if from == to { "itself".to_owned() } else { format!("node {from}") };
        Some(TraceStep {
            node: Some(to),
            text: format!("node {to} receives from {sender} {}", step.text),
            ..step
        })
    }

    /// The report line for a frame between nodes, whose text so far is only a noun phrase that names the
    /// frame. `None` if the frame is irrelevant to the violation.
    fn step(&self, at: Instant, ends: (NodeId, NodeId), frame: &FrameView) -> Option<TraceStep> {
        let subject = self.subject;
        let request = frame.request.map(|(gateway, sequence)| (frame.shard, gateway, sequence));
        let items =
            frame.items.iter().filter_map(|(payload, position)| Some((subject.message(payload)?, position)));
        let published = frame.op.as_ref().and_then(published_by).filter(|tag| subject.follows(*tag));
        let messages: Vec<MessageId> = items.clone().map(|(tag, _)| tag).chain(published).collect();
        let is_followed = request.is_some_and(|request| self.requests.contains(&request));
        let role = self.role(at, ends, frame, !messages.is_empty(), is_followed)?;

        let mut details: Vec<String> = frame.op.iter().map(|op| describe_request(op, request)).collect();
        details.extend(frame.verdict.iter().zip(request).map(|(verdict, (_, gateway, sequence))| {
            format!("{} for request {sequence} of gateway {gateway}", describe_verdict(verdict))
        }));
        details.extend(
            items.map(|(tag, position)| {
                position.map_or(tag.to_string(), |it| format!("{tag} at position {it}"))
            }),
        );
        if messages.is_empty() {
            details.extend(frame.number.map(|(name, value)| format!("{name} {value}")));
            details.extend(frame.session.map(|session| format!("epoch {}", session.epoch)));
        }
        let details = if details.is_empty() { String::new() } else { format!(" ({})", list(details)) };
        let text = format!("the {} frame of shard {}{details}", frame.kind, frame.shard);
        Some(TraceStep {
            messages,
            request,
            shard: Some(frame.shard),
            ..TraceStep::new(at, Some(ends.0), role, text)
        })
    }

    /// The frame's importance in the report; `None` if it concerns no traced message or session.
    fn role(
        &self,
        at: Instant,
        (from, to): (NodeId, NodeId),
        frame: &FrameView,
        has_message: bool,
        is_followed: bool,
    ) -> Option<StepRelevance> {
        let subject = self.subject;
        let is_own = |session: FencingToken| self.sessions.contains(&session.session_id);
        let is_to_gateway = frame.kind.contains("Push")
            || matches!(
                frame.kind,
                "Answer" | "StreamStart" | "SessionResponse" | "LeaderAnnouncement" | "Evicted" | "Yield"
            );
        let gateway = if is_to_gateway { to } else { from };
        if has_message {
            let is_for_subject = frame.session.map_or(subject.nodes.contains(&to), is_own);
            return (!is_to_gateway || is_for_subject).then_some(StepRelevance::Own);
        }
        if let Some(verdict) = &frame.verdict {
            let role = if *verdict == ApplyResult::Applied {
                StepRelevance::Routine
            } else {
                StepRelevance::Context
            };
            return is_followed.then_some(if subject.messages.is_empty() {
                role
            } else {
                StepRelevance::Detail
            });
        }
        let names_client = frame.session.is_some_and(is_own)
            || frame.client_id.as_deref().is_some_and(|id| subject.clients.contains(id))
            || frame.op.as_ref().is_some_and(|op| match op {
                Op::Attach(attach) | Op::AttachAs { attach, .. } => {
                    subject.clients.contains(&*attach.client_id)
                }
                op => session_of(op).is_some_and(is_own) || op.progress().any(|(session, _)| is_own(session)),
            });
        let is_relevant = if let Some(stream) = subject.stream {
            let is_of_stream = matches!(
                frame.kind,
                "LeaderAnnouncement" | "OpenConnections" | "StreamCleanQueue" | "CleanPush"
            );
            stream == (gateway, frame.shard)
                && frame.kind != "Forward"
                && (subject.clients.is_empty() || names_client || is_of_stream)
        } else if subject.messages.is_empty() {
            // A gateway's subscription requests for clean sessions name no session, so match them by node.
            names_client
                || subject.nodes.contains(&gateway)
                    && matches!(
                        frame.op,
                        Some(Op::SubscribeClean { .. } | Op::UnsubscribeClean { .. } | Op::CleanBatch(_))
                    )
        } else {
            // When tracing a message, report only the frames that start or end delivery to its subscriber.
            names_client && matches!(frame.kind, "StreamQueue" | "StreamStart" | "Evicted" | "Yield")
                || subject.has_clean_session(gateway) && frame.kind == "StreamCleanQueue"
        };
        let is_routine = subject.stream.is_none()
            && (frame.kind == "Push" || frame.op.as_ref().is_some_and(|op| op.progress().next().is_some()));
        (is_relevant && at >= subject.since).then_some(if is_routine {
            StepRelevance::Routine
        } else {
            StepRelevance::Context
        })
    }

    /// The report steps for frames that a crash or link failure lost, or that have not arrived by `until`.
    pub(super) fn undelivered(&self, model: &Model<'_>, until: Instant) -> Vec<TraceStep> {
        let steps = self.sent.iter().filter_map(|(transfer, is_link_up, step)| {
            let (from, to, frame) = (transfer.0, transfer.1, &transfer.2);
            let arrivals = self.arrivals.get(transfer).map_or(&[][..], Vec::as_slice);
            let arrivals = &arrivals[arrivals.partition_point(|at| *at < step.at)..];
            let arrival = arrivals.first();
            // A frame can be handled after an interruption, so it is lost only if an arrival is missing.
            let copies =
                self.sent.iter().filter(|(other, is_up, it)| *is_up && it.at >= step.at && other == transfer);
            if *is_link_up && copies.count() <= arrivals.len() {
                return None;
            }
            let interruption = faults::next(model, step.at, |kind| match *kind {
                EventKind::NodeDown { node, .. } => node == to,
                EventKind::PeerDown { node, peer } => (node, peer) == (to, from),
                _ => false,
            });
            let interruption =
                interruption.filter(|it| it.at <= until && arrival.is_none_or(|at| it.at < *at));
            let sends = format!("node {from} sends to node {to} {frame}");
            let describe = |record| faults::describe(model, record, step.at, &[from, to]);
            let (is_loss, text) = if !is_link_up {
                (true, format!("node {from} discards {frame}, because it has no link to node {to}"))
            } else if let Some(stop) = faults::stop_before(model, to, step.at) {
                (true, format!("{sends}, after {}", describe(stop)))
            } else if let Some(record) = interruption {
                (true, format!("{sends}, which node {to} does not handle before {}", describe(record)))
            } else if arrival.is_none() {
                (false, format!("{sends}, which node {to} has not handled by {}", DisplaySeconds(until)))
            } else {
                return None;
            };
            Some(TraceStep { text, loss: is_loss.then_some(LossKind::Frame), ..step.clone() })
        });
        steps.collect()
    }

    /// The oldest request of a live gateway without a final answer at `until`, and when it was first sent.
    pub(super) fn unanswered(&self, model: &Model<'_>, until: Instant) -> Option<(RequestId, Instant)> {
        let open = self.open.iter().filter(|((shard, gateway, _), sent_at)| {
            **sent_at + OVERDUE <= until
                && faults::next_stop(model, gateway.node, **sent_at).is_none_or(|stop| stop.at > until)
                && self.gateways.get(&(*shard, gateway.node)) == Some(gateway)
        });
        open.map(|(request, sent_at)| (*request, *sent_at)).min_by_key(|(_, sent_at)| *sent_at)
    }
}

/// The session and connection epoch on whose behalf a gateway requests `op`, if `op` names them.
fn session_of(op: &Op) -> Option<FencingToken> {
    match op {
        Op::Publish(publish) | Op::RetryUnlogged { publish, .. } => Some(publish.session),
        Op::Detach(detach) => Some(detach.session),
        Op::Release { session, .. }
        | Op::Subscribe { session, .. }
        | Op::Unsubscribe { session, .. }
        | Op::Touch { session, .. }
        | Op::AskTaken { session, .. } => Some(*session),
        _ => None,
    }
}
