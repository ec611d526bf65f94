//! Runs a fixed workload through the core alone, to measure the cost per message. `ci/count` runs
//! it under callgrind.
//!
//! Usage: `load SHAPE QOS ROUNDS [NODES]`. SHAPE is `point`, `single`, `kept`, `fan-in` or
//! `fan-out`. There are 50 publishers and 50 subscribers with clean sessions, except that `fan-in`
//! has one subscriber and `fan-out` one publisher. In each round, every publisher sends 16 messages
//! of 64 bytes in one chunk. With `single`, each sends one message, after the previous one has
//! completed. With `kept`, an offline durable session also subscribes to all messages. Publishers
//! connect to the first node, and subscribers to the last. Prints the messages delivered, the
//! frames and bytes sent between nodes, the syncs, and the bytes written.
//!
//! With the prefix `durable-`, as in `durable-point`, the subscribers have durable sessions, and a single
//! node syncs before it acknowledges, as a cluster always does here.
//!
//! `load sparse` instead prints the fsyncs of three nodes for each kind of sparse traffic.

mod nodes;
mod sparse;
mod timed_cluster;

use broker_core::auth::{Decision, Permissions};
use broker_core::broker::Node;
use broker_core::codec::packet::{
    Connect, Packet, Publish, QoS, Subscribe, SubscribeFilter, SubscriptionOptions, Version,
};
use broker_core::codec::{PublishHead, encode};
use broker_core::ids::{ConnId, NodeId, PacketId};
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::time::{Duration, Instant};
use broker_core::{Broker, Durability, Input, Output};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;

const MANY: u64 = 50;
const BATCH: u16 = 16;
const FIRST_SUBSCRIBER: ConnId = ConnId(1_000);
const LOGGER: ConnId = ConnId(2_000);
const PAYLOAD: &[u8] = &[b'x'; 64];

/// The simulated duration of one round.
const ROUND: Duration = Duration::from_millis(10);

/// Maximum number of extra rounds for the last messages to arrive.
const DRAIN_ROUNDS_MAX: u32 = 1_000;

/// Counts of the nodes' peer traffic and WAL writes.
#[derive(Default)]
struct IoCounters {
    frames: u64,
    frame_bytes: u64,
    /// The number of WAL writes that need an immediate fsync. The other writes share a later fsync.
    syncs: u64,
    written_bytes: u64,
}

/// The nodes under test, and the delivery state of their clients.
struct LoadTest {
    nodes: Vec<Node>,
    /// The inputs queued for each node's next event-loop turn.
    inputs: Vec<Vec<Input>>,
    now: Instant,
    out: Vec<Output>,
    received: BTreeMap<ConnId, usize>,
    is_durable: bool,
    /// The unacknowledged packets of each durable subscriber. Their packet identifiers depend on the
    /// shard, whereas those of a clean session are consecutive.
    inboxes: BTreeMap<ConnId, Vec<u8>>,
    qos: QoS,
    packet_bytes: usize,
    delivered: u64,
    acknowledged: BTreeMap<ConnId, u64>,
    work: IoCounters,
}

impl LoadTest {
    fn new(qos: QoS, count: u32, is_durable: bool) -> Self {
        let durability = if count > 1 || is_durable { Durability::Sync } else { Durability::Async };
        let (nodes, inputs) =
            nodes::open(count, durability, FoundingKey::WHOLE_TOPIC, None).into_iter().unzip();
        let sample = publish(0, qos, 1);
        let mut load = LoadTest {
            nodes,
            inputs,
            now: Instant::ZERO,
            out: Vec::new(),
            received: BTreeMap::new(),
            is_durable,
            inboxes: BTreeMap::new(),
            qos,
            packet_bytes: PublishHead::of(&sample).packet_bytes(Version::V5),
            delivered: 0,
            acknowledged: BTreeMap::new(),
            work: IoCounters::default(),
        };
        // Run until every shard has a leader.
        while load.nodes.iter().any(|node| {
            node.view().is_some_and(|view| view.shards().iter().any(|shard| shard.leader.is_none()))
        }) {
            load.pass();
        }
        load
    }

    /// Advances the clock by one round and fires due timers.
    fn pass(&mut self) {
        self.now = self.now + ROUND;
        for (node, inputs) in self.nodes.iter().zip(&mut self.inputs) {
            if node.deadline().is_some_and(|(at, _)| at <= self.now) {
                inputs.push(Input::Wake);
            }
        }
        self.turn();
    }

    /// The node that a client connects to: the first for publishers, the last for subscribers.
    fn node_of(&self, conn: ConnId) -> usize {
        if conn < FIRST_SUBSCRIBER { 0 } else { self.nodes.len() - 1 }
    }

    fn receive(&mut self, conn: ConnId, bytes: Bytes) {
        let node = self.node_of(conn);
        self.inputs[node].push(Input::ClientBytes { conn, bytes });
    }

    /// Creates a durable session that subscribes to all test topics, then disconnects it.
    fn open_logger(&mut self) {
        self.open_as(LOGGER, durable_connect("logger".to_owned()), Some("load/#".to_owned()));
        let node = self.node_of(LOGGER);
        self.inputs[node].push(Input::ClientClosed { conn: LOGGER });
        self.received.remove(&LOGGER);
        self.turn();
    }

    fn open(&mut self, conn: ConnId, filter: Option<String>) {
        let id = format!("client-{conn}");
        if self.is_durable && filter.is_some() {
            self.open_as(conn, durable_connect(id), filter);
            self.inboxes.insert(conn, Vec::new());
        } else {
            self.open_as(conn, Connect::new(Version::V5, id), filter);
        }
    }

    fn open_as(&mut self, conn: ConnId, connect: Connect, filter: Option<String>) {
        let node = self.node_of(conn);
        self.inputs[node].push(Input::ClientOpened { conn, peer: String::new() });
        let mut bytes = BytesMut::new();
        encode(Version::V5, &Packet::Connect(Box::new(connect)), &mut bytes);
        self.receive(conn, bytes.split().freeze());
        self.turn();
        if let Some(filter) = filter {
            let options = SubscriptionOptions { qos: self.qos, ..SubscriptionOptions::default() };
            let filters = vec![SubscribeFilter { filter: filter.into(), options }];
            let id = PacketId::new(1).expect("not 0");
            let subscribe = Subscribe { id, properties: Default::default(), filters };
            encode(Version::V5, &Packet::Subscribe(subscribe), &mut bytes);
            self.receive(conn, bytes.split().freeze());
            self.turn();
            self.received.insert(conn, 0);
            self.acknowledged.insert(conn, 0);
        }
    }

    /// Runs event-loop turns until no input is left. The outputs of each turn, such as peer frames
    /// and disk writes, produce the inputs of the next.
    fn turn(&mut self) {
        while self.inputs.iter().any(|inputs| !inputs.is_empty()) {
            let inputs = self.inputs.iter_mut().map(std::mem::take).collect::<Vec<_>>();
            for (index, inputs) in inputs.into_iter().enumerate().filter(|(_, inputs)| !inputs.is_empty()) {
                for input in inputs {
                    self.nodes[index].handle(self.now, input);
                }
                let mut out = std::mem::take(&mut self.out);
                self.nodes[index].drain(&mut out);
                for output in out.drain(..) {
                    self.carry_out(index, output);
                }
                self.out = out;
            }
        }
    }

    fn carry_out(&mut self, index: usize, output: Output) {
        match output {
            Output::SendClient { conn, bytes } => {
                if let Some(received) = self.received.get_mut(&conn) {
                    *received += bytes.len();
                    if let Some(inbox) = self.inboxes.get_mut(&conn) {
                        inbox.extend_from_slice(&bytes);
                    }
                }
                self.inputs[index].push(Input::ClientSent { conn, bytes: bytes.len() });
            }
            Output::Authenticate { conn, .. } => {
                let decision = Decision::Allowed(Arc::new(Permissions::all()));
                self.inputs[index].push(Input::Authenticated { conn, decision });
            }
            Output::Persist { write, records, urgent } => {
                self.work.syncs += u64::from(urgent);
                self.work.written_bytes += records.iter().map(|record| record.body.len() as u64).sum::<u64>();
                self.inputs[index].push(Input::Persisted { write });
            }
            Output::SendPeer { peer, frame } => {
                self.work.frames += 1;
                self.work.frame_bytes += frame.len() as u64;
                let from = NodeId(u32::try_from(index).expect("few nodes") + 1);
                self.inputs[peer.0 as usize - 1].push(Input::PeerFrame { peer: from, frame });
            }
            _ => {}
        }
    }

    /// Makes the subscribers acknowledge every received message, until no more messages arrive.
    fn acknowledge(&mut self) {
        loop {
            let mut any = false;
            let counts: Vec<(ConnId, usize)> =
                self.received.iter_mut().map(|(conn, bytes)| (*conn, std::mem::take(bytes))).collect();
            for (conn, bytes) in counts {
                assert_eq!(bytes % self.packet_bytes, 0, "only messages come");
                let messages = bytes / self.packet_bytes;
                self.delivered += messages as u64;
                if messages > 0 && self.qos == QoS::AtLeastOnce {
                    any = true;
                    let bytes = self.acks(conn, messages);
                    self.receive(conn, bytes);
                }
            }
            if !any {
                return;
            }
            self.turn();
        }
    }

    fn acks(&mut self, conn: ConnId, messages: usize) -> Bytes {
        let acknowledged = self.acknowledged.get_mut(&conn).expect("a subscriber");
        let mut bytes = BytesMut::with_capacity(4 * messages);
        if let Some(inbox) = self.inboxes.get_mut(&conn) {
            // The packet identifier precedes the empty property list and the payload.
            let id_end = self.packet_bytes - PAYLOAD.len() - 1;
            for packet in inbox.chunks(self.packet_bytes) {
                bytes.put_slice(&[0x40, 2, packet[id_end - 2], packet[id_end - 1]]);
            }
            inbox.clear();
            return bytes.freeze();
        }
        for _ in 0..messages {
            bytes.put_slice(&[0x40, 2]);
            bytes.put_u16(u16::try_from(*acknowledged % 32_767 + 1).expect("below a u16"));
            *acknowledged += 1;
        }
        bytes.freeze()
    }
}

fn durable_connect(id: String) -> Connect {
    let mut connect = Connect::new(Version::V5, id);
    connect.clean_start = false;
    connect.properties.session_expiry_s = Some(3_600);
    connect
}

fn publish(publisher: u64, qos: QoS, id: u16) -> Publish {
    let mut publish = Publish::new(format!("load/topic-{publisher:02}"), PAYLOAD);
    publish.qos = qos;
    publish.id = PacketId::new(id).filter(|_| qos > QoS::AtMostOnce);
    publish
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments == ["sparse"] {
        let [reading, clean, durable] = sparse::fsyncs();
        println!("{reading} {clean} {durable}");
        return ExitCode::SUCCESS;
    }
    let [shape, qos, rounds, nodes @ ..] = arguments.as_slice() else {
        eprintln!(
            "usage: load [durable-]point|single|kept|fan-in|fan-out 0|1 ROUNDS [NODES], or load sparse"
        );
        return ExitCode::from(2);
    };
    let (shape, is_durable) =
        shape.strip_prefix("durable-").map_or((shape.as_str(), false), |rest| (rest, true));
    let (publishers, subscribers) = match shape {
        "point" | "single" | "kept" => (MANY, MANY),
        "fan-in" => (MANY, 1),
        "fan-out" => (1, MANY),
        other => {
            eprintln!("{other} is not a valid SHAPE; use point, single, kept, fan-in or fan-out");
            return ExitCode::from(2);
        }
    };
    let qos = if qos == "0" { QoS::AtMostOnce } else { QoS::AtLeastOnce };
    let Ok(rounds) = rounds.parse::<u32>() else {
        eprintln!("{rounds} is not a valid number of rounds");
        return ExitCode::from(2);
    };
    let Ok(nodes) = nodes.first().map_or(Ok(1), |nodes| nodes.parse()) else {
        eprintln!("{nodes:?} is not a valid number of nodes");
        return ExitCode::from(2);
    };
    let mut load = LoadTest::new(qos, nodes, is_durable);
    for subscriber in 0..subscribers {
        let filter = if subscribers == publishers {
            format!("load/topic-{subscriber:02}")
        } else {
            "load/#".to_owned()
        };
        load.open(ConnId(FIRST_SUBSCRIBER.0 + subscriber), Some(filter));
    }
    if shape == "kept" {
        load.open_logger();
    }
    load.received.values_mut().for_each(|bytes| *bytes = 0);
    let batch = if shape == "single" { 1 } else { BATCH };
    let mut runs = Vec::new();
    for publisher in 0..publishers {
        load.open(ConnId(1 + publisher), None);
        let mut bytes = BytesMut::new();
        for id in 1..=batch {
            encode(Version::V5, &Packet::Publish(publish(publisher, qos, id)), &mut bytes);
        }
        runs.push((ConnId(1 + publisher), bytes.freeze()));
    }
    for _ in 0..rounds {
        for (conn, bytes) in &runs {
            load.receive(*conn, bytes.clone());
            if shape == "single" {
                load.turn();
                load.acknowledge();
            }
        }
        load.pass();
        load.acknowledge();
    }
    let expected = u64::from(rounds) * u64::from(batch) * MANY;
    for _ in 0..DRAIN_ROUNDS_MAX {
        if load.delivered >= expected {
            break;
        }
        load.pass();
        load.acknowledge();
    }
    assert_eq!(load.delivered, expected, "every message is delivered once");
    let IoCounters { frames, frame_bytes, syncs, written_bytes } = load.work;
    println!("{} {frames} {frame_bytes} {syncs} {written_bytes}", load.delivered);
    ExitCode::SUCCESS
}
