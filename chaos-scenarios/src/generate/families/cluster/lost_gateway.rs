//! A node fails together with devices and consumers of every kind, while sensors at other nodes go on
//! publishing. In half of the seeds, a two-way bridge mirrors the topics to a second site.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{ClientIndex, QoS, Version};
use sim::scenario::{Action, FaultKind, NodeSpec, OpWeights, PublishSpec, Scenario};

pub(super) static FAMILY: ScenarioFamily = ScenarioFamily::new(
    "lost-gateway",
    "readings from after a node's failure are lost with its consumers, or its dead devices stay online",
    make,
)
.reported_in("mosquitto#769, mosquitto#2662, emqx#2446")
.of_one_version();

const TOPICS: [&str; 3] = ["lab/a/t", "lab/b/t", "lab/c/t"];
const READINGS: OpWeights = OpWeights { publish_qos0: 2, publish_qos1: 1, publish_qos2: 2, ..NOTHING };
const CONNECT_MS: u64 = 2_500;
const LOSS_MS: u64 = 6_000;
const END_MS: u64 = LOSS_MS + 19_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[1, 2, 4]);
    builder.fault(0, 0, FaultKind::AnnotateMessages { defaults: false });
    let (lost, loss_ms) = (builder.any_node(), LOSS_MS + builder.ms(0, 500));
    let healthy: Vec<NodeId> = builder.nodes.iter().copied().filter(|node| *node != lost).collect();

    let sensor = builder.durable("sensor");
    builder.prefer_node(sensor, healthy[0]);
    builder.work(sensor, (LOSS_MS - 500, LOSS_MS + 6_000), (20, 200), READINGS, &TOPICS);
    add_consumers(&mut builder, lost, healthy[1], loss_ms);
    add_devices(&mut builder, lost, healthy[1], loss_ms);

    // The node returns within its lease, or after it.
    let back_ms = loss_ms + if builder.rng.chance(1, 3) { builder.ms(3_000, 8_000) } else { 13_500 };
    let kinds = [FaultKind::Kill { node: lost }, FaultKind::PowerLoss { node: lost }];
    let kind = builder.rng.pick(&kinds).clone();
    builder.fault(loss_ms, back_ms, kind);
    let link = builder.rng.chance(1, 2).then(|| add_site(&mut builder));
    let mut scenario = builder.ends(END_MS);
    if let Some(client) = link {
        scenario.fault(0, 0, FaultKind::BridgedSites { remote_nodes: 1, client, both_dial: false });
        let (outgoing, incoming) = (vec!["state/#".into(), "lab/#".into()], vec!["state/#".into()]);
        let (remote_prefix, qos) = (String::new(), QoS::AtLeastOnce);
        scenario.fault(0, 0, FaultKind::BridgeRules { outgoing, incoming, remote_prefix, qos });
    }
    scenario
}

/// Adds two loggers and a group at each QoS. One consumer of each pair fails with the node `lost`.
fn add_consumers(builder: &mut ScenarioBuilder, lost: NodeId, healthy: NodeId, loss_ms: u64) {
    let groups = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce].map(|qos| (Some(qos as u8), qos));
    for (group, qos) in groups.into_iter().chain([(None, builder.any_qos())]) {
        let filter = group.map_or("lab/#".to_owned(), |group| format!("$share/g{group}/lab/#"));
        for node in [healthy, lost] {
            let name = group.map_or(format!("logger{node}"), |group| format!("worker{group}-{node}"));
            let is_clean = group.is_some() && qos != QoS::AtMostOnce && builder.rng.chance(1, 2);
            let consumer = if is_clean { builder.clean(&name) } else { builder.durable(&name) };
            builder.prefer_node(consumer, node);
            builder.spec(consumer).receive_max = *builder.rng.pick(&[None, None, Some(2)]);
            builder.subscribe(50, consumer, &filter, qos);
            if node == lost {
                builder.at(loss_ms + 1, consumer, Action::Drop);
                let back_ms = loss_ms + builder.ms(100, 12_000);
                builder.connect_to(back_ms, consumer, healthy);
            }
        }
    }
}

/// Adds a listener, and devices that fail with the node `lost`. One returns under another identifier.
fn add_devices(builder: &mut ScenarioBuilder, lost: NodeId, healthy: NodeId, loss_ms: u64) {
    let listener = builder.durable("listener");
    builder.prefer_node(listener, healthy);
    builder.subscribe(50, listener, "state/+", QoS::AtLeastOnce);
    for device in ["a", "b", "c"] {
        let client = boot(builder, &format!("{device}-1"), &format!("state/{device}"), lost, CONNECT_MS);
        builder.at(loss_ms + 1, client, Action::Drop);
    }
    let return_ms = loss_ms + builder.ms(100, 7_000);
    boot(builder, "a-2", "state/a", healthy, return_ms);
}

fn boot(
    builder: &mut ScenarioBuilder,
    client_id: &str,
    topic: &str,
    node: NodeId,
    at_ms: u64,
) -> ClientIndex {
    let client = builder.clean(client_id);
    builder.will(client, topic, QoS::AtLeastOnce, 0);
    builder.prefer_node(client, node);
    let spec = builder.spec(client);
    spec.will.as_mut().expect("set above").retain = true;
    spec.connect_at = Some(Instant::from_millis(at_ms));
    builder.publish_spec(at_ms + 1, client, PublishSpec::new(topic, QoS::AtLeastOnce).retained());
    client
}

/// Adds the node of the second site and its subscriber. Returns the client that stands for the bridge.
fn add_site(builder: &mut ScenarioBuilder) -> ClientIndex {
    let nodes = &mut builder.scenario.topology.nodes;
    let node = NodeId(nodes.len() as u32 + 1);
    nodes.push(NodeSpec { node, ..nodes[0].clone() });
    builder.nodes = vec![node];
    builder.durable_subscriber("central", 50, "#", QoS::AtLeastOnce);
    let link = builder.durable("bridge");
    // An MQTT 3.1.1 bridge fetches the remote broker's retained messages whenever it subscribes.
    let version = *builder.rng.pick(&[Version::V311, Version::V311, Version::V5]);
    let spec = builder.spec(link);
    (spec.connect_at, spec.keep_alive_s, spec.version) = (None, 4, version);
    link
}
