//! Counts what the clients of a deployment saw, in time and memory that grow with the number of
//! packets.

use super::Figures;
use super::file::Deployment;
use super::scenario::{READY_MS, end_ms};
use crate::compare::{Percentiles, round};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use broker_core::{TopicFilter, TopicName};
use sim::history::{ClientNo, Closer, Packet, Publish, Qos, Tag, What};
use sim::scenario::Scenario;
use sim::{Outcome, Stats};
use std::collections::BTreeMap;

/// A message that is sent when its subscriber leaves may be lost if the session ends with the
/// connection.
const IN_FLIGHT_MS: u64 = 1_000;

/// A message.
#[derive(Debug)]
struct Message {
    topic: usize,
    sent: Instant,
    /// Whether the message was acknowledged or, with QoS 0, sent.
    is_accepted: bool,
}

/// A client that has subscribed.
#[derive(Debug, Default)]
struct Subscriber {
    since: Option<Instant>,
    /// The intervals in which it was connected.
    connected: Vec<(Instant, Instant)>,
}

/// The subscribers of one filter.
#[derive(Debug)]
struct FilterSubscribers {
    filter: TopicFilter,
    clients: Vec<ClientNo>,
}

/// Everything that is counted.
#[derive(Debug)]
pub(super) struct Tally<'a> {
    deployment: &'a Deployment,
    scenario: &'a Scenario,
    stats: Stats,
    /// By publisher, in the order of their numbers.
    messages: Vec<Vec<Message>>,
    topics: Vec<TopicName>,
    topic_indexes: BTreeMap<String, usize>,
    /// Each delivery: the client, the message, the time and the retain flag.
    arrivals: Vec<(ClientNo, Tag, Instant, bool)>,
    subscribers: BTreeMap<ClientNo, Subscriber>,
    /// The packet identifiers that are not acknowledged.
    open: BTreeMap<(ClientNo, u16), Tag>,
    /// When each reconnecting client lost its connection.
    without: BTreeMap<ClientNo, Instant>,
    away_ms: Vec<u64>,
    /// The node of each connection.
    nodes: BTreeMap<u64, NodeId>,
    packets: BTreeMap<(NodeId, u64), u64>,
}

impl<'a> Tally<'a> {
    /// Counts what happened in a run of `scenario`.
    pub(super) fn of(deployment: &'a Deployment, scenario: &'a Scenario, outcome: &Outcome) -> Self {
        let mut tally = Tally {
            deployment,
            scenario,
            stats: outcome.stats,
            messages: scenario.clients.iter().map(|_| Vec::new()).collect(),
            topics: Vec::new(),
            topic_indexes: BTreeMap::new(),
            arrivals: Vec::new(),
            subscribers: BTreeMap::new(),
            open: BTreeMap::new(),
            without: BTreeMap::new(),
            away_ms: Vec::new(),
            nodes: BTreeMap::new(),
            packets: BTreeMap::new(),
        };
        for record in &outcome.history.records {
            tally.read(record.at, &record.what);
        }
        tally
    }

    fn read(&mut self, at: Instant, what: &What) {
        match what {
            What::Opened { conn, node, .. } => {
                self.nodes.insert(conn.0, *node);
            }
            What::Closed { client, by, .. } => {
                if let Some(last) = self.subscribers.get_mut(client).and_then(|one| one.connected.last_mut())
                {
                    last.1 = last.1.min(at);
                }
                if *by != Closer::Client && at < Instant::from_millis(end_ms(self.deployment)) {
                    self.without.entry(*client).or_insert(at);
                }
            }
            What::Sent { client, conn, packet } => {
                self.count(conn.0, at);
                if let Packet::Publish(publish) = packet {
                    self.sent(*client, at, publish);
                }
            }
            What::Received { client, conn, packet } => {
                self.count(conn.0, at);
                self.received(*client, at, packet);
            }
            _ => {}
        }
    }

    fn count(&mut self, conn: u64, at: Instant) {
        if let Some(node) = self.nodes.get(&conn) {
            *self.packets.entry((*node, at.as_millis() / 1_000)).or_default() += 1;
        }
    }

    fn sent(&mut self, client: ClientNo, at: Instant, publish: &Publish) {
        let Some(tag) = publish.tag() else { return };
        if publish.qos > Qos::AtMostOnce {
            self.open.insert((client, publish.id), tag);
        }
        let own = &mut self.messages[client.index()];
        // A message that is already recorded is a retransmission.
        if own.len() == tag.number as usize {
            let topic = self.topic_indexes.get(&*publish.topic).copied().unwrap_or_else(|| {
                self.topic_indexes.insert(publish.topic.to_string(), self.topics.len());
                self.topics
                    .push(TopicName::parse(publish.topic.clone()).expect("a client publishes to topics"));
                self.topics.len() - 1
            });
            own.push(Message { topic, sent: at, is_accepted: publish.qos == Qos::AtMostOnce });
        }
    }

    fn received(&mut self, client: ClientNo, at: Instant, packet: &Packet) {
        match packet {
            Packet::Publish(publish) => {
                self.arrivals.extend(publish.tag().map(|tag| (client, tag, at, publish.retain)));
            }
            Packet::PubAck(ack) | Packet::PubRec(ack) if ack.reason < 0x80 => {
                if let Some(tag) = self.open.remove(&(client, ack.id)) {
                    self.messages[tag.publisher.index()][tag.number as usize].is_accepted = true;
                }
            }
            Packet::ConnAck(answer) if answer.reason == 0 => {
                if let Some(since) = self.without.remove(&client) {
                    self.away_ms.push(millis(at.saturating_since(since)));
                }
                let has_subscribed = !self.scenario.clients[client.index()]
                    .workload
                    .as_ref()
                    .is_none_or(|load| load.subscriptions.is_empty());
                if has_subscribed {
                    let subscriber = self.subscribers.entry(client).or_default();
                    subscriber.connected.push((at, Instant::from_nanos(u64::MAX)));
                }
            }
            Packet::SubAck(_) => {
                self.subscribers.entry(client).or_default().since.get_or_insert(at);
            }
            _ => {}
        }
    }

    /// The figures.
    pub(super) fn figures(mut self) -> Figures {
        // The stable sort groups each client's copies of a message, in arrival order.
        self.arrivals.sort_by_key(|(client, tag, ..)| (*client, *tag));
        let mut figures = Figures::default();
        let mut latencies = Vec::new();
        let mut in_time = Vec::new();
        for copies in self.arrivals.chunk_by(|one, next| (one.0, one.1) == (next.0, next.1)) {
            let (client, tag, at, is_retained) = copies[0];
            let Some(message) = self.messages[tag.publisher.index()].get(tag.number as usize) else {
                continue;
            };
            figures.delivered += 1;
            // A retained message may come with each new subscription.
            if !is_retained {
                figures.doubled += copies.iter().skip(1).filter(|copy| !copy.3).count() as u64;
                latencies.push(at.saturating_since(message.sent).as_nanos() as u64 / 1_000);
                in_time.push((client, tag.publisher, at, tag.number));
            }
        }
        in_time.sort_unstable();
        for pair in in_time.windows(2) {
            let is_same = (pair[0].0, pair[0].1) == (pair[1].0, pair[1].1);
            figures.late += u64::from(is_same && pair[1].3 < pair[0].3);
        }
        let taken = || self.messages.iter().flatten().filter(|message| message.is_accepted);
        figures.published = taken().count() as u64;
        figures.lost = self.lost();
        let heal_at = Instant::from_millis(end_ms(self.deployment));
        self.away_ms.extend(self.without.values().map(|since| millis(heal_at.saturating_since(*since))));
        let begin_s = READY_MS / 1_000;
        let busy = self.packets.iter().filter(|((_, second), _)| *second >= begin_s);
        let each = |sum: u64| round(sum as f64 / figures.published.max(1) as f64);
        Figures {
            latency_ms: Percentiles::of(latencies.into_iter(), 1_000.0),
            away_ms: Percentiles::of(self.away_ms.iter().copied(), 1.0),
            packets_per_s: busy.map(|(_, count)| *count).max().unwrap_or(0),
            frames_each: each(self.stats.frames),
            frame_bytes_per_s: self.stats.frame_bytes * 1_000 / self.stats.simulated_ms.max(1),
            ..figures
        }
    }

    /// The number of owed deliveries of accepted messages that never happened.
    fn lost(&self) -> u64 {
        let mut filters: BTreeMap<&str, FilterSubscribers> = BTreeMap::new();
        for client in self.subscribers.keys() {
            let load = self.scenario.clients[client.index()].workload.iter();
            for subscription in load.flat_map(|load| &load.subscriptions) {
                let subscribers = filters.entry(&*subscription.filter).or_insert_with(|| FilterSubscribers {
                    filter: TopicFilter::parse(&subscription.filter).expect("the file was checked"),
                    clients: Vec::new(),
                });
                subscribers.clients.push(*client);
            }
        }
        // In large deployments, most filters have no wildcard.
        let is_wild = |text: &str| text.contains(['+', '#', '$']);
        let wild: Vec<&FilterSubscribers> =
            filters.iter().filter(|(text, _)| is_wild(text)).map(|(_, subscribers)| subscribers).collect();
        let of_topic = |topic: &TopicName| {
            let same = filters.get(topic.as_str()).into_iter();
            same.chain(wild.iter().copied().filter(|subscribers| subscribers.filter.matches(topic)))
                .collect::<Vec<_>>()
        };
        let subscribers: Vec<Vec<&FilterSubscribers>> = self.topics.iter().map(of_topic).collect();
        let has = |client: &ClientNo, tag: Tag| {
            self.arrivals.binary_search_by_key(&(*client, tag), |(client, tag, ..)| (*client, *tag)).is_ok()
        };
        let mut lost = 0;
        for (publisher, own) in self.messages.iter().enumerate() {
            for (number, message) in own.iter().enumerate().filter(|(_, message)| message.is_accepted) {
                let tag = Tag { publisher: ClientNo(publisher as u32), number: number as u32 };
                for FilterSubscribers { filter, clients } in &subscribers[message.topic] {
                    let mut owed = clients.iter().filter(|client| self.is_owed(**client, message.sent));
                    lost += match filter.share() {
                        None => owed.filter(|client| !has(client, tag)).count() as u64,
                        Some(_) => {
                            let is_owed = owed.next().is_some();
                            u64::from(is_owed && !clients.iter().any(|client| has(client, tag)))
                        }
                    };
                }
            }
        }
        lost
    }

    /// Whether a client must get a message that it has subscribed to and that was sent at this time.
    fn is_owed(&self, client: ClientNo, sent: Instant) -> bool {
        let subscriber = &self.subscribers[&client];
        let until = sent + Duration::from_millis(IN_FLIGHT_MS);
        subscriber.since.is_some_and(|since| since < sent)
            && (self.scenario.clients[client.index()].keeps_session()
                || subscriber.connected.iter().any(|(from, to)| *from < sent && until < *to))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
