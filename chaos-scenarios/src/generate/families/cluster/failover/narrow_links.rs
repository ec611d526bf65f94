//! Cameras send large messages and bursts, and sensors small ones, over peer links with low bandwidth.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, SETTLED_MS, ScenarioBuilder};
use broker_core::ids::NodeId;
use sim::history::QoS;
use sim::scenario::{FaultKind, PublishSpec, Scenario};

pub(in crate::generate::families::cluster) const ALL_LINKS: ScenarioFamily = ScenarioFamily::new(
    "low-bandwidth-links",
    "a large message or a burst delays heartbeats and leases, is resent, and disconnects other clients",
    all_links,
);

pub(in crate::generate::families::cluster) const ONE_MEMBER: ScenarioFamily = ScenarioFamily::new(
    "low-bandwidth-member",
    "a member whose links cannot carry the load keeps leading, and stalls the clients of the healthy members",
    one_member,
);

fn one_member(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(ONE_MEMBER.name, seed, &[4, 8]);
    let (member, end_ms) = (builder.any_node(), SETTLED_MS + 20_000);
    narrow(&mut builder, |from, to| from == member || to == member, 125, end_ms);
    add_bystanders(&mut builder, end_ms);
    for number in 0..3 {
        let (gateway, count) = (builder.any_node(), *builder.rng.pick(&[1, 16]));
        add_camera(&mut builder, number, gateway, (count, 900_000 / count));
    }
    builder.ends(end_ms)
}

fn all_links(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(ALL_LINKS.name, seed, &[2, 4, 8]);
    let (bytes_per_ms, bytes) = (builder.rng.between(125, 200), builder.rng.between(700_000, 1_000_000));
    let end_ms = SETTLED_MS + 5 * bytes / bytes_per_ms + 5_000;
    narrow(&mut builder, |_, _| true, bytes_per_ms, end_ms);
    add_bystanders(&mut builder, end_ms);
    let (gateway, count) = (builder.any_node(), *builder.rng.pick(&[1, 1, 16]));
    add_camera(&mut builder, 0, gateway, (count, bytes / count));
    builder.ends(end_ms)
}

/// Limits the bandwidth in both directions of the links that `is_narrow` selects.
fn narrow(
    builder: &mut ScenarioBuilder,
    is_narrow: impl Fn(NodeId, NodeId) -> bool,
    bytes_per_ms: u64,
    end_ms: u64,
) {
    let nodes = builder.nodes.clone();
    for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to))) {
        if from != to && is_narrow(from, to) {
            builder.fault(0, end_ms, FaultKind::PeerBandwidth { from, to, bytes_per_ms });
        }
    }
}

/// Adds a sensor at each node, and a subscriber for the sensors' readings and the cameras' pictures.
fn add_bystanders(builder: &mut ScenarioBuilder, end_ms: u64) {
    builder.durable_subscriber("logger", 50, "#", QoS::AtLeastOnce);
    for node in builder.nodes.clone() {
        let name = format!("sensor{node}");
        let sensor = if builder.rng.chance(1, 2) { builder.durable(&name) } else { builder.clean(&name) };
        builder.prefer_node(sensor, node);
        builder.work(
            sensor,
            (SETTLED_MS - 2_000, end_ms),
            (500, 1_500),
            RELIABLE,
            &[&format!("{name}/heat")],
        );
    }
}

fn add_camera(builder: &mut ScenarioBuilder, number: u32, gateway: NodeId, (count, bytes): (u64, u64)) {
    let (camera, topic) = (builder.durable(&format!("camera{number}")), format!("camera{number}/picture"));
    builder.prefer_node(camera, gateway);
    let (qos, payload_bytes) = (builder.reliable(), Some(u32::try_from(bytes).expect("at most a megabyte")));
    for _ in 0..count {
        let picture = PublishSpec { payload_bytes, ..PublishSpec::new(&topic, qos) };
        builder.publish_spec(SETTLED_MS, camera, picture);
    }
}
