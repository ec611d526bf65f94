//! Records the core's diagnostic events (probes) during a run, and each replica's state for the messages and
//! sessions that a violation names.

use super::subject::Subject;
use broker_core::TopicFilter;
use broker_core::ids::{Incarnation, NodeId, Offset, Position, ShardId};
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::queue::Slot;
use broker_core::internal::shard::{GatewayId, ShardState};
use broker_core::time::{Instant, WallTime};
use sim::Observer;
use sim::history::Tag;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

/// An item in a shard's state, such as a queued message, a session or a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fact {
    pub(super) kind: FactKind,
    /// A noun phrase that identifies the item in a report.
    pub(super) name: String,
    /// The properties that a report prints after the item's name, such as "offline" for a session.
    status: Option<String>,
    /// The time, on the shard's clock, at which this message or session expires, or this will message is due.
    pub(super) deadline: Option<WallTime>,
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.status.iter().try_for_each(|status| write!(f, " ({status})"))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FactKind {
    /// A traced message in a queue, in the retained store or stored as a will message.
    Message(Tag),
    /// A session's record, in the shard that owns the session.
    Session,
    /// State that determines how a shard handles a traced message: a matching subscription, or another
    /// retained message on the topic.
    Routing,
    /// The packet identifier of a QoS 2 exchange, until its PUBREL.
    PacketId,
}

pub(super) enum Observation {
    Probe(Probe),
    State { shard: ShardId, time: WallTime, facts: Rc<[Fact]> },
}

pub(super) struct Recording {
    pub(super) subject: Subject,
    /// The time at which the recording ends: when the history first proves the violation.
    pub(super) until: Instant,
    pub(super) observations: Vec<(Instant, NodeId, Observation)>,
    replicas: BTreeMap<(NodeId, ShardId), Replica>,
    /// The tag and expiry time of each traced message, by shard and offset. Once a message has moved to disk,
    /// only its offset identifies it.
    offsets: BTreeMap<(ShardId, Offset), (Tag, Option<WallTime>)>,
}

#[derive(Default)]
struct Replica {
    /// For each queue: the position at which the search for traced messages resumes, and the positions at
    /// which they were found. Queues only grow at their tail, so no position is searched twice.
    queues: BTreeMap<QueueId, (Position, Vec<Position>)>,
    facts: Rc<[Fact]>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum QueueId {
    Session(Incarnation),
    Hub(GatewayId),
}

impl Recording {
    pub(super) fn new(subject: Subject, until: Instant) -> Self {
        Recording {
            subject,
            until,
            observations: Vec::new(),
            replicas: BTreeMap::new(),
            offsets: BTreeMap::new(),
        }
    }

    /// The client identifier of the connection that the violation text `statement` names by session and
    /// epoch.
    pub(super) fn client_of_attachment(&self, statement: &str) -> Option<String> {
        self.observations.iter().find_map(|(.., observation)| match observation {
            Observation::Probe(Probe::Connected { client_id, session, .. }) => {
                statement.contains(&format!("{session:?}")).then(|| client_id.to_string())
            }
            _ => None,
        })
    }

    /// Finds the traced messages in the queues of the traced sessions, and in the queues that their gateways
    /// share among clean sessions.
    fn queued(&mut self, state: &ShardState, replica: &mut Replica) -> Vec<Fact> {
        let Recording { subject, offsets, .. } = self;
        let (mut searched, mut facts) = (std::mem::take(&mut replica.queues), Vec::new());
        let mut search = |id,
                          name: &dyn Fn() -> Option<String>,
                          tail: Position,
                          at: &dyn Fn(Position) -> Option<Offset>| {
            let (from, mut positions) = searched.remove(&id).unwrap_or_default();
            positions.extend((from.0..tail.0).map(Position));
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
                facts.push(Fact { kind: FactKind::Message(tag), name, status: None, deadline });
                true
            });
            replica.queues.insert(id, (tail, positions));
        };
        // Search the other queues too, to learn the offsets: a shared subscription can move a message that is
        // already on disk into a traced queue.
        for (session, it) in state.participants() {
            let is_traced = subject.receivers.contains(&*it.client_id);
            let at = |position| match it.queue.get(position)? {
                Slot::Waiting(queued) => Some(queued.offset),
                Slot::Received | Slot::Done => None,
            };
            search(
                QueueId::Session(session),
                &|| is_traced.then(|| format!("the queue of '{}'", it.client_id)),
                it.queue.tail(),
                &at,
            );
        }
        for gateway in state.gateways().filter(|gateway| subject.has_clean_session(gateway.node)) {
            let Some(hub) = state.hub(gateway) else { continue };
            let at = |position| Some(hub.get(position)?.offset);
            search(
                QueueId::Hub(gateway),
                &|| Some(format!("the hub queue of gateway {gateway}")),
                hub.tail(),
                &at,
            );
        }
        facts
    }

    /// Adds the traced clients' sessions and will messages in `state` to `facts`.
    fn sessions(&self, state: &ShardState, facts: &mut Vec<Fact>) {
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
            facts.push(Fact { kind: FactKind::Session, name, status, deadline: session.expires_at });
            if let Some(will) = &session.will {
                let kind =
                    self.subject.message(&will.message.payload).map_or(FactKind::Session, FactKind::Message);
                let tag =
                    Tag::parse(&will.message.payload).map(|tag| format!("{tag} as ")).unwrap_or_default();
                let (name, status) =
                    (format!("{tag}the will of '{client}'"), Some(format!("delay {} s", will.delay_s)));
                facts.push(Fact { kind, name, status, deadline: session.will_due });
            }
        }
    }

    /// Adds to `facts` the subscriptions, packet identifiers and retained messages that concern traced
    /// messages.
    fn routing(&self, state: &ShardState, facts: &mut Vec<Fact>) {
        let Subject { messages, clients, packet_ids, .. } = &self.subject;
        let fact = |kind, name| Fact { kind, name, status: None, deadline: None };
        let matches = |filter: &&TopicFilter| messages.iter().any(|message| filter.matches(&message.topic));
        for (_, participant) in state.participants() {
            let client = &participant.client_id;
            for filter in participant.routes.keys().filter(|_| clients.contains(&**client)).filter(matches) {
                let status =
                    Some(if participant.bound.is_some() { "connected" } else { "offline" }.to_owned());
                facts.push(Fact {
                    status,
                    ..fact(FactKind::Routing, format!("the route of '{client}' for '{filter}'"))
                });
            }
            for (_, id) in packet_ids.iter().filter(|(publisher, _)| *publisher == **client) {
                if participant.inbound.iter().any(|held| held.get() == *id) {
                    facts.push(fact(
                        FactKind::PacketId,
                        format!("the unreleased packet identifier {id} of '{client}'"),
                    ));
                }
            }
        }
        for gateway in state.gateways().filter(|gateway| self.subject.has_clean_session(gateway.node)) {
            for filter in state.hub(gateway).into_iter().flat_map(|hub| hub.filters()).filter(matches) {
                facts.push(fact(
                    FactKind::Routing,
                    format!("the subscription of gateway {gateway} to '{filter}'"),
                ));
            }
        }
        let topics = messages.iter().filter(|message| message.retain).map(|message| message.topic.as_str());
        for topic in topics.collect_btree::<BTreeSet<_>>() {
            let Ok(filter) = TopicFilter::parse(&topic.into()) else { continue };
            state.retained(&filter, WallTime::default(), |message| {
                let Some(tag) = Tag::parse(&message.payload) else { return };
                let kind = if self.subject.follows(tag) { FactKind::Message(tag) } else { FactKind::Routing };
                let name = format!("{tag} as the retained message of '{topic}'");
                facts.push(Fact { deadline: message.expires_at, ..fact(kind, name) });
            });
        }
    }
}

impl Observer for Recording {
    fn on_start(&mut self, node: NodeId) {
        self.replicas.retain(|(other, _), _| *other != node);
    }

    fn on_probe(&mut self, at: Instant, node: NodeId, probe: Probe) {
        if at <= self.until {
            self.observations.push((at, node, Observation::Probe(probe)));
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
        let observation = Observation::State { shard, time: state.time(), facts: replica.facts.clone() };
        self.observations.push((at, node, observation));
        self.replicas.insert((node, shard), replica);
    }
}
