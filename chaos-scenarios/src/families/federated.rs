//! Small runs that show the typical problems of nodes that each serve their own clients. They are
//! meant to be looked at.

use super::ScenarioFamily;
use super::builder::ScenarioBuilder;
use crate::architectures;
use broker_core::ids::NodeId;
use sim::history::Qos;
use sim::scenario::{FaultKind, NodeSpec, Scenario, Span};

/// Each story, with the name of the architecture that it is about.
pub(super) const ALL: [(&str, ScenarioFamily); 3] =
    [("flooding", ONE_MESSAGE), ("routes", TWO_SESSIONS), ("routes", RESTART)];

const ONE_MESSAGE: ScenarioFamily = ScenarioFamily::new(
    "flooding/one-message",
    "one message is published in a triangle of nodes, which bridges would pass on for ever",
    "mosquitto#3011, vernemq#753",
    one_message,
);

const TWO_SESSIONS: ScenarioFamily = ScenarioFamily::new(
    "routes/two-sessions",
    "a client identifier connects on both sides of a partition",
    "vernemq#180",
    two_sessions,
);

const RESTART: ScenarioFamily = ScenarioFamily::new(
    "routes/restart",
    "a node starts again, and the others are not told what its sessions have subscribed to",
    "ours",
    restart,
);

fn one_message(seed: u64) -> Scenario {
    let mut builder = three_nodes(ONE_MESSAGE.name, "flooding", seed);
    for node in [1, 2, 3] {
        let subscriber = builder.clean(&format!("subscriber-{node}"));
        builder.at_home(subscriber, NodeId(node));
        builder.subscribe(50, subscriber, "t/#", Qos::ExactlyOnce);
    }
    let publisher = builder.clean("publisher");
    builder.at_home(publisher, NodeId(1));
    builder.publish(200, publisher, "t/a", Qos::ExactlyOnce);
    let mut scenario = builder.ends(1_000);
    // Long enough for a storm to show, and short enough to draw it.
    scenario.phases.liveness_ms = 2_000;
    scenario
}

fn two_sessions(seed: u64) -> Scenario {
    let mut builder = three_nodes(TWO_SESSIONS.name, "routes", seed);
    let (cut_off, others) = (NodeId(1), [NodeId(2), NodeId(3)]);
    builder.fault(500, 8_000, FaultKind::Isolate { node: cut_off });
    for (node, connect_ms) in [(cut_off, 0), (others[0], 6_000)] {
        let machine = builder.durable_v5("sensor");
        builder.at_home(machine, node);
        builder.spec(machine).connect_at = None;
        builder.connect(connect_ms, machine);
        builder.subscribe(connect_ms + 100, machine, "t/#", Qos::AtLeastOnce);
    }
    // Messages that nodes keep for each other arrive when the nodes meet again.
    for (name, node, qos) in [("here", cut_off, Qos::AtLeastOnce), ("there", others[1], Qos::AtMostOnce)] {
        let publisher = builder.clean(name);
        builder.at_home(publisher, node);
        for at_ms in [5_000, 6_400, 7_000] {
            builder.publish(at_ms, publisher, &format!("t/{name}"), qos);
        }
    }
    builder.ends(9_000)
}

fn restart(seed: u64) -> Scenario {
    let mut builder = three_nodes(RESTART.name, "routes", seed);
    let subscriber = builder.durable("subscriber");
    builder.at_home(subscriber, NodeId(1));
    builder.subscribe(500, subscriber, "t/#", Qos::AtLeastOnce);
    // The session stays at its node.
    builder.spec(subscriber).nodes.truncate(1);
    let back_ms = builder.ms(2_100, 3_000);
    builder.fault(2_000, back_ms, FaultKind::Kill { node: NodeId(1) });
    // By then the nodes have long met again, and nothing excuses a loss.
    let publisher = builder.clean("publisher");
    builder.at_home(publisher, NodeId(2));
    builder.publish(18_000, publisher, "t/a", Qos::AtLeastOnce);
    builder.ends(19_000)
}

/// Three nodes with some milliseconds of latency between them.
fn three_nodes(name: &str, architecture: &str, seed: u64) -> ScenarioBuilder {
    let mut builder = ScenarioBuilder::new(name, seed);
    let like = builder.scenario.topology.nodes[0].clone();
    builder.nodes = [1, 2, 3].map(NodeId).to_vec();
    builder.scenario.topology.nodes =
        builder.nodes.iter().map(|node| NodeSpec { node: *node, ..like.clone() }).collect();
    builder.scenario.topology.peers.latency_us = Span { min: 5_000, max: 10_000 };
    builder.scenario.architecture = architectures::find(architecture).expect("it is one").kind;
    builder
}

#[cfg(test)]
mod tests {
    use crate::case::Case;
    use crate::families::find;
    use crate::seeded_bugs::SeededBug;
    use sim::RunOptions;
    use sim::history::{ClientNo, Packet, What};
    use std::collections::BTreeMap;

    /// The topics of the messages that each client received, one entry for each message.
    fn heard(name: &str, mistake: SeededBug) -> BTreeMap<ClientNo, Vec<String>> {
        let case = Case::of(find(name).expect("a story"), 1, mistake);
        let mut heard: BTreeMap<ClientNo, Vec<String>> = BTreeMap::new();
        for record in case.perform(RunOptions::default()).history.records {
            if let What::Received { client, packet: Packet::Publish(publish), .. } = record.what {
                heard.entry(client).or_default().push(publish.topic.to_string());
            }
        }
        heard
    }

    #[test]
    fn a_message_comes_once_to_each_node_and_for_ever_if_it_is_passed_on() {
        let times = |mistake| heard("flooding/one-message", mistake).into_values().map(|topics| topics.len());
        assert_eq!(times(SeededBug::None).collect::<Vec<_>>(), [1, 1, 1]);
        let storm: Vec<usize> = times(SeededBug::PassedOn).collect();
        assert!(storm.len() == 3 && storm.iter().all(|times| *times > 50), "{storm:?}");
    }

    #[test]
    fn both_sides_of_a_partition_serve_one_identifier() {
        let case = Case::of(find("routes/two-sessions").expect("a story"), 1, SeededBug::None);
        let records = case.perform(RunOptions::default()).history.records;
        let when = |happens: fn(&What) -> bool| records.iter().position(|record| happens(&record.what));
        const SECOND: ClientNo = ClientNo(1);
        let let_in =
            when(|what| matches!(what, What::Received { client: SECOND, packet: Packet::ConnAck(_), .. }));
        let cut_off = when(|what| matches!(what, What::Closed { client: ClientNo(0), .. }));
        let healed = when(|what| matches!(what, What::FaultEnded { .. }));
        assert!(let_in.is_some() && let_in < healed && healed < cut_off, "{let_in:?} {healed:?} {cut_off:?}");
    }
}
