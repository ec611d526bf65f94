//! The coverage of runs: packet types with their reason codes, and the protocol phase at the start of each
//! fault.

use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use serde::{Deserialize, Serialize};
use sim::history::{ClientIndex, EventKind, History, Packet, QoS};
use sim::scenario::Scenario;
use std::collections::{BTreeMap, BTreeSet};

/// A fault that begins within this time after a node restart or an election is counted in the protocol phase
/// "node just up" or "leader just new".
const RECENT: Duration = Duration::from_millis(500);

/// The protocol phases in which a fault can begin. The names are keys in result files.
pub const PHASES: [&str; 10] = [
    "nothing of these",
    "CONNECT not answered",
    "SUBSCRIBE not answered",
    "QoS 1 publish not answered",
    "QoS 2 publish not complete",
    "QoS 2 delivery not complete",
    "client away",
    "node down",
    "node just up",
    "leader just new",
];

/// The packets that a client can send and receive.
const PACKETS: [&str; 26] = [
    "sent CONNECT",
    "received CONNACK",
    "sent PUBLISH QoS 0",
    "sent PUBLISH QoS 1",
    "sent PUBLISH QoS 2",
    "received PUBLISH QoS 0",
    "received PUBLISH QoS 1",
    "received PUBLISH QoS 2",
    "sent PUBACK",
    "received PUBACK",
    "sent PUBREC",
    "received PUBREC",
    "sent PUBREL",
    "received PUBREL",
    "sent PUBCOMP",
    "received PUBCOMP",
    "sent SUBSCRIBE",
    "received SUBACK",
    "sent UNSUBSCRIBE",
    "received UNSUBACK",
    "sent PINGREQ",
    "received PINGRESP",
    "sent DISCONNECT",
    "received DISCONNECT",
    "sent AUTH",
    "sent garbage",
];

/// Counts in rows and columns, each with a name.
pub type CountTable = BTreeMap<String, BTreeMap<String, u64>>;

/// The coverage of one run, or of many runs together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The count of each packet type. Refusals and errors are listed with their reason code.
    pub packets: BTreeMap<String, u64>,
    /// For each fault kind, how often it began in each protocol phase.
    pub faults: CountTable,
    /// For each latency, its histogram.
    #[serde(default)]
    pub latencies: CountTable,
    /// For each checker and kind of case, the numbers of judged and exempt cases.
    #[serde(default)]
    pub cases: CountTable,
    /// The missing deliveries, by their exemption.
    #[serde(default)]
    pub losses: BTreeMap<String, u64>,
    /// The features and fault classes that took effect, each with its number of runs.
    #[serde(default)]
    pub effects: BTreeMap<String, u64>,
    /// The number of runs in which two of the `effects` occurred together. The row has the lesser name.
    #[serde(default)]
    pub pairs: CountTable,
    /// For each fault or other purpose of a scenario file, the number of runs that missed it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreached: BTreeMap<String, u64>,
    /// For each known limitation of the architecture, the number of runs in which it excused a violation.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limitations: BTreeMap<String, u64>,
}

impl Coverage {
    /// The coverage of the run with this history.
    pub fn of(scenario: &Scenario, history: &History) -> Self {
        let mut watch = PendingOperations::default();
        let mut packets: BTreeMap<(&'static str, u8), u64> = BTreeMap::new();
        let mut coverage = Coverage::default();
        for record in &history.records {
            if let EventKind::Sent { packet, .. } | EventKind::Received { packet, .. } = &record.kind {
                *packets.entry(named(packet, matches!(record.kind, EventKind::Sent { .. }))).or_default() +=
                    1;
            }
            if let EventKind::FaultStarted { fault } = &record.kind {
                let kind =
                    scenario.faults.iter().find(|known| known.id == *fault).map(|known| known.kind.name());
                let phases = coverage.faults.entry(kind.unwrap_or_default().to_owned()).or_default();
                for phase in watch.phases(record.at) {
                    *phases.entry(phase.to_owned()).or_default() += 1;
                }
            }
            watch.see(record.at, &record.kind);
        }
        let packets = packets.into_iter().map(|((name, reason), count)| match reason {
            0 => (name.to_owned(), count),
            reason => (format!("{name} 0x{reason:02X}"), count),
        });
        coverage.packets = packets.collect();
        coverage
    }

    /// Adds the coverage of `other`. Returns whether any of it was new.
    pub fn join(&mut self, other: &Coverage) -> bool {
        let before = self.breadth();
        add_counts(&mut self.packets, &other.packets);
        add_counts(&mut self.losses, &other.losses);
        add_counts(&mut self.effects, &other.effects);
        add_counts(&mut self.unreached, &other.unreached);
        add_counts(&mut self.limitations, &other.limitations);
        add_table(&mut self.faults, &other.faults);
        add_table(&mut self.latencies, &other.latencies);
        add_table(&mut self.cases, &other.cases);
        add_table(&mut self.pairs, &other.pairs);
        self.breadth() > before
    }

    /// The number of distinct packet types, plus the number of distinct pairs of fault kind and protocol
    /// phase.
    fn breadth(&self) -> usize {
        self.packets.len() + self.faults.values().map(BTreeMap::len).sum::<usize>()
    }

    /// Iterates over all counts.
    pub fn counts(&self) -> impl Iterator<Item = u64> {
        let Coverage { packets, faults, latencies, cases, losses, effects, pairs, unreached, limitations } =
            self;
        let rows = [faults, latencies, cases, pairs].into_iter().flat_map(BTreeMap::values);
        rows.chain([packets, losses, effects, unreached, limitations]).flat_map(BTreeMap::values).copied()
    }

    /// The packet types that never occurred.
    pub fn packets_missing(&self) -> impl Iterator<Item = &'static str> + '_ {
        let has = |name: &str| self.packets.keys().any(|known| known.starts_with(name));
        PACKETS.into_iter().filter(move |name| !has(name))
    }
}

fn add_counts(total: &mut BTreeMap<String, u64>, counts: &BTreeMap<String, u64>) {
    for (name, count) in counts {
        *total.entry(name.clone()).or_default() += count;
    }
}

fn add_table(total: &mut CountTable, table: &CountTable) {
    for (name, row) in table {
        add_counts(total.entry(name.clone()).or_default(), row);
    }
}

/// A packet's name, and its reason if that is an error.
fn named(packet: &Packet, sent: bool) -> (&'static str, u8) {
    let name = |of_sent: &'static str, of_received: &'static str| if sent { of_sent } else { of_received };
    let worst = |reasons: &[u8]| reasons.iter().copied().filter(|reason| *reason >= 0x80).max().unwrap_or(0);
    match packet {
        Packet::Connect(_) => ("sent CONNECT", 0),
        Packet::ConnAck(connack) => ("received CONNACK", connack.reason),
        Packet::Publish(publish) => {
            let names = match publish.qos {
                QoS::AtMostOnce => name("sent PUBLISH QoS 0", "received PUBLISH QoS 0"),
                QoS::AtLeastOnce => name("sent PUBLISH QoS 1", "received PUBLISH QoS 1"),
                QoS::ExactlyOnce => name("sent PUBLISH QoS 2", "received PUBLISH QoS 2"),
            };
            (names, 0)
        }
        Packet::PubAck(ack) => (name("sent PUBACK", "received PUBACK"), ack.reason),
        Packet::PubRec(ack) => (name("sent PUBREC", "received PUBREC"), ack.reason),
        Packet::PubRel(ack) => (name("sent PUBREL", "received PUBREL"), ack.reason),
        Packet::PubComp(ack) => (name("sent PUBCOMP", "received PUBCOMP"), ack.reason),
        Packet::Subscribe(_) => ("sent SUBSCRIBE", 0),
        Packet::SubAck(granted) => ("received SUBACK", worst(&granted.reasons)),
        Packet::Unsubscribe(_) => ("sent UNSUBSCRIBE", 0),
        Packet::UnsubAck(granted) => ("received UNSUBACK", worst(&granted.reasons)),
        Packet::PingReq => ("sent PINGREQ", 0),
        Packet::PingResp => ("received PINGRESP", 0),
        Packet::Disconnect(disconnect) => (name("sent DISCONNECT", "received DISCONNECT"), disconnect.reason),
        Packet::Auth { reason } => (name("sent AUTH", "received AUTH"), *reason),
        Packet::Garbage { .. } => ("sent garbage", 0),
    }
}

/// The client operations in progress, which determine the protocol phase in which a fault starts.
#[derive(Default)]
struct PendingOperations {
    connecting: BTreeSet<ConnId>,
    subscribing: BTreeSet<(ConnId, u16)>,
    published: BTreeMap<(ConnId, u16), QoS>,
    delivered: BTreeSet<(ConnId, u16)>,
    /// The number of open connections of each client that ever had one.
    connections: BTreeMap<ClientIndex, u32>,
    down: BTreeSet<NodeId>,
    up_at: Option<Instant>,
    led_at: Option<Instant>,
}

impl PendingOperations {
    fn phases(&self, now: Instant) -> Vec<&'static str> {
        let recent = |at: Option<Instant>| at.is_some_and(|at| now.saturating_since(at) < RECENT);
        let under_way = [
            !self.connecting.is_empty(),
            !self.subscribing.is_empty(),
            self.published.values().any(|qos| *qos == QoS::AtLeastOnce),
            self.published.values().any(|qos| *qos == QoS::ExactlyOnce),
            !self.delivered.is_empty(),
            self.connections.values().any(|open| *open == 0),
            !self.down.is_empty(),
            recent(self.up_at),
            recent(self.led_at),
        ];
        let mut phases: Vec<&'static str> =
            PHASES[1..].iter().zip(under_way).filter(|(_, is)| *is).map(|(name, _)| *name).collect();
        if phases.is_empty() {
            phases.push(PHASES[0]);
        }
        phases
    }

    fn see(&mut self, at: Instant, kind: &EventKind) {
        match kind {
            EventKind::Opened { client, conn, .. } => {
                self.connecting.insert(*conn);
                *self.connections.entry(*client).or_default() += 1;
            }
            EventKind::Closed { client, conn, .. } => {
                self.connecting.remove(conn);
                self.subscribing.retain(|(other, _)| other != conn);
                self.published.retain(|(other, _), _| other != conn);
                self.delivered.retain(|(other, _)| other != conn);
                self.connections.entry(*client).and_modify(|open| *open = open.saturating_sub(1));
            }
            EventKind::Sent { conn, packet, .. } => match packet {
                Packet::Publish(publish) if publish.qos != QoS::AtMostOnce => {
                    self.published.insert((*conn, publish.id), publish.qos);
                }
                Packet::Subscribe(subscribe) => drop(self.subscribing.insert((*conn, subscribe.id))),
                Packet::PubComp(ack) => drop(self.delivered.remove(&(*conn, ack.id))),
                _ => {}
            },
            EventKind::Received { conn, packet, .. } => match packet {
                Packet::ConnAck(_) => drop(self.connecting.remove(conn)),
                Packet::SubAck(granted) => drop(self.subscribing.remove(&(*conn, granted.id))),
                Packet::PubRec(ack) if ack.reason < 0x80 => {}
                Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack) => {
                    self.published.remove(&(*conn, ack.id));
                }
                Packet::Publish(publish) if publish.qos == QoS::ExactlyOnce => {
                    self.delivered.insert((*conn, publish.id));
                }
                _ => {}
            },
            EventKind::NodeDown { node, .. } => drop(self.down.insert(*node)),
            EventKind::NodeUp { node } => {
                self.down.remove(node);
                self.up_at = Some(at);
            }
            EventKind::Broker { event: Event::Leading { .. }, .. } => self.led_at = Some(at),
            _ => {}
        }
    }
}
