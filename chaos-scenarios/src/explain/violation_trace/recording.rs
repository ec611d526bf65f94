//! Records the core's diagnostic events (probes) during a run, and each replica's state for the messages and
//! sessions that a violation names.

use super::subject::TraceSubject;
use broker_core::TopicFilter;
use broker_core::ids::{NodeId, Offset, QueuePos, SessionId, ShardId};
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::internal::probe::ProbeEvent;
use broker_core::internal::shard::queue::QueueSlot;
use broker_core::internal::shard::{GatewayId, ShardState};
use broker_core::time::{Instant, WallTime};
use sim::ProbeObserver;
use sim::history::MessageId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

/// An item in a shard's state, such as a queued message, a session or a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StateItem {
    pub(super) kind: StateItemKind,
    /// A noun phrase that identifies the item in a report.
    pub(super) name: String,
    /// The properties that a report prints after the item's name, such as "offline" for a session.
    status: Option<String>,
    /// The time, on the shard's clock, at which this message or session expires, or this will message is due.
    pub(super) deadline: Option<WallTime>,
}

impl fmt::Display for StateItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.status.iter().try_for_each(|status| write!(f, " ({status})"))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StateItemKind {
    /// A traced message in a queue, in the retained store or stored as a will message.
    Message(MessageId),
    /// A session's record, in the shard that owns the session.
    Session,
    /// State that determines how a shard handles a traced message: a matching subscription, or another
    /// retained message on the topic.
    Routing,
    /// The packet identifier of a QoS 2 exchange, until its PUBREL.
    PacketId,
}

pub(super) enum TraceObservation {
    Probe(ProbeEvent),
    State { shard: ShardId, time: WallTime, facts: Rc<[StateItem]> },
}

pub(super) struct TraceRecording {
    pub(super) subject: TraceSubject,
    /// The time at which the recording ends: when the history first proves the violation.
    pub(super) until: Instant,
    pub(super) observations: Vec<(Instant, NodeId, TraceObservation)>,
    replicas: BTreeMap<(NodeId, ShardId), ReplicaContents>,
    /// The tag and expiry time of each traced message, by shard and offset. Once a message has moved to disk,
    /// only its offset identifies it.
    offsets: BTreeMap<(ShardId, Offset), (MessageId, Option<WallTime>)>,
}

#[derive(Default)]
struct ReplicaContents {
    /// For each queue: the position at which the search for traced messages resumes, and the positions at
    /// which they were found. Queues only grow at their tail, so no position is searched twice.
    queues: BTreeMap<QueueId, (QueuePos, Vec<QueuePos>)>,
    facts: Rc<[StateItem]>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum QueueId {
    Session(SessionId),
    CleanQueue(GatewayId),
}

impl TraceRecording {
    pub(super) fn new(subject: TraceSubject, until: Instant) -> Self {
        TraceRecording {
            subject,
            until,
            observations: Vec::new(),
            replicas: BTreeMap::new(),
            offsets: BTreeMap::new(),
        }
    }

    /// The client identifier of the connection that the violation text `statement` names by session and
    /// epoch.
    pub(super) fn client_of_token(&self, statement: &str) -> Option<String> {
        self.observations.iter().find_map(|(.., observation)| match observation {
            TraceObservation::Probe(ProbeEvent::Connected { client_id, session, .. }) => {
                statement.contains(&format!("{session:?}")).then(|| client_id.to_string())
            }
            _ => None,
        })
    }

    /// Finds the traced messages in the queues of the traced sessions, and in the queues that their gateways
    /// share among clean sessions.
    fn queued(&mut self, state: &ShardState, replica: &mut ReplicaContents) -> Vec<StateItem> {
        let TraceRecording { subject, offsets, .. } = self;
        let (mut searched, mut facts) = (std::mem::take(&mut replica.queues), Vec::new());
        let mut search = |id,
                          name: &dyn Fn() -> Option<String>,
                          tail: QueuePos,
                          at: &dyn Fn(QueuePos) -> Option<Offset>| {
            let (from, mut positions) = searched.remove(&id).unwrap_or_default();
            positions.extend((from.0..tail.0).map(QueuePos));
            positions.retain(|position| {
                let Some(offset) = at(*position) else { return false };
                let key = (state.shard(), offset);
                // A log that has lost entries reuses their offsets, so check which message is there now.
                if let Some(message) = state.message_in_memory(offset) {
                    match subject.message(&message.payload) {
                        Some(tag) => offsets.insert(key, (tag, message.expires_at)),
                        None => offsets.remove(&key),
                    };
                }
                let Some(&(tag, deadline)) = offsets.get(&key) else { return false };
                let Some(name) = name() else { return false };
                let name = format!("{tag} at position {position} of {name}");
                facts.push(StateItem { kind: StateItemKind::Message(tag), name, status: None, deadline });
                true
            });
            replica.queues.insert(id, (tail, positions));
        };
        // Search the other queues too, to learn the offsets: a shared subscription can move a message that is
        // already on disk into a traced queue.
        for (session, it) in state.session_states() {
            let is_traced = subject.receivers.contains(&*it.client_id);
            let at = |position| match it.queue.get(position)? {
                QueueSlot::Waiting(queued) => Some(queued.offset),
                QueueSlot::Received | QueueSlot::Done => None,
            };
            search(
                QueueId::Session(session),
                &|| is_traced.then(|| format!("the queue of '{}'", it.client_id)),
                it.queue.tail(),
                &at,
            );
        }
        for gateway in state.gateways().filter(|gateway| subject.has_clean_session(gateway.node)) {
            let Some(clean_queue) = state.clean_queue(gateway) else { continue };
            let at = |position| Some(clean_queue.get(position)?.offset);
            search(
                QueueId::CleanQueue(gateway),
                &|| Some(format!("the clean-session queue of gateway {gateway}")),
                clean_queue.tail(),
                &at,
            );
        }
        facts
    }

    /// Adds the traced clients' sessions and will messages in `state` to `facts`.
    fn sessions(&self, state: &ShardState, facts: &mut Vec<StateItem>) {
        for session in self.subject.clients.iter().filter_map(|client| state.session_of(client)) {
            let (client, expiry_s) = (&session.client_id, session.expiry_s);
            let place = match session.gateway {
                // A standalone node has no gateway ID.
                Some(gateway) if gateway == GatewayId::default() => "connected".to_owned(),
                Some(gateway) => format!("connected at gateway {gateway}"),
                None => "offline".to_owned(),
            };
            let status = Some(format!("{place}, epoch {}, expiry interval {expiry_s} s", session.epoch));
            let name = format!("the session of '{client}'");
            facts.push(StateItem {
                kind: StateItemKind::Session,
                name,
                status,
                deadline: session.expires_at,
            });
            if let Some(will) = &session.will {
                let kind = self
                    .subject
                    .message(&will.message.payload)
                    .map_or(StateItemKind::Session, StateItemKind::Message);
                let tag = MessageId::parse(&will.message.payload)
                    .map(|tag| format!("{tag} as "))
                    .unwrap_or_default();
                let (name, status) =
                    (format!("{tag}the will of '{client}'"), Some(format!("delay {} s", will.delay_s)));
                facts.push(StateItem { kind, name, status, deadline: session.will_due });
            }
        }
    }

    /// Adds to `facts` the subscriptions, packet identifiers and retained messages that concern traced
    /// messages.
    fn routing(&self, state: &ShardState, facts: &mut Vec<StateItem>) {
        let TraceSubject { messages, clients, packet_ids, .. } = &self.subject;
        let fact = |kind, name| StateItem { kind, name, status: None, deadline: None };
        let matches = |filter: &&TopicFilter| messages.iter().any(|message| filter.matches(&message.topic));
        for (_, session_state) in state.session_states() {
            let client = &session_state.client_id;
            for filter in session_state.routes.keys().filter(|_| clients.contains(&**client)).filter(matches)
            {
                let status =
                    Some(if session_state.bound.is_some() { "connected" } else { "offline" }.to_owned());
                facts.push(StateItem {
                    status,
                    ..fact(StateItemKind::Routing, format!("the route of '{client}' for '{filter}'"))
                });
            }
            for (_, id) in packet_ids.iter().filter(|(publisher, _)| *publisher == **client) {
                if session_state.inbound.iter().any(|held| held.get() == *id) {
                    facts.push(fact(
                        StateItemKind::PacketId,
                        format!("the unreleased packet identifier {id} of '{client}'"),
                    ));
                }
            }
        }
        for gateway in state.gateways().filter(|gateway| self.subject.has_clean_session(gateway.node)) {
            for filter in state
                .clean_queue(gateway)
                .into_iter()
                .flat_map(|clean_queue| clean_queue.filters())
                .filter(matches)
            {
                facts.push(fact(
                    StateItemKind::Routing,
                    format!("the subscription of gateway {gateway} to '{filter}'"),
                ));
            }
        }
        let topics = messages.iter().filter(|message| message.retain).map(|message| message.topic.as_str());
        for topic in topics.collect_btree::<BTreeSet<_>>() {
            let Ok(filter) = TopicFilter::parse(&topic.into()) else { continue };
            state.retained(&filter, WallTime::default(), |message| {
                let Some(tag) = MessageId::parse(&message.payload) else { return };
                let kind = if self.subject.follows(tag) {
                    StateItemKind::Message(tag)
                } else {
                    StateItemKind::Routing
                };
                let name = format!("{tag} as the retained message of '{topic}'");
                facts.push(StateItem { deadline: message.expires_at, ..fact(kind, name) });
            });
        }
    }
}

impl ProbeObserver for TraceRecording {
    fn on_start(&mut self, node: NodeId) {
        self.replicas.retain(|(other, _), _| *other != node);
    }

    fn on_probe(&mut self, at: Instant, node: NodeId, probe: ProbeEvent) {
        if at <= self.until {
            self.observations.push((at, node, TraceObservation::Probe(probe)));
        }
    }

    fn on_state(&mut self, at: Instant, node: NodeId, state: &ShardState) {
        if at > self.until {
            return;
        }
        let shard = state.shard();
        let mut replica = self.replicas.remove(&(node, shard)).unwrap_or_default();
        let mut facts = self.queued(state, &mut replica);
        self.sessions(state, &mut facts);
        self.routing(state, &mut facts);
        if *replica.facts != *facts {
            replica.facts = facts.into();
        }
        let observation = TraceObservation::State { shard, time: state.time(), facts: replica.facts.clone() };
        self.observations.push((at, node, observation));
        self.replicas.insert((node, shard), replica);
    }
}
