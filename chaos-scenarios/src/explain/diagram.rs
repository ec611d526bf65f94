//! Draws a sequence diagram of the messages between clients and nodes, as observed at each core's interface.

use crate::explain::wire::PacketSplitter;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::architecture::ownership::describe_frame;
use broker_core::time::Instant;
use broker_core::wal::Recovered;
use broker_core::{Broker, Input, Output, Setup};
use sim::history::{QoS, Version};
use sim::scenario::{
    Action, ClientSpec, LinkConfig, PhaseDurations, PublishSpec, RandomRange, Scenario, Trigger,
};
use sim::{BrokerFactory, CoreFactory, RunOptions};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;

/// The time at which the diagram's message is published, long after the leader election has finished.
const PUBLISHED_MS: u64 = 8_000;

/// A row of the diagram.
#[derive(Clone, Debug)]
enum DiagramRow {
    Message { from: String, to: String, what: String },
    Note { over: NodeId, what: &'static str },
}

/// The clients, the leader and the diagram rows observed so far in the run.
#[derive(Debug, Default)]
struct DiagramState {
    clients: BTreeMap<ConnId, String>,
    leader: Option<NodeId>,
    rows: Vec<DiagramRow>,
}

/// Wraps a node's core to record its inputs and outputs.
struct ObservedBroker {
    node: NodeId,
    core: Box<dyn Broker>,
    seen: Rc<RefCell<DiagramState>>,
}

/// A Mermaid diagram of one QoS 2 message from a client of node 1 to a client of node 3, in a cluster of
/// three nodes. Draws the first seed in which node 2 is the leader.
///
/// # Panics
/// If node 2 leads in none of a hundred seeds, which is practically impossible.
pub fn exchange() -> String {
    let found = (0..100).find_map(|seed| {
        let seen = Rc::new(RefCell::new(DiagramState::default()));
        let shared = seen.clone();
        let open = move |options, setup: Setup, recovered: Recovered, now: Instant| {
            let node = setup.node;
            let core = CoreFactory.open(options, setup, recovered, now)?;
            Ok(Box::new(ObservedBroker { node, core, seen: shared.clone() }) as Box<dyn Broker>)
        };
        sim::run(&scenario(seed), &open, RunOptions::default());
        let seen = seen.borrow();
        (seen.leader == Some(NodeId(2))).then(|| render(seed, &seen.rows))
    });
    found.expect("node 2 leads in one of 100 seeds")
}

fn scenario(seed: u64) -> Scenario {
    let mut scenario = Scenario::cluster("diagram", seed, 3, 1, 3);
    scenario.topology.latency_us = RandomRange { min: 200, max: 300 };
    scenario.topology.peers =
        LinkConfig { latency_us: RandomRange { min: 200, max: 300 }, ..LinkConfig::default() };
    for node in &mut scenario.topology.nodes {
        node.sync_us = RandomRange { min: 900, max: 1_100 };
    }
    let client = |name: &str, node| ClientSpec {
        nodes: vec![NodeId(node)],
        connect_at: Some(Instant::from_millis(4_000)),
        ..ClientSpec::durable(name, Version::V5)
    };
    let publisher = scenario.client(client("publisher", 1));
    let subscriber = scenario.client(client("subscriber", 3));
    let filters = vec![sim::history::Subscription::plain("t", QoS::ExactlyOnce)];
    let subscribe = Action::Subscribe { filters, subscription_id: None };
    scenario.step(Trigger::At(Instant::from_millis(5_000)), subscriber, subscribe);
    let publish = Action::Publish(PublishSpec::new("t", QoS::ExactlyOnce));
    scenario.step(Trigger::At(Instant::from_millis(PUBLISHED_MS)), publisher, publish);
    scenario.phases = PhaseDurations { safety_ms: PUBLISHED_MS + 500, liveness_ms: 1_000, ..scenario.phases };
    scenario
}

impl ObservedBroker {
    fn record_message(&self, from: String, to: String, what: String) {
        self.seen.borrow_mut().rows.push(DiagramRow::Message { from, to, what });
    }

    fn client(&self, conn: ConnId) -> String {
        self.seen.borrow().clients.get(&conn).cloned().unwrap_or_default()
    }
}

impl Broker for ObservedBroker {
    fn handle(&mut self, now: Instant, input: Input) {
        match &input {
            Input::ClientBytes { conn, bytes } => {
                for packet in packets(bytes) {
                    self.record_message(self.client(*conn), name(self.node), packet.to_owned());
                }
            }
            Input::PeerFrame { peer, frame } => {
                if let Some(what) = describe_frame(frame) {
                    self.record_message(name(*peer), name(self.node), what);
                }
            }
            Input::Persisted { .. } => {
                self.seen.borrow_mut().rows.push(DiagramRow::Note { over: self.node, what: "on disk" });
            }
            _ => {}
        }
        self.core.handle(now, input);
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        let before = out.len();
        self.core.drain(out);
        for output in &out[before..] {
            match output {
                Output::SendClient { conn, bytes } => {
                    for packet in packets(bytes) {
                        self.record_message(name(self.node), self.client(*conn), packet.to_owned());
                    }
                }
                Output::Event(Event::Connected { conn, client_id, .. }) => {
                    self.seen.borrow_mut().clients.insert(*conn, client_id.to_string());
                }
                Output::Event(Event::Leading { shard, .. }) if shard.0 == 0 => {
                    self.seen.borrow_mut().leader = Some(self.node);
                }
                _ => {}
            }
        }
    }

    sim::forward_broker!(
        core: set_wall, deadline, set_room, snapshot_given_up, prove_user, proven_user, take_auth_requests,
        answer_auth, connected, set_permissions, set_memory, segment_port
    );
}

fn name(node: NodeId) -> String {
    format!("node{}", node.0)
}

/// The names of the packets in `bytes`, which holds only whole packets.
fn packets(bytes: &[u8]) -> Vec<&'static str> {
    PacketSplitter::default().push(bytes)
}

/// Draws the rows from the PUBLISH of the publisher to the last PUBCOMP.
fn render(seed: u64, rows: &[DiagramRow]) -> String {
    let begins = |row: &DiagramRow| matches!(row, DiagramRow::Message { from, what, .. } if from == "publisher" && what == "PUBLISH");
    let begin = rows.iter().position(begins).unwrap_or(rows.len());
    let ends = |row: &DiagramRow| matches!(row, DiagramRow::Message { what, .. } if what == "PUBCOMP");
    let last = rows.iter().rposition(ends).map_or(rows.len(), |last| last + 1);
    let mut text = String::from("```mermaid\nsequenceDiagram\n");
    // Writing to a string cannot fail.
    let _ = writeln!(text, "    %% seed {seed}");
    text.push_str("    participant publisher\n    participant node1 as node 1, gateway\n    participant node2 as node 2, leader\n");
    text.push_str("    participant node3 as node 3, gateway\n    participant subscriber\n");
    for row in &rows[begin..last] {
        let _ = match row {
            DiagramRow::Message { from, to, what } => writeln!(text, "    {from}->>{to}: {what}"),
            DiagramRow::Note { over, what } => writeln!(text, "    Note over {}: {what}", name(*over)),
        };
    }
    text.push_str("```\n");
    text
}

#[cfg(test)]
mod tests {
    use super::exchange;

    #[test]
    fn nothing_is_acknowledged_before_two_disks_have_it() {
        let text = exchange();
        let rows: Vec<&str> = text.lines().map(str::trim).collect();
        let position_of = |row: &str| {
            rows.iter().position(|line| *line == row).unwrap_or_else(|| panic!("{row} in\n{text}"))
        };
        let publish = position_of("publisher->>node1: PUBLISH");
        let answer = position_of("node1->>publisher: PUBREC");
        let disks = rows[publish..answer].iter().filter(|line| line.ends_with(": on disk")).count();
        assert!(disks >= 2, "{text}");
        assert!(
            answer < position_of("node1->>publisher: PUBCOMP")
                && position_of("node3->>subscriber: PUBLISH") > publish
        );
    }
}
