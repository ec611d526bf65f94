//! Two sites that a bridge connects, with the swarm's faults on both sides and between them.
//!
//! ```text
//! founding | workloads, faults and the operator's commands | recovery | outage of the link | heal
//! ```

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use crate::generate::generator::cluster::members;
use crate::generate::generator::sites::add_swarm_faults;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Instant;
use sim::history::{ClientIndex, QoS, Version};
use sim::scenario::{
    AccessAction, AccessRule, Action, Architecture, BridgeCommand, BuggifyPoint, Direction, FaultKind,
    NodeSpec, OpWeights, PublishSpec, RandomRange, Scenario, Trigger,
};

pub(super) static FAMILY: ScenarioFamily = ScenarioFamily::new(
    "bridged-sites",
    "a bridge between two sites loses, repeats, reorders, alters or loops a message, or does not recover",
    make,
)
.of_one_version()
.guided();

const OUTGOING: [&str; 3] = ["both/#", "up/#", "side/#"];
const INCOMING: [&str; 2] = ["both/#", "down/#"];

/// The topics of each site's publisher. No rule forwards the last one.
const TOPICS: [[&str; 5]; 2] =
    [["both/a", "up/a", "up/b", "side/a", "down/a"], ["both/a", "both/b", "down/a", "down/b", "up/a"]];

/// The parents of each site's retained topics. A retained topic is written at one site only.
const RETAINED: [&[&str]; 2] = [&["both/first", "up/kept", "side/kept"], &["both/second", "down/kept"]];

const WORK_MS: u64 = 9_000;
const RECOVERY_MS: u64 = 4_000;
const OUTAGE_MS: u64 = 1_500;

/// The packet limit of a remote site that rejects large messages.
const REMOTE_PACKET_BYTES_MAX: u32 = 1_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster(FAMILY.name, seed);
    let [local, remote] = add_nodes(&mut builder);
    let prefix = *builder.rng.pick(&["", "north/", "north/"]);
    let writer = add_clients(&mut builder, 0, &local, "");
    add_clients(&mut builder, 1, &remote, prefix);
    let link = add_link(&mut builder);
    let is_v5 = builder.spec(link).version == Version::V5;
    add_commands(&mut builder);
    // MQTT 3.1.1 cannot refuse a message, so the remote broker would acknowledge and discard it.
    if is_v5 && builder.rng.chance(1, 2) {
        forbid(&mut builder, link, format!("{prefix}up/b"));
    }
    let has_large_messages = builder.rng.chance(if is_v5 { 1 } else { 4 }, 5);
    for _ in 0..if has_large_messages { builder.rng.between(1, 2) } else { 0 } {
        let (at_ms, spec) = (builder.ms(300, 2_000), PublishSpec::new("up/a", builder.reliable()));
        let payload_bytes = Some(REMOTE_PACKET_BYTES_MAX + 1);
        builder.publish_spec(at_ms, writer, PublishSpec { payload_bytes, ..spec });
    }

    let mut rng = builder.rng.fork("rules");
    let mut scenario = builder.ends(WORK_MS);
    add_swarm_faults(&mut scenario, [&local, &remote], link);
    for spec in
        scenario.topology.nodes.iter_mut().filter(|it| has_large_messages && remote.contains(&it.node))
    {
        spec.limits.packet_bytes_max = REMOTE_PACKET_BYTES_MAX;
    }
    // Two opposite bridges rely on MQTT 5.0 to detect their loop.
    let (remote_nodes, both_dial) = (remote.len() as u8, is_v5 && rng.chance(1, 2));
    scenario.fault(0, 0, FaultKind::BridgedSites { remote_nodes, client: link, both_dial });
    let (outgoing, incoming) = (OUTGOING.map(String::from).into(), INCOMING.map(String::from).into());
    let qos = *rng.pick(&[QoS::AtLeastOnce, QoS::ExactlyOnce, QoS::ExactlyOnce, QoS::ExactlyOnce]);
    scenario.fault(
        0,
        0,
        FaultKind::BridgeRules { outgoing, incoming, remote_prefix: prefix.to_owned(), qos },
    );
    if rng.chance(1, 5) {
        // The bridge is added to sites that already have retained messages.
        scenario.fault(
            0,
            rng.between(4_000, 7_000),
            FaultKind::AdministerBridges { command: BridgeCommand::Remove },
        );
    }
    add_final_outage(&mut scenario, &mut rng, link, writer);
    scenario
}

/// Creates the nodes, with small windows, and returns the founders of both sites.
fn add_nodes(builder: &mut ScenarioBuilder) -> [Vec<NodeId>; 2] {
    let (local, remote) = *builder.rng.pick(&[(3, 3), (3, 1), (3, 1), (4, 1), (1, 3), (1, 1)]);
    let (scenario, rng) = (&mut builder.scenario, &mut builder.rng);
    scenario.architecture = Architecture::Ownership { shards: *rng.pick(&[1, 2, 4]), replicas: 3 };
    let mut like = scenario.topology.nodes[0].clone();
    like.limits.inflight_max = *rng.pick(&[3, 20, like.limits.inflight_max]);
    like.limits.receive_max = *rng.pick(&[2, 8, like.limits.receive_max]);
    like.limits.outbox_bytes_max = *rng.pick(&[2 << 10, like.limits.outbox_bytes_max]);
    let spec = |node: &NodeId| NodeSpec { node: *node, ..like.clone() };
    let local: Vec<NodeId> = (1..=local).map(NodeId).collect();
    scenario.topology.nodes = local.iter().map(spec).collect();
    scenario.phases.safety_ms = WORK_MS;
    if local.len() > 1 && rng.chance(1, 4) {
        members::change(scenario, rng);
    }
    let remote: Vec<NodeId> =
        (1..=remote).map(|n| NodeId(scenario.topology.nodes.len() as u32 + n)).collect();
    scenario.topology.nodes.extend(remote.iter().map(spec));
    [local, remote]
}

/// Adds a subscriber, a publisher and a writer of retained messages to a site. Returns the writer.
fn add_clients(builder: &mut ScenarioBuilder, site: usize, nodes: &[NodeId], prefix: &str) -> ClientIndex {
    builder.nodes = nodes.to_vec();
    let [subscriber, publisher, writer] =
        ["subscriber", "publisher", "writer"].map(|role| builder.durable(&format!("{role}{}", site + 1)));
    builder.subscribe(20, subscriber, "#", QoS::ExactlyOnce);
    builder.subscribe(20, subscriber, "$SYS/broker/connection/+/state", QoS::AtMostOnce);

    let weights = OpWeights { publish_qos0: 1, publish_qos1: 4, publish_qos2: 12, ..NOTHING };
    builder.work(publisher, (300, WORK_MS), (1, 300), weights, &[]);
    let expiry_percent = *builder.rng.pick(&[0, 0, 30]);
    let load = builder.workload(publisher);
    load.topics = TOPICS[site].map(|topic| format!("{prefix}{topic}")).into();
    (load.payload_bytes.max, load.expiry_percent, load.expiry_s) =
        (300, expiry_percent, RandomRange { min: 1, max: 8 });
    for _ in 0..3 {
        let mut spec = PublishSpec::new(&format!("{prefix}both/a"), builder.reliable());
        spec.user_properties =
            [("unit", "K"), ("unit", "mK")].map(|(name, unit)| (name.into(), unit.into())).into();
        let at_ms = builder.ms(300, WORK_MS);
        builder.publish_spec(at_ms, publisher, spec);
    }

    builder.work(writer, (300, WORK_MS), (1, 600), OpWeights { retain: 4, clear: 1, ..NOTHING }, &[]);
    let load = builder.workload(writer);
    let topics =
        RETAINED[site].iter().flat_map(|parent| (0..3).map(move |n| format!("{prefix}{parent}/{n}")));
    (load.topics, load.payload_bytes.max) = (topics.collect(), 40);
    writer
}

/// Adds the client that stands for the bridge, and faults that make the bridge reconnect with open exchanges.
fn add_link(builder: &mut ScenarioBuilder) -> ClientIndex {
    let client = builder.durable("bridge");
    builder.spec(client).connect_at = None;
    builder.spec(client).keep_alive_s = *builder.rng.pick(&[2, 4, 10]);
    if builder.rng.chance(2, 3) {
        let extra_ms = builder.ms(5, 200);
        builder.fault(0, WORK_MS, FaultKind::Latency { client, extra_ms });
    }
    for _ in 0..builder.rng.below(4) {
        let at_ms = builder.ms(500, WORK_MS);
        builder.fault(at_ms, at_ms, FaultKind::Reset { client });
    }
    for (point, one_in) in [(BuggifyPoint::ReconfigureBridge, 1_000), (BuggifyPoint::SmallBridgeBuffer, 1)] {
        if builder.rng.chance(1, 2) {
            builder.fault(500, WORK_MS, FaultKind::Buggify { point, node: None, one_in });
        }
    }
    client
}

/// Lets the operator change the bridge temporarily, and handle its dead letters.
fn add_commands(builder: &mut ScenarioBuilder) {
    use BridgeCommand::{Discard, LimitPackets, Narrow, Remove, Resend};
    for (command, one_in) in [(Remove, 4), (Narrow, 3), (LimitPackets, 3)] {
        if builder.rng.chance(1, one_in) {
            let (from_ms, length_ms) = (builder.ms(500, WORK_MS - 3_000), builder.ms(10, 3_000));
            builder.fault(from_ms, from_ms + length_ms, FaultKind::AdministerBridges { command });
        }
    }
    for _ in 0..2 {
        let (at_ms, command) =
            (builder.ms(WORK_MS / 2, WORK_MS), *builder.rng.pick(&[Resend, Resend, Discard]));
        builder.fault(at_ms, at_ms, FaultKind::AdministerBridges { command });
    }
}

/// Denies the bridge a topic at the remote site for a while.
fn forbid(builder: &mut ScenarioBuilder, link: ClientIndex, filter: String) {
    let rule = AccessRule { client: Some(link), allow: false, action: AccessAction::Publish, filter };
    for (from_ms, rules) in [(0, vec![rule]), (builder.ms(2_000, WORK_MS), Vec::new())] {
        builder.access_list(from_ms, rules);
    }
}

/// Cuts the link once the nodes have recovered, when even retained QoS 0 messages must survive. Meanwhile
/// `writer` replaces messages of each QoS by messages of each QoS, and a permanent message by one that expires.
fn add_final_outage(scenario: &mut Scenario, rng: &mut Rng, client: ClientIndex, writer: ClientIndex) {
    let from_ms = scenario.phases.safety_ms + RECOVERY_MS;
    scenario.phases.safety_ms = from_ms + OUTAGE_MS;
    scenario.fault(from_ms, from_ms, FaultKind::Reset { client });
    scenario.fault(from_ms + 1, from_ms + OUTAGE_MS, FaultKind::Stall { client, direction: Direction::Both });
    for number in 0..8 {
        let qos = *rng.pick(&[QoS::AtMostOnce, QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce]);
        let spec = PublishSpec::new(&format!("up/late/{}", number % 4), qos).retained();
        scenario.step(
            Trigger::At(Instant::from_millis(from_ms + 400 + 50 * number)),
            writer,
            Action::Publish(spec),
        );
    }
    let qos = *rng.pick(&[QoS::AtLeastOnce, QoS::ExactlyOnce]);
    for (at_ms, expiry_s) in [(from_ms - 500, None), (from_ms + 200, Some(1))] {
        let spec = PublishSpec { expiry_s, ..PublishSpec::new("up/late/expiring", qos).retained() };
        scenario.step(Trigger::At(Instant::from_millis(at_ms)), writer, Action::Publish(spec));
    }
}
