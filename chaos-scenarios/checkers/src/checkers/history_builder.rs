//! Builds histories by hand, for tests. Each call adds the next records, a millisecond apart.

use crate::checkers::{ALL, Checker, Verdict, Violation};
use crate::model::Model;
use broker_core::event::{DropReason, Event};
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use bytestring::ByteString;
use sim::history::{
    Ack, AckReasons, ClientIndex, ClosedBy, ConnAck, Connect, Disconnect, DownReason, EventKind, History,
    MessageId, Packet, Publish, QoS, Record, SocketTimes, Subscribe, Subscription, Unsubscribe, Version,
    Will,
};
use sim::scenario::{AccessAction, AccessList, AccessRule, ClientSpec, FaultKind, Scenario};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const QOS0: QoS = QoS::AtMostOnce;
pub(crate) const QOS1: QoS = QoS::AtLeastOnce;
pub(crate) const QOS2: QoS = QoS::ExactlyOnce;
const NODE: NodeId = NodeId(1);

/// A history under construction, with its scenario.
pub(crate) struct HistoryBuilder {
    pub(crate) scenario: Scenario,
    pub(crate) history: History,
    now: Instant,
    conns: u64,
    current: BTreeMap<ClientIndex, ConnId>,
    was_here: BTreeMap<ClientIndex, bool>,
    numbers: BTreeMap<ClientIndex, u32>,
    sent: BTreeMap<MessageId, Publish>,
}

impl HistoryBuilder {
    /// Starts an empty history of a single node.
    pub(crate) fn new() -> Self {
        HistoryBuilder {
            scenario: Scenario::single_node("tale", 0),
            history: History::default(),
            now: Instant::ZERO,
            conns: 0,
            current: BTreeMap::new(),
            was_here: BTreeMap::new(),
            numbers: BTreeMap::new(),
            sent: BTreeMap::new(),
        }
    }

    /// Starts an empty history of a three-node cluster. Clients connect to the first node.
    pub(crate) fn of_cluster() -> Self {
        HistoryBuilder { scenario: Scenario::cluster("tale", 0, 3, 4, 3), ..HistoryBuilder::new() }
    }

    /// Starts a history of a single node with [`Self::publisher_and_subscriber`].
    pub(crate) fn with_subscriber(filter: &str, qos: QoS) -> (Self, ClientIndex, ClientIndex) {
        let mut builder = HistoryBuilder::new();
        let (alice, bob) = builder.publisher_and_subscriber(filter, qos);
        (builder, alice, bob)
    }

    /// The verdict of `checker` on the history so far.
    pub(crate) fn verdict(&self, checker: Checker) -> Verdict {
        (checker.check)(&Model::new(&self.scenario, &self.with_sockets()))
    }

    /// The history so far. One with exact times also gets the sockets of a network without any delay.
    pub(crate) fn with_sockets(&self) -> History {
        let mut history = self.history.clone();
        let has =
            |is_kind: fn(&EventKind) -> bool| history.records.iter().any(|record| is_kind(&record.kind));
        if !has(|kind| matches!(kind, EventKind::ExactTiming))
            || has(|kind| matches!(kind, EventKind::Sockets(_)))
        {
            return history;
        }
        let (mut sockets, mut down) = (BTreeMap::<ConnId, SocketTimes>::new(), BTreeSet::new());
        for Record { at, kind } in &history.records {
            let socket = kind.conn().map(|conn| sockets.entry(conn).or_default());
            match (kind, socket) {
                (EventKind::NodeDown { node, .. }, _) => _ = down.insert(*node),
                (EventKind::NodeUp { node }, _) => _ = down.remove(node),
                (EventKind::Opened { node, .. }, Some(socket)) => {
                    socket.accepted_at = (!down.contains(node)).then_some(*at);
                }
                (EventKind::Sent { .. }, Some(socket)) => {
                    socket.packets.push((*at, socket.accepted_at.and(Some(*at))));
                }
                (EventKind::Closed { by: ClosedBy::Client, .. }, Some(socket)) => socket.eof_at = Some(*at),
                (EventKind::Closed { by: ClosedBy::Broker, .. }, Some(socket)) => {
                    socket.closed_at = Some(*at);
                }
                _ => {}
            }
        }
        let end = history.records.pop_if(|last| matches!(last.kind, EventKind::End { .. }));
        history
            .push(history.records.last().map_or(Instant::ZERO, |last| last.at), EventKind::Sockets(sockets));
        history.records.extend(end);
        history
    }

    /// Runs `checker` and returns its violation. Panics if it finds none.
    pub(crate) fn violation(&self, checker: Checker) -> Violation {
        match self.verdict(checker) {
            Verdict::Violated(violation) => violation,
            other => panic!("{} says {other:?}", checker.name),
        }
    }

    /// Whether `checker` finds a violation.
    pub(crate) fn violates(&self, checker: Checker) -> bool {
        self.verdict(checker).violation().is_some()
    }

    /// The message that a violation of `checker` is about, if there is one.
    pub(crate) fn reported_message(&self, checker: Checker) -> Option<MessageId> {
        self.verdict(checker).violation()?.message
    }

    /// Asserts that each of `checkers` holds.
    pub(crate) fn holds(&self, checkers: &[Checker]) {
        for checker in checkers {
            assert_eq!(self.verdict(*checker), Verdict::Holds, "{}", checker.name);
        }
    }

    /// Asserts that no checker finds a violation.
    pub(crate) fn is_fine(&self) {
        for checker in ALL {
            let verdict = self.verdict(*checker);
            assert!(verdict.violation().is_none(), "{}: {verdict:?}", checker.name);
        }
    }

    pub(crate) fn push(&mut self, kind: EventKind) -> usize {
        self.now = self.now + Duration::from_millis(1);
        self.history.push(self.now, kind);
        self.history.records.len() - 1
    }

    /// Like [`Self::push`], with the time of the previous record.
    pub(crate) fn push_at_once(&mut self, kind: EventKind) {
        self.history.push(self.now, kind);
    }

    pub(crate) fn wait_ms(&mut self, ms: u64) {
        self.now = self.now + Duration::from_millis(ms);
    }

    /// Adds and connects a client that keeps its session for an hour.
    pub(crate) fn durable(&mut self, client_id: &str) -> ClientIndex {
        let client = self.scenario.client(ClientSpec::durable(client_id, Version::V5));
        self.join(client);
        client
    }

    /// Adds and connects a client whose session ends with its connection.
    pub(crate) fn clean(&mut self, client_id: &str) -> ClientIndex {
        let client = self.scenario.client(ClientSpec::clean(client_id, Version::V5));
        self.join(client);
        client
    }

    /// Adds and connects the durable clients "alice" and "bob", and subscribes Bob to `filter`.
    pub(crate) fn publisher_and_subscriber(&mut self, filter: &str, qos: QoS) -> (ClientIndex, ClientIndex) {
        let (alice, bob) = (self.durable("alice"), self.durable("bob"));
        self.subscribes(bob, filter, qos);
        (alice, bob)
    }

    /// The CONNECT that the client's `ClientSpec` describes.
    pub(crate) fn connect_of(&self, client: ClientIndex) -> Connect {
        let spec = &self.scenario.clients[client.index()];
        Connect {
            version: spec.version,
            client_id: ByteString::from(spec.client_id.as_str()),
            clean_start: spec.session_expiry_s == 0,
            session_expiry_s: spec.session_expiry_s,
            keep_alive_s: spec.keep_alive_s,
            receive_max: u16::MAX,
            ..Connect::default()
        }
    }

    /// Connects with the client's default CONNECT. Session Present is set if a durable session existed
    /// before.
    pub(crate) fn join(&mut self, client: ClientIndex) -> ConnId {
        let connect = self.connect_of(client);
        let present = !connect.clean_start && self.was_here.get(&client).copied().unwrap_or(false);
        self.join_as(client, connect, present)
    }

    /// The network ends the client's connection, and the client connects again.
    pub(crate) fn reconnects(&mut self, client: ClientIndex) {
        self.closes(client, ClosedBy::Network);
        self.join(client);
    }

    /// Connects with Clean Start, and gets a new session.
    pub(crate) fn join_clean(&mut self, client: ClientIndex) -> ConnId {
        self.join_as(client, Connect { clean_start: true, ..self.connect_of(client) }, false)
    }

    /// Resumes the client's session with a will message, and returns the will's tag.
    pub(crate) fn resumes_with_will(&mut self, client: ClientIndex, topic: &str, delay_s: u32) -> MessageId {
        let (tag, will) = self.will(client, topic, delay_s);
        self.join_as(client, Connect { will: Some(will), ..self.connect_of(client) }, true);
        tag
    }

    /// Records `connect`, and a CONNACK with the given Session Present flag.
    pub(crate) fn join_as(&mut self, client: ClientIndex, connect: Connect, session_present: bool) -> ConnId {
        let conn = self.call(client, connect);
        self.was_here.insert(client, true);
        self.got(client, Packet::ConnAck(ConnAck { session_present, ..ConnAck::bare(0) }));
        conn
    }

    /// Opens a connection and sends CONNECT.
    pub(crate) fn call(&mut self, client: ClientIndex, connect: Connect) -> ConnId {
        let conn = ConnId(self.conns);
        self.conns += 1;
        self.push(EventKind::Opened { client, conn, node: NODE });
        self.current.insert(client, conn);
        self.sends(client, Packet::Connect(connect));
        conn
    }

    /// A will message for a CONNECT, and the tag that identifies it in the history.
    pub(crate) fn will(&mut self, client: ClientIndex, topic: &str, delay_s: u32) -> (MessageId, Will) {
        let tag = self.name(client);
        let will = Will {
            topic: topic.into(),
            payload: tag.payload(0),
            qos: QOS1,
            retain: false,
            delay_s,
            expiry_s: None,
        };
        self.sent.insert(
            tag,
            Publish { topic: topic.into(), payload: tag.payload(0), qos: QOS1, ..Publish::default() },
        );
        (tag, will)
    }

    pub(crate) fn conn(&self, client: ClientIndex) -> ConnId {
        self.current[&client]
    }

    pub(crate) fn closes(&mut self, client: ClientIndex, by: ClosedBy) {
        let conn = self.conn(client);
        self.push(EventKind::Closed { client, conn, by });
    }

    pub(crate) fn closes_conn(&mut self, client: ClientIndex, conn: ConnId, by: ClosedBy) {
        self.push(EventKind::Closed { client, conn, by });
    }

    pub(crate) fn leaves(&mut self, client: ClientIndex, reason: u8) {
        self.sends(client, Packet::Disconnect(Disconnect { reason, session_expiry_s: None }));
        self.closes(client, ClosedBy::Client);
    }

    /// The broker sends DISCONNECT with `reason`, and closes the connection.
    pub(crate) fn gets_disconnect(&mut self, client: ClientIndex, reason: u8) {
        self.got(client, Packet::Disconnect(Disconnect { reason, session_expiry_s: None }));
        self.closes(client, ClosedBy::Broker);
    }

    pub(crate) fn sends(&mut self, client: ClientIndex, packet: Packet) -> usize {
        let conn = self.conn(client);
        self.push(EventKind::Sent { client, conn, packet })
    }

    pub(crate) fn got(&mut self, client: ClientIndex, packet: Packet) -> usize {
        let conn = self.conn(client);
        self.got_on(client, conn, packet)
    }

    pub(crate) fn got_on(&mut self, client: ClientIndex, conn: ConnId, packet: Packet) -> usize {
        self.push(EventKind::Received { client, conn, packet })
    }

    /// Records a SUBSCRIBE and the SUBACK that grants it.
    pub(crate) fn subscribes(&mut self, client: ClientIndex, filter: &str, qos: QoS) {
        self.subscribes_with(client, Subscription::plain(filter, qos), None);
    }

    pub(crate) fn subscribes_with(&mut self, client: ClientIndex, options: Subscription, id: Option<u32>) {
        let granted = options.qos as u8;
        self.asks(client, options, id);
        self.got(client, Packet::SubAck(AckReasons { id: 900, reasons: vec![granted] }));
    }

    /// Records a SUBSCRIBE without its SUBACK.
    pub(crate) fn asks(&mut self, client: ClientIndex, options: Subscription, subscription_id: Option<u32>) {
        self.sends(client, Packet::Subscribe(Subscribe { id: 900, filters: vec![options], subscription_id }));
    }

    pub(crate) fn unsubscribes(&mut self, client: ClientIndex, filter: &str) {
        self.sends(client, Packet::Unsubscribe(Unsubscribe { id: 901, filters: vec![filter.into()] }));
        self.got(client, Packet::UnsubAck(AckReasons { id: 901, reasons: vec![0] }));
    }

    pub(crate) fn name(&mut self, client: ClientIndex) -> MessageId {
        let number = self.numbers.entry(client).or_insert(0);
        let tag = MessageId { publisher: client, number: *number };
        *number += 1;
        tag
    }

    /// Records that the client sends a PUBLISH with packet identifier `id` (0 for QoS 0).
    pub(crate) fn publishes(&mut self, client: ClientIndex, topic: &str, qos: QoS, id: u16) -> MessageId {
        self.publishes_with(client, Publish { topic: topic.into(), qos, id, ..Publish::default() })
    }

    pub(crate) fn publishes_with(&mut self, client: ClientIndex, publish: Publish) -> MessageId {
        let tag = self.name(client);
        let publish = Publish { payload: tag.payload(0), topic_on_wire: true, ..publish };
        self.sent.insert(tag, publish.clone());
        self.sends(client, Packet::Publish(publish));
        tag
    }

    /// Records that the client resends the message `tag`, with DUP set.
    pub(crate) fn republishes(&mut self, client: ClientIndex, tag: MessageId) {
        let publish = Publish { dup: true, ..self.sent[&tag].clone() };
        self.sends(client, Packet::Publish(publish));
    }

    /// Records the PUBACK, or the whole QoS 2 handshake, for the client's message `tag`.
    pub(crate) fn acknowledged(&mut self, client: ClientIndex, tag: MessageId) {
        let publish = self.sent[&tag].clone();
        match publish.qos {
            QoS::AtMostOnce => {}
            QoS::AtLeastOnce => {
                self.got(client, Packet::PubAck(Ack::ok(publish.id)));
            }
            QoS::ExactlyOnce => {
                self.got(client, Packet::PubRec(Ack::ok(publish.id)));
                self.sends(client, Packet::PubRel(Ack::ok(publish.id)));
                self.got(client, Packet::PubComp(Ack::ok(publish.id)));
            }
        }
    }

    /// Records a PUBLISH and its acknowledgement. QoS 1 and 2 use packet identifier 7.
    pub(crate) fn says(&mut self, client: ClientIndex, topic: &str, qos: QoS) -> MessageId {
        let tag = self.publishes(client, topic, qos, if qos == QOS0 { 0 } else { 7 });
        self.acknowledged(client, tag);
        tag
    }

    /// Records a retained QoS 1 PUBLISH and its PUBACK.
    pub(crate) fn retains(&mut self, client: ClientIndex, topic: &str) -> MessageId {
        let tag = self.publishes_with(
            client,
            Publish { topic: topic.into(), qos: QOS1, id: 8, retain: true, ..Publish::default() },
        );
        self.acknowledged(client, tag);
        tag
    }

    /// The PUBLISH that delivers the message `tag`, with packet identifier `id`.
    pub(crate) fn copy(&self, tag: MessageId, id: u16) -> Publish {
        Publish { id, retain: false, dup: false, ..self.sent[&tag].clone() }
    }

    /// The client receives a message and does not acknowledge it.
    pub(crate) fn hears(&mut self, client: ClientIndex, tag: MessageId, id: u16) -> usize {
        let publish = self.copy(tag, id);
        self.got(client, Packet::Publish(publish))
    }

    /// Records that the client receives the message `tag` and completes its acknowledgement.
    pub(crate) fn takes(&mut self, client: ClientIndex, tag: MessageId, id: u16) {
        let publish = self.copy(tag, id);
        self.takes_as(client, publish);
    }

    pub(crate) fn takes_as(&mut self, client: ClientIndex, publish: Publish) {
        let (qos, id) = (publish.qos, publish.id);
        self.got(client, Packet::Publish(publish));
        match qos {
            QoS::AtMostOnce => {}
            QoS::AtLeastOnce => {
                self.sends(client, Packet::PubAck(Ack::ok(id)));
            }
            QoS::ExactlyOnce => {
                self.sends(client, Packet::PubRec(Ack::ok(id)));
                self.got(client, Packet::PubRel(Ack::ok(id)));
                self.sends(client, Packet::PubComp(Ack::ok(id)));
            }
        }
    }

    /// The broker records why it dropped a message.
    pub(crate) fn drops(&mut self, client: ClientIndex, tag: MessageId, reason: DropReason) {
        let client_id = ByteString::from(self.scenario.clients[client.index()].client_id.as_str());
        let (topic, payload) = (self.sent[&tag].topic.clone(), tag.payload(0));
        self.emits(Event::Dropped { client_id: Some(client_id), topic, payload, reason });
    }

    /// The first node records `event`.
    pub(crate) fn emits(&mut self, event: Event) {
        self.push(EventKind::Broker { node: NODE, event });
    }

    /// Adds an access list that takes effect at `from`, and denies `action` on `filter` to all clients.
    pub(crate) fn denies_all(&mut self, action: AccessAction, filter: &str, from: Instant) {
        let rule = AccessRule { client: None, allow: false, action, filter: filter.to_owned() };
        self.scenario.acl.push(AccessList { from, rules: vec![rule], otherwise: true });
    }

    pub(crate) fn fault(&mut self, kind: FaultKind, ms: u64) {
        let fault = self.scenario.fault(self.now.as_millis(), self.now.as_millis() + ms, kind);
        self.push(EventKind::FaultStarted { fault });
        self.wait_ms(ms);
        self.push(EventKind::FaultEnded { fault });
    }

    pub(crate) fn starts(&mut self) {
        self.push(EventKind::NodeUp { node: NODE });
    }

    /// Records that the node goes down, and that the connections of `clients` close.
    pub(crate) fn goes_down(&mut self, why: DownReason, clients: &[ClientIndex]) {
        self.push(EventKind::NodeDown { node: NODE, why });
        for client in clients {
            self.closes(*client, ClosedBy::Network);
        }
    }

    /// All faults end, and the run ends with all clients idle.
    pub(crate) fn ends(&mut self) {
        self.ends_with(&[]);
    }

    pub(crate) fn ends_with(&mut self, restless: &[ClientIndex]) {
        self.push(EventKind::Healed);
        self.wait_ms(10_000);
        self.push(EventKind::End { restless: restless.to_vec() });
    }
}
