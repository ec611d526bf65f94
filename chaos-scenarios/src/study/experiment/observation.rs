//! Runs an experiment, and indexes its history in time and memory that grow with the number of packets.

use super::layout::Experiment;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::Instant;
use broker_core::{TopicFilter, TopicName};
use sim::history::{ClientIndex, ClosedBy, EventKind, MessageId, Packet, QoS};
use sim::measure::{LinkBytes, Measurements, PerCpuOperation, SentReading};
use sim::{RunOptions, RunOutcome, RunStats};
use std::collections::BTreeMap;
use std::ops::Range;

/// A run with more events than this for each client, node and second is livelocked.
const EVENTS_MAX: u64 = 100_000;

/// A message that a publisher has produced, and has buffered or sent.
#[derive(Clone)]
pub(crate) struct Message {
    /// When the message was produced. If its client was offline on schedule, the time of its first
    /// transmission. `None` for a message of the warm-up.
    pub(crate) produced: Option<Instant>,
    /// The time of the acknowledgement or, with QoS 0, of the transmission.
    pub(crate) accepted: Option<Instant>,
    pub(crate) qos: QoS,
    /// The index in its publisher's `topics`, once the message is sent.
    pub(super) topic: Option<usize>,
    pub(crate) arrivals: Vec<MessageArrival>,
}

/// A PUBLISH that a subscriber received. The arrivals of a message are sorted by client and time.
#[derive(Clone, Copy)]
pub(crate) struct MessageArrival {
    pub(crate) client: ClientIndex,
    pub(crate) at: Instant,
    pub(super) is_retained: bool,
    /// Whether this is a QoS 2 retransmission, which the client discards if it has the original.
    pub(super) is_qos2_resend: bool,
}

/// The history of one client.
#[derive(Clone, Default)]
pub(crate) struct ClientLog {
    pub(super) topics: Vec<TopicName>,
    /// The client's messages, indexed by their sequence number.
    pub(crate) messages: Vec<Message>,
    /// The readings that the client discarded although it was online.
    pub(super) discarded: Vec<(Instant, QoS)>,
    pub(super) filters: BTreeMap<String, (TopicFilter, QoS)>,
    /// The time of the first SUBACK.
    pub(crate) subscribed: Option<Instant>,
    /// The start and end of each accepted connection.
    pub(crate) connections: Vec<(Instant, Instant)>,
    /// The time of each SUBACK.
    granted: Vec<Instant>,
    reconnecting_since: Option<Instant>,
}

/// The indexed history of a run.
#[derive(Clone, Default)]
pub(crate) struct IndexedHistory {
    pub(crate) clients: Vec<ClientLog>,
    pub(crate) reconnect_ms: Vec<u64>,
    /// The client packets of each node in each second.
    pub(crate) packets: BTreeMap<(NodeId, u64), u64>,
    /// Each stop of a node, in order.
    pub(crate) stops: Vec<(Instant, NodeId)>,
    pub(crate) stats: RunStats,
    pub(crate) operations: Vec<PerCpuOperation>,
    /// The traffic from each site to each other site.
    pub(super) link_bytes: BTreeMap<(usize, usize), LinkBytes>,
    pub(super) measured: Range<Instant>,
    nodes: BTreeMap<ConnId, NodeId>,
    unacknowledged: BTreeMap<(ClientIndex, u16), MessageId>,
}

impl ClientLog {
    /// The index of `topic` in `topics`, to which it is added if necessary. `None` if it is invalid.
    fn topic_index(&mut self, topic: &str) -> Option<usize> {
        self.topics.iter().position(|known| known.as_str() == topic).or_else(|| {
            self.topics.push(TopicName::parse(topic.into()).ok()?);
            Some(self.topics.len() - 1)
        })
    }

    /// Whether one connection lasted from `from` to `until`.
    pub(super) fn was_connected(&self, from: Instant, until: Instant) -> bool {
        self.connections.iter().any(|(opened, closed)| *opened < from && until < *closed)
    }

    /// Whether one connection had its SUBACK before `from`, and lasted beyond `until`.
    pub(super) fn was_subscribed(&self, from: Instant, until: Instant) -> bool {
        let granted = self.granted[..self.granted.partition_point(|at| *at < from)].last();
        granted
            .is_some_and(|at| self.connections.iter().any(|(opened, closed)| opened <= at && until < *closed))
    }
}

impl Experiment {
    /// # Errors
    /// If a node panics or the run does not terminate.
    pub(crate) fn simulate(&self) -> Result<(RunOutcome, Measurements), String> {
        let scenario = &self.scenario;
        let actors = (scenario.clients.len() + scenario.topology.nodes.len()) as u64;
        let options =
            RunOptions { events_max: EVENTS_MAX * actors * self.end_ms / 1_000, ..RunOptions::default() };
        let (outcome, measurements) = sim::run_measured(scenario, &self.environment, options);
        if let Some(message) = outcome.crash {
            return Err(format!("{:?}, seed {}: {message}", scenario.architecture, scenario.seed));
        }
        Ok((outcome, measurements))
    }

    /// Like [`Experiment::simulate`], and indexes the history.
    pub(crate) fn run(&self) -> Result<IndexedHistory, String> {
        let (outcome, measurements) = self.simulate()?;
        Ok(self.observe(outcome, measurements))
    }

    /// Indexes the history of a simulated or a real run.
    pub(crate) fn observe(&self, outcome: RunOutcome, measurements: Measurements) -> IndexedHistory {
        let clients = self.scenario.clients.iter().map(|_| ClientLog::default()).collect();
        let (start, end) = (Instant::from_millis(self.start_ms), Instant::from_millis(self.end_ms));
        let mut observation = IndexedHistory {
            measured: start..end,
            link_bytes: measurements.traffic,
            clients,
            stats: outcome.stats,
            operations: measurements.operations,
            ..IndexedHistory::default()
        };
        measurements.readings.into_iter().for_each(|reading| observation.on_reading(reading));
        for record in outcome.history.records {
            observation.on_record(record.at, &record.kind);
        }
        for log in &mut observation.clients {
            observation.reconnect_ms.extend(log.reconnecting_since.map(|since| millis(since, end)));
            for message in &mut log.messages {
                message.arrivals.sort_by_key(|arrival| arrival.client);
                message.produced.take_if(|at| *at < start);
            }
        }
        observation
    }
}

impl IndexedHistory {
    fn on_reading(&mut self, SentReading { client, number, at, qos, is_online }: SentReading) {
        let Some(number) = number else {
            let is_online = is_online && at >= self.measured.start;
            self.clients[client.index()].discarded.extend(is_online.then_some((at, qos)));
            return;
        };
        let message = |produced| Message { produced, accepted: None, qos, topic: None, arrivals: Vec::new() };
        let messages = &mut self.clients[client.index()].messages;
        // A will takes a sequence number, but is no reading.
        messages.resize_with(number as usize, || message(None));
        messages.push(message(is_online.then_some(at)));
    }

    fn on_record(&mut self, at: Instant, kind: &EventKind) {
        if let EventKind::Sent { conn, .. } | EventKind::Received { conn, .. } = kind
            && at >= self.measured.start
        {
            *self.packets.entry((self.nodes[conn], at.as_millis() / 1_000)).or_default() += 1;
        }
        match kind {
            EventKind::Opened { conn, node, .. } => {
                self.nodes.insert(*conn, *node);
            }
            EventKind::Closed { client, by, .. } => {
                let log = &mut self.clients[client.index()];
                if let Some((_, closed)) = log.connections.last_mut() {
                    *closed = at.min(*closed);
                }
                if *by != ClosedBy::Client && at < self.measured.end {
                    log.reconnecting_since.get_or_insert(at);
                }
            }
            EventKind::Sent { client, packet, .. } => self.on_sent(*client, at, packet),
            EventKind::Received { client, packet, .. } => self.on_received(*client, at, packet),
            EventKind::NodeDown { node, .. } => self.stops.push((at, *node)),
            _ => {}
        }
    }

    fn on_sent(&mut self, client: ClientIndex, at: Instant, packet: &Packet) {
        let log = &mut self.clients[client.index()];
        match packet {
            Packet::Publish(publish) => {
                let Some(tag) = publish.tag() else { return };
                let Some(topic) = log.topic_index(&publish.topic) else { return };
                let Some(message) = self.message(tag) else { return };
                message.topic = Some(topic);
                message.produced.get_or_insert(at);
                if publish.qos == QoS::AtMostOnce {
                    message.accepted = Some(at);
                } else {
                    self.unacknowledged.insert((client, publish.id), tag);
                }
            }
            Packet::Subscribe(subscribe) => {
                for subscription in &subscribe.filters {
                    let filter = TopicFilter::parse(&subscription.filter).expect("the filter was checked");
                    log.filters.insert(subscription.filter.to_string(), (filter, subscription.qos));
                }
            }
            _ => {}
        }
    }

    fn on_received(&mut self, client: ClientIndex, at: Instant, packet: &Packet) {
        let log = &mut self.clients[client.index()];
        match packet {
            Packet::Publish(publish) => {
                let Some(tag) = publish.tag() else { return };
                let is_qos2_resend = publish.dup && publish.qos == QoS::ExactlyOnce;
                let Some(message) = self.message(tag) else { return };
                message.arrivals.push(MessageArrival {
                    client,
                    at,
                    is_retained: publish.retain,
                    is_qos2_resend,
                });
            }
            Packet::PubAck(ack) | Packet::PubRec(ack) if ack.reason < 0x80 => {
                if let Some(tag) = self.unacknowledged.remove(&(client, ack.id))
                    && let Some(message) = self.message(tag)
                {
                    message.accepted.get_or_insert(at);
                }
            }
            Packet::ConnAck(connack) if connack.reason == 0 => {
                self.reconnect_ms.extend(log.reconnecting_since.take().map(|since| millis(since, at)));
                log.connections.push((at, Instant::from_nanos(u64::MAX)));
            }
            Packet::SubAck(_) => {
                log.subscribed.get_or_insert(at);
                log.granted.push(at);
            }
            _ => {}
        }
    }

    /// May be `None` for a message that is no reading, such as a will or an operator's publish.
    fn message(&mut self, tag: MessageId) -> Option<&mut Message> {
        self.clients.get_mut(tag.publisher.index())?.messages.get_mut(tag.number as usize)
    }
}

fn millis(from: Instant, until: Instant) -> u64 {
    until.saturating_since(from).as_millis() as u64
}
