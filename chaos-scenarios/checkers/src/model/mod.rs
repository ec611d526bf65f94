//! Turns a history into the terms that checkers use: sessions, subscriptions, publishes and
//! deliveries.
//!
//! The model is derived once a run, and all checkers share it. It relies on what clients saw. If the answer
//! to an operation never came, the operation may or may not have happened, and this never becomes clear
//! later. Each derived fact therefore states whether it surely holds or only may hold.

pub(crate) mod admin;
pub(crate) mod archive;
pub(crate) mod availability;
pub(crate) mod bridges;
mod connections;
mod deletions;
mod deliveries;
pub(crate) mod expected_deliveries;
mod fault_timeline;
mod obligations;
mod options;
mod publishes;
mod queries;
pub(crate) mod requests;
mod session_lifetimes;
mod settled_queues;
mod sockets;
mod subscriptions;
mod tenure;
mod writes;

pub use connections::{Conn, TAKEN_OVER};
pub use deliveries::{Delivery, DeliveryKind};
pub use expected_deliveries::{DeliveryStatus, ExpectedDelivery};
pub(crate) use fault_timeline::ConnectionClose;
pub use fault_timeline::{FaultTimeline, FaultWindow, LATE_DETACH, NodeOutage, SETTLING};
pub(crate) use options::POLICY_DELAY;
pub use publishes::{Publication, PublishAttempt};
pub use session_lifetimes::{ExpectedSessionPresent, NoSessionReason, SessionLifetime, SessionStart};
pub use subscriptions::{SubAckResult, SubscribedFilter};
pub(crate) use tenure::{garbled_at, held_until};
pub use writes::RetainedWrite;

use crate::case_counter::CaseCounter;
use archive::ArchiveLog;
use broker_core::FeatureLevel;
use broker_core::TopicName;
use broker_core::auth::Action;
use broker_core::event::{DropReason, Event};
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::base::ids::is_archive;
use broker_core::internal::message::is_node;
use broker_core::time::Instant;
use sim::history::{AdminEvent, ClientIndex, EventKind, History, MessageId, Packet, Record};
use sim::scenario::Scenario;
use std::collections::BTreeMap;
use std::ops::Range;

/// An index into `History::records`. A record with a lower index happened earlier.
pub type RecordIndex = usize;

/// An index into [`Model::lifetimes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LifetimeId(pub usize);

/// The broker's recorded reasons for dropping a message, by subscriber's client identifier and message. The
/// identifier is `None` if the drop affects all subscribers: the broker routed the message to no session, or
/// did not forward it to another node.
pub type RecordedDrops<'a> = BTreeMap<(Option<&'a str>, MessageId), Vec<(RecordIndex, DropReason)>>;

/// A history, with the data that is derived from it.
#[derive(Debug)]
pub struct Model<'a> {
    /// The settings of the run (limits, access lists, durability) and its faults.
    pub scenario: &'a Scenario,
    /// The history of the run.
    pub history: &'a History,
    /// Faults, crashes, and how far clocks can be trusted.
    pub faults: FaultTimeline<'a>,
    /// All connections.
    pub conns: BTreeMap<ConnId, Conn<'a>>,
    /// Connections by MQTT client identifier, in the order of their CONNECT.
    pub by_client_id: BTreeMap<&'a str, Vec<ConnId>>,
    /// The lifetimes of sessions, from creation to replacement, sorted by client identifier and then by time.
    pub lifetimes: Vec<SessionLifetime<'a>>,
    /// The session lifetime of each accepted connection.
    pub lifetime_of: BTreeMap<ConnId, LifetimeId>,
    /// The subscriptions of each session lifetime, in the order of their requests.
    pub subs: Vec<Vec<SubscribedFilter<'a>>>,
    /// The messages by tag, including wills.
    pub published: BTreeMap<MessageId, Publication<'a>>,
    /// The deliveries to each session lifetime, in order.
    pub deliveries: Vec<Vec<Delivery<'a>>>,
    /// The reasons the broker recorded for not delivering a message, by client identifier and
    /// message.
    pub drops: RecordedDrops<'a>,
    /// The publishes that set or clear each topic's retained message, in the order of their first
    /// transmission.
    pub writes: BTreeMap<&'a str, Vec<RetainedWrite>>,
    /// The deliveries that the broker had to make, and whether each happened.
    pub expected: Vec<ExpectedDelivery>,
    /// The largest payload that anybody sent, in bytes.
    pub payload_bytes_max: u64,
    /// The archive's commands, policies and rows.
    pub(crate) archive: ArchiveLog<'a>,
    /// The cases that the running checker has judged or exempted.
    pub(crate) cases: CaseCounter,
}

impl<'a> Model<'a> {
    /// Reads `history`, which is a run of `scenario`.
    pub fn new(scenario: &'a Scenario, history: &'a History) -> Self {
        let faults = FaultTimeline::new(scenario, history);
        let mut conns = connections::read(history, faults.is_cluster());
        let by_client_id = session_lifetimes::by_client_id(&conns);
        connections::note_goodbyes(history, &faults, &mut conns, &by_client_id);
        let lifetimes = session_lifetimes::read(history, &faults, &conns, &by_client_id);
        let lifetime_of = lifetimes
            .iter()
            .flat_map(|lifetime| lifetime.conns.iter().map(|conn| (*conn, lifetime.no)))
            .collect();
        let mut model = Model {
            scenario,
            history,
            faults,
            conns,
            by_client_id,
            lifetimes,
            lifetime_of,
            subs: Vec::new(),
            published: BTreeMap::new(),
            deliveries: Vec::new(),
            drops: drops(history),
            writes: writes::read(history),
            expected: Vec::new(),
            payload_bytes_max: payload_bytes_max(history),
            archive: ArchiveLog::new(scenario, history),
            cases: CaseCounter::default(),
        };
        model.subs = subscriptions::read(&model);
        model.published = publishes::read(&model);
        model.deliveries = deliveries::read(&model);
        options::upgrade_qos0(&mut model);
        model.expected = expected_deliveries::read(&model);
        model.refuse_unauthorized_writes();
        model.faults.admin.add_writes(&mut model.writes);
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

    /// The client identifier of the connection that sent a [`RetainedWrite`]. `None` for the operator's
    /// writes.
    pub(crate) fn writer(&self, conn: ConnId) -> Option<&'a str> {
        self.conns.get(&conn)?.client_id()
    }

    /// The record at `index`.
    pub fn record(&self, index: RecordIndex) -> &'a Record {
        &self.history.records[index]
    }

    /// When the record at `index` was made.
    pub fn at(&self, index: RecordIndex) -> Instant {
        self.history.records[index].at
    }

    /// The index of the first record at or after `at`.
    pub(crate) fn index_at(&self, at: Instant) -> RecordIndex {
        self.history.records.partition_point(|record| record.at < at)
    }

    /// When a member first reported that its cluster has at least this feature level.
    pub(crate) fn level_reached_at(&self, wanted: FeatureLevel) -> Option<Instant> {
        let mut records = self.history.records.iter();
        Some(
            records
                .find(|record| matches!(record.kind, EventKind::Cluster { level, .. } if level >= wanted))?
                .at,
        )
    }

    /// The time from which all gateways and shards are certainly at this feature level.
    pub(crate) fn supported_from(&self, level: FeatureLevel) -> Option<Instant> {
        if self.faults.is_cluster() {
            return self.faults.caught_up_at(self.level_reached_at(level)?);
        }
        let mut starts = self.faults.ups.iter().map(|(index, node)| (self.at(*index), *node));
        starts.find(|(at, node)| self.faults.program(*node, *at) >= level).map(|(at, _)| at)
    }

    /// The feature level that `node` last reported before the record `index`.
    pub(crate) fn reported_level(&self, node: NodeId, index: RecordIndex) -> Option<FeatureLevel> {
        self.history.records[..index].iter().rev().find_map(|record| match record.kind {
            EventKind::Cluster { node: reporter, level, .. } if reporter == node => Some(level),
            _ => None,
        })
    }

    /// The session lifetimes with their subscriptions and deliveries.
    pub fn sessions(
        &self,
    ) -> impl Iterator<Item = (&SessionLifetime<'a>, &[SubscribedFilter<'a>], &[Delivery<'a>])> {
        self.lifetimes
            .iter()
            .map(|lifetime| (lifetime, &self.subs[lifetime.no.0][..], &self.deliveries[lifetime.no.0][..]))
    }

    /// The session lifetime with the index `no`.
    pub fn lifetime(&self, no: LifetimeId) -> &SessionLifetime<'a> {
        &self.lifetimes[no.0]
    }

    /// The records of all connections of a session lifetime, in order.
    pub(crate) fn indexes_of(&self, lifetime: &SessionLifetime<'_>) -> Vec<RecordIndex> {
        let mut indexes: Vec<RecordIndex> =
            lifetime.conns.iter().flat_map(|conn| self.conns[conn].indexes.iter().copied()).collect();
        indexes.sort_unstable();
        indexes
    }

    /// The last connection of a session lifetime that was accepted before `index`.
    pub fn conn_before(&self, lifetime: &SessionLifetime<'_>, index: RecordIndex) -> Option<&Conn<'a>> {
        let conns = lifetime.conns.iter().rev().map(|conn| &self.conns[conn]);
        conns.into_iter().find(|conn| conn.accepted().is_some_and(|accepted| accepted < index))
    }

    /// The required value of Session Present in the CONNACK of `conn`.
    pub fn expectation(&self, conn: &Conn<'_>) -> ExpectedSessionPresent {
        let list = conn.client_id().and_then(|client_id| self.by_client_id.get(client_id));
        list.map_or(ExpectedSessionPresent::Either, |list| {
            session_lifetimes::expectation(self.history, &self.faults, &self.conns, list, conn)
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
        client: ClientIndex,
        action: Action,
        topic: &str,
        (from, until): (Instant, Instant),
    ) -> Option<bool> {
        self.allowed_on(client, action, &TopicName::parse(topic.into()).ok()?, (from, until))
    }

    /// Like [`Model::allowed`], for a topic that is parsed already.
    pub(crate) fn may(&self, conn: &Conn<'_>, action: Action, topic: &TopicName) -> Option<bool> {
        let (_, sent_at, _) = conn.connect?;
        let closed_at = conn.closed.map_or(self.faults.last_at, |(_, at, _)| at);
        let until =
            self.faults.gateway_closes.get(&conn.id).map_or(closed_at, |close| closed_at.max(close.at));
        self.allowed_on(conn.client, action, topic, (sent_at, until))
    }

    /// Whether every client with this identifier was allowed to read `topic` during the whole run.
    pub(crate) fn may_always_read(&self, client_id: &str, topic: &TopicName) -> bool {
        let mut clients = self.conns_of(client_id).map(|conn| conn.client);
        let run = (Instant::ZERO, self.faults.last_at);
        self.scenario.acl.is_empty()
            || clients.all(|client| self.allowed_on(client, Action::Subscribe, topic, run) == Some(true))
    }

    fn allowed_on(
        &self,
        client: ClientIndex,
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
    pub fn reasons(
        &self,
        client_id: &'a str,
        tag: MessageId,
    ) -> impl Iterator<Item = (RecordIndex, DropReason)> {
        let own = self.drops.get(&(Some(client_id), tag)).into_iter().flatten();
        own.chain(self.drops.get(&(None, tag)).into_iter().flatten()).copied()
    }

    /// Whether the broker withheld `tag` from `lifetime` within `indexes`, because the client lacked the
    /// permission.
    pub(crate) fn was_withheld(
        &self,
        lifetime: &SessionLifetime<'_>,
        tag: MessageId,
        indexes: Range<RecordIndex>,
    ) -> bool {
        let mut drops = self.drops.get(&(Some(lifetime.client_id), tag)).into_iter().flatten();
        drops.any(|(index, reason)| *reason == DropReason::NotAuthorized && indexes.contains(index))
    }

    /// Whether `tag` has a recorded drop reason for `lifetime`, other than the end of the session. That end
    /// cannot explain why a message was missing earlier.
    pub(crate) fn was_dropped_while_alive(&self, lifetime: &SessionLifetime<'_>, tag: MessageId) -> bool {
        self.reasons(lifetime.client_id, tag).any(|(_, reason)| match reason {
            DropReason::RetainedFull => {
                self.published.get(&tag).is_none_or(|it| !self.is_delivered_unretained(it))
            }
            reason => reason != DropReason::SessionEnded,
        })
    }

    /// The client of the scenario that used `lifetime` last.
    pub fn client_of(&self, lifetime: &SessionLifetime<'_>) -> ClientIndex {
        self.last_conn(lifetime).client
    }
}

fn payload_bytes_max(history: &History) -> u64 {
    let sent = history.records.iter().filter_map(|record| match &record.kind {
        EventKind::Sent { packet: Packet::Publish(publish), .. } => Some(publish.payload.len() as u64),
        _ => None,
    });
    sent.max().unwrap_or(0)
}

fn drops(history: &History) -> RecordedDrops<'_> {
    let mut drops = RecordedDrops::new();
    for (index, record) in history.records.iter().enumerate() {
        // Without a later grant, the client cannot tell a locked message from a dropped one.
        if let EventKind::Broker { event: Event::Locked { client_id, payload, .. }, .. } = &record.kind
            && let Some(tag) = MessageId::parse(payload)
        {
            drops.entry((Some(&**client_id), tag)).or_default().push((index, DropReason::NotAuthorized));
        }
        // A skipped message leaves the queue in the same way as one that is too large for its client.
        if let EventKind::Admin(event) = &record.kind
            && let AdminEvent::Skipping { client_id, message, .. } = &**event
        {
            let drop = (index, DropReason::PacketTooLarge);
            drops.entry((Some(&**client_id), *message)).or_default().push(drop);
        }
        if let EventKind::Broker { event: Event::Dropped { client_id, payload, reason, .. }, .. } = &record.kind
            && let Some(tag) = MessageId::parse(payload)
            // QoS 0 may be lost in transit under the same conditions whether or not a node records it.
            && *reason != DropReason::InTransit
            // The archive's sessions have no client, and report their drops as gaps.
            && !client_id.as_deref().is_some_and(is_archive)
        {
            // A message that was dropped on its way to another node reaches none of that node's clients.
            let client_id = client_id.as_deref().filter(|client_id| !is_node(client_id));
            drops.entry((client_id, tag)).or_default().push((index, *reason));
        }
    }
    drops
}

#[cfg(test)]
mod tests;
