//! Turns a history into the terms that checkers use: sessions, subscriptions, publishes and
//! deliveries.
//!
//! The model is derived once a run, and all checkers share it. It relies on what clients saw. If the answer
//! to an operation never came, the operation may or may not have happened, and this never becomes clear
//! later. Each derived fact therefore states whether it surely holds or only may hold.

pub(crate) mod admin;
pub(crate) mod availability;
pub(crate) mod bridges;
mod claims;
mod connections;
mod counted_drops;
mod deletions;
mod deliveries;
mod fault_timeline;
mod options;
pub(crate) mod owed;
mod publishes;
pub(crate) mod requests;
mod session_lifetimes;
mod settled_queues;
mod sockets;
mod stale_frames;
mod subscriptions;
mod tenure;
mod writes;

pub use connections::{Conn, TAKEN_OVER};
pub use deliveries::{Copy, Delivery};
pub(crate) use fault_timeline::Close;
pub use fault_timeline::{Down, FaultTimeline, LATE_DETACH, SETTLING, Window};
pub(crate) use options::POLICY_DELAY;
pub use owed::{Missing, Owed};
pub use publishes::{Published, Sending};
pub use session_lifetimes::{Began, Expectation, Gone, SessionLifetime};
pub use subscriptions::{Grant, Sub};
pub(crate) use tenure::{garbled_at, held_until};
pub use writes::Write;

use crate::case_counter::CaseCounter;
use broker_core::FeatureLevel;
use broker_core::TopicName;
use broker_core::auth::Action;
use broker_core::event::{DropReason, Event};
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::message::is_node;
use broker_core::time::Instant;
use sim::history::{ClientNo, History, Packet, Record, Tag, What};
use sim::scenario::Scenario;
use std::collections::BTreeMap;
use std::ops::Range;

/// An index into `History::records`, called a *place*. A lower place happened earlier.
pub type RecordIndex = usize;

/// An index into [`Model::lives`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LifetimeId(pub usize);

/// The broker's recorded reasons for dropping a message, by subscriber's client identifier and message. The
/// identifier is `None` if the drop affects all subscribers: the broker routed the message to no session, or
/// did not forward it to another node.
pub type Drops<'a> = BTreeMap<(Option<&'a str>, Tag), Vec<(RecordIndex, DropReason)>>;

/// A history, with the data that is derived from it.
#[derive(Debug)]
pub struct Model<'a> {
    /// The settings of the run (limits, access lists, durability) and its faults.
    pub scenario: &'a Scenario,
    /// The history of the run.
    pub history: &'a History,
    /// Faults, crashes, and how far clocks can be trusted.
    pub ground: FaultTimeline<'a>,
    /// All connections.
    pub conns: BTreeMap<ConnId, Conn<'a>>,
    /// Connections by MQTT client identifier, in the order of their CONNECT.
    pub by_client_id: BTreeMap<&'a str, Vec<ConnId>>,
    /// The lifetimes of sessions, from creation to replacement, sorted by client identifier and then by time.
    pub lives: Vec<SessionLifetime<'a>>,
    /// The session lifetime of each accepted connection.
    pub life_of: BTreeMap<ConnId, LifetimeId>,
    /// The subscriptions of each session lifetime, in the order of their requests.
    pub subs: Vec<Vec<Sub<'a>>>,
    /// The messages by tag, including wills.
    pub published: BTreeMap<Tag, Published<'a>>,
    /// The deliveries to each session lifetime, in order.
    pub deliveries: Vec<Vec<Delivery<'a>>>,
    /// The reasons the broker recorded for not delivering a message, by client identifier and
    /// message.
    pub drops: Drops<'a>,
    /// The publishes that set or clear each topic's retained message, in the order of their first
    /// transmission.
    pub writes: BTreeMap<&'a str, Vec<Write>>,
    /// The deliveries that the broker had to make, and whether each happened.
    pub owed: Vec<Owed>,
    /// The largest payload that anybody sent, in bytes.
    pub payload_bytes_max: u64,
    /// The cases that the running checker has judged or exempted.
    pub(crate) cases: CaseCounter,
}

impl<'a> Model<'a> {
    /// Reads `history`, which is a run of `scenario`.
    pub fn new(scenario: &'a Scenario, history: &'a History) -> Self {
        let ground = FaultTimeline::new(scenario, history);
        let mut conns = connections::read(history, ground.is_cluster());
        let by_client_id = session_lifetimes::by_client_id(&conns);
        connections::note_goodbyes(history, &ground, &mut conns, &by_client_id);
        let lives = session_lifetimes::read(history, &ground, &conns, &by_client_id);
        let life_of = lives.iter().flat_map(|life| life.conns.iter().map(|conn| (*conn, life.no))).collect();
        let mut model = Model {
            scenario,
            history,
            ground,
            conns,
            by_client_id,
            lives,
            life_of,
            subs: Vec::new(),
            published: BTreeMap::new(),
            deliveries: Vec::new(),
            drops: drops(history),
            writes: writes::read(history),
            owed: Vec::new(),
            payload_bytes_max: payload_bytes_max(history),
            cases: CaseCounter::default(),
        };
        model.subs = subscriptions::read(&model);
        model.published = publishes::read(&model);
        model.deliveries = deliveries::read(&model);
        options::upgrade_qos0(&mut model);
        model.owed = owed::read(&model);
        counted_drops::attribute(&mut model);
        model.refuse_unauthorized_writes();
        model.ground.admin.add_writes(&mut model.writes);
        model
    }

    /// Marks retained publishes that the access rules deny as refused. MQTT 3.1.1 acknowledges such a publish
    /// like any other, so the response does not show the refusal. The acknowledgement may belong to a resend,
    /// so the client must have had the permission on each connection.
    fn refuse_unauthorized_writes(&mut self) {
        let mut writes = std::mem::take(&mut self.writes);
        for (topic, list) in &mut writes {
            for write in list {
                let mut conns = write.sent.iter().map(|(_, conn)| &self.conns[conn]);
                write.refused |= conns.any(|conn| self.allowed(conn, Action::Publish, topic) != Some(true));
            }
        }
        self.writes = writes;
    }

    /// The client identifier of the connection that sent a [`Write`]. `None` for the operator's writes.
    pub(crate) fn writer(&self, conn: ConnId) -> Option<&'a str> {
        self.conns.get(&conn)?.client_id()
    }

    /// The record at `place`.
    pub fn record(&self, place: RecordIndex) -> &'a Record {
        &self.history.records[place]
    }

    /// When the record at `place` was made.
    pub fn at(&self, place: RecordIndex) -> Instant {
        self.history.records[place].at
    }

    /// The index of the first record at or after `at`.
    pub(crate) fn index_at(&self, at: Instant) -> RecordIndex {
        self.history.records.partition_point(|record| record.at < at)
    }

    /// When a member first reported that its cluster has at least this feature level.
    pub(crate) fn level_reached_at(&self, wanted: FeatureLevel) -> Option<Instant> {
        let mut records = self.history.records.iter();
        Some(records.find(|record| matches!(record.what, What::Cluster { level, .. } if level >= wanted))?.at)
    }

    /// The time from which all gateways and shards are certainly at this feature level.
    pub(crate) fn supported_from(&self, level: FeatureLevel) -> Option<Instant> {
        if self.ground.is_cluster() {
            return self.ground.caught_up_at(self.level_reached_at(level)?);
        }
        let mut starts = self.ground.ups.iter().map(|(place, node)| (self.at(*place), *node));
        starts.find(|(at, node)| self.ground.program(*node, *at) >= level).map(|(at, _)| at)
    }

    /// The feature level that `node` last reported before the record `place`. A cluster starts at level 1,
    /// and stays there until its leader reaches all members.
    pub(crate) fn reported_level(&self, node: NodeId, place: RecordIndex) -> Option<FeatureLevel> {
        self.history.records[..place].iter().rev().find_map(|record| match record.what {
            What::Cluster { node: reporter, level, .. } if reporter == node => Some(level),
            _ => None,
        })
    }

    /// The session lifetimes with their subscriptions and deliveries.
    pub fn sessions(&self) -> impl Iterator<Item = (&SessionLifetime<'a>, &[Sub<'a>], &[Delivery<'a>])> {
        self.lives.iter().map(|life| (life, &self.subs[life.no.0][..], &self.deliveries[life.no.0][..]))
    }

    /// The session lifetime with the index `no`.
    pub fn life(&self, no: LifetimeId) -> &SessionLifetime<'a> {
        &self.lives[no.0]
    }

    /// The records of all connections of a session lifetime, in order.
    pub(crate) fn places_of(&self, life: &SessionLifetime<'_>) -> Vec<RecordIndex> {
        let mut places: Vec<RecordIndex> =
            life.conns.iter().flat_map(|conn| self.conns[conn].places.iter().copied()).collect();
        places.sort_unstable();
        places
    }

    /// The last connection of a session lifetime that was accepted before `place`.
    pub fn conn_before(&self, life: &SessionLifetime<'_>, place: RecordIndex) -> Option<&Conn<'a>> {
        let conns = life.conns.iter().rev().map(|conn| &self.conns[conn]);
        conns.into_iter().find(|conn| conn.accepted().is_some_and(|accepted| accepted < place))
    }

    /// The required value of Session Present in the CONNACK of `conn`.
    pub fn expectation(&self, conn: &Conn<'_>) -> Expectation {
        let list = conn.client_id().and_then(|client_id| self.by_client_id.get(client_id));
        list.map_or(Expectation::Either, |list| {
            session_lifetimes::expectation(self.history, &self.ground, &self.conns, list, conn)
        })
    }

    /// Whether the client of `conn` was allowed `action` on `topic` as long as it was connected.
    /// `None` if the answer changed meanwhile. A gateway applies new rules to a connection until it has
    /// removed that connection, which may be long after the client closed it.
    pub fn allowed(&self, conn: &Conn<'_>, action: Action, topic: &str) -> Option<bool> {
        self.may(conn, action, &TopicName::parse(topic.into()).ok()?)
    }

    /// Whether a client was allowed `action` on `topic` during this time. `None` if the access list changed
    /// that permission meanwhile.
    pub fn allowed_between(
        &self,
        client: ClientNo,
        action: Action,
        topic: &str,
        (from, until): (Instant, Instant),
    ) -> Option<bool> {
        self.allowed_on(client, action, &TopicName::parse(topic.into()).ok()?, (from, until))
    }

    /// Like [`Model::allowed`], for a topic that is parsed already.
    pub(crate) fn may(&self, conn: &Conn<'_>, action: Action, topic: &TopicName) -> Option<bool> {
        let (_, sent_at, _) = conn.connect?;
        let closed_at = conn.closed.map_or(self.ground.last_at, |(_, at, _)| at);
        let until =
            self.ground.gateway_closes.get(&conn.id).map_or(closed_at, |close| closed_at.max(close.at));
        self.allowed_on(conn.client, action, topic, (sent_at, until))
    }

    /// Whether every client with this identifier was allowed to read `topic` during the whole run.
    pub(crate) fn may_always_read(&self, client_id: &str, topic: &TopicName) -> bool {
        let mut clients =
            self.by_client_id.get(client_id).into_iter().flatten().map(|conn| self.conns[conn].client);
        let run = (Instant::ZERO, self.ground.last_at);
        self.scenario.acl.is_empty()
            || clients.all(|client| self.allowed_on(client, Action::Subscribe, topic, run) == Some(true))
    }

    fn allowed_on(
        &self,
        client: ClientNo,
        action: Action,
        topic: &TopicName,
        (from, until): (Instant, Instant),
    ) -> Option<bool> {
        let begun = self.scenario.acl.iter().map(|list| list.from).filter(|at| from < *at && *at <= until);
        let mut answers = std::iter::once(from)
            .chain(begun)
            .map(|at| self.scenario.permissions(client, at).allows(action, topic));
        let first = answers.next()?;
        answers.all(|answer| answer == first).then_some(first)
    }

    /// Whether the history contains the broker's own events.
    pub fn has_events(&self) -> bool {
        self.history.events().next().is_some()
    }

    /// The recorded reasons why `tag` did not reach `client_id`.
    pub fn reasons(&self, client_id: &'a str, tag: Tag) -> impl Iterator<Item = (RecordIndex, DropReason)> {
        let own = self.drops.get(&(Some(client_id), tag)).into_iter().flatten();
        own.chain(self.drops.get(&(None, tag)).into_iter().flatten()).copied()
    }

    /// Whether the broker withheld `tag` from `life` within `places`, because the client lacked the permission.
    pub(crate) fn was_withheld(
        &self,
        life: &SessionLifetime<'_>,
        tag: Tag,
        places: Range<RecordIndex>,
    ) -> bool {
        let mut drops = self.drops.get(&(Some(life.client_id), tag)).into_iter().flatten();
        drops.any(|(place, reason)| *reason == DropReason::NotAuthorized && places.contains(place))
    }

    /// Whether `tag` has a recorded drop reason for `life`, other than the end of the session. That end
    /// cannot explain why a message was missing earlier.
    pub(crate) fn was_dropped_while_alive(&self, life: &SessionLifetime<'_>, tag: Tag) -> bool {
        self.reasons(life.client_id, tag).any(|(_, reason)| match reason {
            DropReason::RetainedFull => {
                self.published.get(&tag).is_none_or(|it| !self.is_delivered_unretained(it))
            }
            reason => reason != DropReason::SessionEnded,
        })
    }

    /// The client of the scenario that used `life` last.
    pub fn client_of(&self, life: &SessionLifetime<'_>) -> ClientNo {
        self.conns[life.conns.last().expect("a session lifetime has a connection")].client
    }
}

fn payload_bytes_max(history: &History) -> u64 {
    let sent = history.records.iter().filter_map(|record| match &record.what {
        What::Sent { packet: Packet::Publish(publish), .. } => Some(publish.payload.len() as u64),
        _ => None,
    });
    sent.max().unwrap_or(0)
}

fn drops(history: &History) -> Drops<'_> {
    let mut drops = Drops::new();
    for (place, record) in history.records.iter().enumerate() {
        // Without a later grant, the client cannot tell a locked message from a dropped one.
        if let What::Broker { event: Event::Locked { client_id, payload, .. }, .. } = &record.what
            && let Some(tag) = Tag::parse(payload)
        {
            drops.entry((Some(&**client_id), tag)).or_default().push((place, DropReason::NotAuthorized));
        }
        if let What::Broker { event: Event::Dropped { client_id, payload, reason, .. }, .. } = &record.what
            && let Some(tag) = Tag::parse(payload)
            // QoS 0 may be lost in transit under the same conditions whether or not a node records it.
            && *reason != DropReason::InTransit
        {
            // A message that was dropped on its way to another node reaches none of that node's clients.
            let client_id = client_id.as_deref().filter(|client_id| !is_node(client_id));
            drops.entry((client_id, tag)).or_default().push((place, *reason));
        }
    }
    drops
}

#[cfg(test)]
mod tests;
