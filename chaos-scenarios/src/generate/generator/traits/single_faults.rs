//! Traits that add one fault of a class each. The dense swarm has them in place of the base faults.

use super::builder::SwarmBuilder;
use crate::generate::generator::cluster::faults as between_nodes;
use crate::generate::generator::faults::{CLIENTS, CLOCKS, CRASHES, FaultFactory, NETWORK};
use broker_core::TopicName;
use broker_core::membership::ClusterMetadata;
use sim::history::QoS;
use sim::scenario::{FaultKind, PublishSpec};

pub(super) fn crash(builder: &mut SwarmBuilder<'_>) {
    add_one_of(builder, &CRASHES);
}

pub(super) fn clock_fault(builder: &mut SwarmBuilder<'_>) {
    add_one_of(builder, &CLOCKS);
}

pub(super) fn client_network_fault(builder: &mut SwarmBuilder<'_>) {
    add_one_of(builder, &NETWORK);
}

pub(super) fn client_fault(builder: &mut SwarmBuilder<'_>) {
    add_one_of(builder, &CLIENTS);
}

pub(super) fn pause(builder: &mut SwarmBuilder<'_>) {
    let node = builder.any_node();
    add(builder, FaultKind::Pause { node });
}

pub(super) fn disk_error(builder: &mut SwarmBuilder<'_>) {
    let node = builder.any_node();
    let kind = builder.pick(&[FaultKind::FailSync { node }, FaultKind::FailWrite { node }]);
    let restart_ms = builder.pick(&[10, 100, 100]);
    builder.scenario.topology.nodes.iter_mut().for_each(|spec| spec.restart_ms = restart_ms);
    add(builder, kind);
}

pub(super) fn partition(builder: &mut SwarmBuilder<'_>) {
    let kind = between_nodes::split(&mut builder.rng, &builder.nodes);
    add(builder, kind);
}

pub(super) fn link_fault(builder: &mut SwarmBuilder<'_>) {
    let kind = between_nodes::link(&mut builder.rng, &builder.nodes);
    add(builder, kind);
}

/// Takes a node out for longer than its lease as a gateway.
pub(super) fn long_outage(builder: &mut SwarmBuilder<'_>) {
    let kind = between_nodes::outage(&mut builder.rng, &builder.nodes);
    let from_ms = builder.rng.between(builder.base.min + 3_000, builder.base.max - 2_000);
    builder.fault(from_ms, 13_000, kind);
}

/// Makes the syncs of one member slow enough to count as a stall.
pub(super) fn stalled_disk(builder: &mut SwarmBuilder<'_>) {
    let (node, from_ms) = (builder.any_node(), builder.base.min + builder.rng.between(500, 5_000));
    let extra_ms = builder.rng.between(3_300, 4_000);
    builder.fault(from_ms, 3_000, FaultKind::SlowSync { node, extra_ms });
    // A sync that begins just before the fault ends keeps its delay, and a snapshot needs two syncs.
    builder.extend_to(from_ms + 3_000 + 2 * extra_ms);
}

/// Gives the links of one member less bandwidth than a large message needs.
pub(super) fn narrow_member(builder: &mut SwarmBuilder<'_>) {
    if builder.has_small_disks() {
        return;
    }
    let topic = TopicName::parse("$picture/t".into()).expect("a topic has no wildcard");
    let scenario = &*builder.scenario;
    let Some(setup) = scenario.cluster_setup(&scenario.topology.nodes[0]) else { return };
    let metadata = ClusterMetadata::bootstrap(setup.shards, setup.replicas, setup.founders);
    let shard = scenario.placement().topic_shard(&topic);
    let (leader, mut followers) =
        (metadata.leaders()[&shard], metadata.assignments()[&shard].replicas.clone());
    followers.retain(|node| *node != leader);
    // A leader notices the lag only after seconds without another fault, so it outlasts the earlier faults.
    let (node, from_ms) = (builder.pick(&followers), builder.end_ms() - builder.rng.below(1_500));
    let peers: Vec<_> = builder.scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    for peer in peers.into_iter().filter(|peer| *peer != node) {
        for (from, to) in [(node, peer), (peer, node)] {
            builder.fault(from_ms, 7_000, FaultKind::PeerBandwidth { from, to, bytes_per_ms: 70 });
        }
    }
    let camera = builder.add_client("camera", true);
    builder.pin(camera, leader);
    builder.subscribe(builder.base.min, camera, "$picture/+", QoS::AtLeastOnce);
    let picture = PublishSpec::new(topic.as_str(), QoS::AtLeastOnce);
    builder.publish(from_ms, camera, PublishSpec { payload_bytes: Some(600_000), ..picture });
}

fn add_one_of(builder: &mut SwarmBuilder<'_>, kinds: &[FaultFactory]) {
    let draw = (builder.any_base_client(), builder.pick(&[1, 2, 5, 12, 19]), builder.rng.next_u64());
    let kind = builder.pick(kinds)(draw).at_node(builder.any_node());
    add(builder, kind);
}

fn add(builder: &mut SwarmBuilder<'_>, kind: FaultKind) {
    let length_ms = builder.pick(&[20, 300, 1_500, 3_500]);
    let from_ms = builder.rng.between(builder.base.min + 200, builder.base.max - length_ms);
    builder.fault(from_ms, length_ms, kind);
}
