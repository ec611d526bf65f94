//! Small scenarios that demonstrate the typical problems of federated architectures, for reading as
//! timelines.

use super::ScenarioFamily;
use super::builder::ScenarioBuilder;
use broker_core::ids::NodeId;
use chaos_checkers::architectures;
use sim::history::QoS;
use sim::scenario::{FaultKind, NodeSpec, PublishSpec, RandomRange, Scenario};

/// Each family, with the name of its architecture.
pub(super) const ALL: [(&str, ScenarioFamily); 4] =
    [("flooding", ONE_MESSAGE), ("routes", TWO_SESSIONS), ("routes", RESTART), ("tree", LARGE_PAYLOADS)];

const ONE_MESSAGE: ScenarioFamily = ScenarioFamily::new(
    "flooding/one-message",
    "one message circulates forever in a triangle of nodes that forward like bridges",
    one_message,
)
.reported_in("mosquitto#3011, vernemq#753");

const TWO_SESSIONS: ScenarioFamily = ScenarioFamily::new(
    "routes/two-sessions",
    "one client identifier is served on both sides of a partition",
    two_sessions,
)
.reported_in("vernemq#180");

const RESTART: ScenarioFamily = ScenarioFamily::new(
    "routes/restart",
    "a restarted node does not advertise its sessions' subscriptions again",
    restart,
);

const LARGE_PAYLOADS: ScenarioFamily = ScenarioFamily::new(
    "tree/large-payloads",
    "the tree changes while a message is half transmitted on a slow link",
    large_payloads,
);

fn one_message(seed: u64) -> Scenario {
    let mut builder = three_nodes(ONE_MESSAGE.name, "flooding", seed);
    for node in [1, 2, 3] {
        let subscriber = builder.clean(&format!("subscriber-{node}"));
        builder.prefer_node(subscriber, NodeId(node));
        builder.subscribe(50, subscriber, "t/#", QoS::ExactlyOnce);
    }
    let publisher = builder.clean("publisher");
    builder.prefer_node(publisher, NodeId(1));
    builder.publish(200, publisher, "t/a", QoS::ExactlyOnce);
    let mut scenario = builder.ends(1_000);
    // Long enough for a forwarding loop to show, and short enough to draw the run as a timeline.
    scenario.phases.liveness_ms = 2_000;
    scenario
}

fn two_sessions(seed: u64) -> Scenario {
    let mut builder = three_nodes(TWO_SESSIONS.name, "routes", seed);
    let (cut_off, others) = (NodeId(1), [NodeId(2), NodeId(3)]);
    builder.fault(500, 8_000, FaultKind::Isolate { node: cut_off });
    for (node, connect_ms) in [(cut_off, 0), (others[0], 6_000)] {
        let device = builder.durable_v5("sensor");
        builder.prefer_node(device, node);
        builder.spec(device).connect_at = None;
        builder.connect(connect_ms, device);
        builder.subscribe(connect_ms + 100, device, "t/#", QoS::AtLeastOnce);
    }
    // Nodes queue messages for unreachable peers, and deliver them when the partition heals.
    for (name, node, qos) in [("here", cut_off, QoS::AtLeastOnce), ("there", others[1], QoS::AtMostOnce)] {
        let publisher = builder.clean(name);
        builder.prefer_node(publisher, node);
        for at_ms in [5_000, 6_400, 7_000] {
            builder.publish(at_ms, publisher, &format!("t/{name}"), qos);
        }
    }
    builder.ends(9_000)
}

fn restart(seed: u64) -> Scenario {
    let mut builder = three_nodes(RESTART.name, "routes", seed);
    let subscriber = builder.durable("subscriber");
    builder.prefer_node(subscriber, NodeId(1));
    builder.subscribe(500, subscriber, "t/#", QoS::AtLeastOnce);
    // The subscriber always uses the same node, because its session exists only there.
    builder.spec(subscriber).nodes.truncate(1);
    let back_ms = builder.ms(2_100, 3_000);
    builder.fault(2_000, back_ms, FaultKind::Kill { node: NodeId(1) });
    // Publish long after the nodes have reconnected, so that the checkers accept no message loss.
    let publisher = builder.clean("publisher");
    builder.prefer_node(publisher, NodeId(2));
    builder.publish(18_000, publisher, "t/a", QoS::AtLeastOnce);
    builder.ends(19_000)
}

fn large_payloads(seed: u64) -> Scenario {
    let mut builder = three_nodes(LARGE_PAYLOADS.name, "tree", seed);
    builder.scenario.topology.peers.bytes_per_ms = 100;
    let (publisher, subscriber) = (builder.clean("publisher"), builder.clean("subscriber"));
    builder.prefer_node(publisher, NodeId(2));
    builder.prefer_node(subscriber, NodeId(3));
    builder.subscribe(500, subscriber, "t/#", QoS::AtLeastOnce);
    // The tree edge between the clients' nodes exists only while the root is down.
    let back_ms = builder.ms(3_000, 3_500);
    builder.fault(1_000, back_ms, FaultKind::Kill { node: NodeId(1) });
    for at_ms in (2_900..5_000).step_by(100) {
        let publish = PublishSpec { payload_bytes: Some(8_000), ..PublishSpec::new("t/a", QoS::AtLeastOnce) };
        builder.publish_spec(at_ms, publisher, publish);
    }
    builder.ends(6_000)
}

/// Three nodes with some milliseconds of latency between them.
fn three_nodes(name: &str, architecture: &str, seed: u64) -> ScenarioBuilder {
    let mut builder = ScenarioBuilder::new(name, seed);
    let template = builder.scenario.topology.nodes[0].clone();
    builder.nodes = [1, 2, 3].map(NodeId).to_vec();
    builder.scenario.topology.nodes =
        builder.nodes.iter().map(|node| NodeSpec { node: *node, ..template.clone() }).collect();
    builder.scenario.topology.peers.latency_us = RandomRange { min: 5_000, max: 10_000 };
    builder.scenario.architecture = architectures::find(architecture).expect("the architecture exists").kind;
    builder
}

#[cfg(test)]
mod tests {
    use crate::check::case::SimCase;
    use crate::generate::families::find;
    use crate::generate::seeded_bugs::SeededBug;
    use sim::RunOptions;
    use sim::history::{ClientIndex, EventKind, Packet};
    use std::collections::BTreeMap;

    /// The topics of the messages that each client received, one entry for each message.
    fn received(name: &str, bug: SeededBug) -> BTreeMap<ClientIndex, Vec<String>> {
        let case = SimCase::of(find(name).expect("the scenario family exists"), 1, bug);
        let mut received: BTreeMap<ClientIndex, Vec<String>> = BTreeMap::new();
        for record in case.perform(RunOptions::default()).history.records {
            if let EventKind::Received { client, packet: Packet::Publish(publish), .. } = record.kind {
                received.entry(client).or_default().push(publish.topic.to_string());
            }
        }
        received
    }

    #[test]
    fn message_arrives_once_unless_nodes_forward_like_bridges() {
        let times = |bug| received("flooding/one-message", bug).into_values().map(|topics| topics.len());
        assert_eq!(times(SeededBug::None).collect::<Vec<_>>(), [1, 1, 1]);
        let storm: Vec<usize> = times(SeededBug::PassedOn).collect();
        assert!(storm.len() == 3 && storm.iter().all(|times| *times > 10), "{storm:?}");
    }

    #[test]
    fn both_sides_of_a_partition_serve_one_identifier() {
        let case =
            SimCase::of(find("routes/two-sessions").expect("the scenario family exists"), 1, SeededBug::None);
        let records = case.perform(RunOptions::default()).history.records;
        let when = |happens: fn(&EventKind) -> bool| records.iter().position(|record| happens(&record.kind));
        const SECOND: ClientIndex = ClientIndex(1);
        let accepted = when(|kind| {
            matches!(kind, EventKind::Received { client: SECOND, packet: Packet::ConnAck(_), .. })
        });
        let cut_off = when(|kind| matches!(kind, EventKind::Closed { client: ClientIndex(0), .. }));
        let healed = when(|kind| matches!(kind, EventKind::FaultEnded { .. }));
        assert!(
            accepted.is_some() && accepted < healed && healed < cut_off,
            "{accepted:?} {healed:?} {cut_off:?}"
        );
    }
}
