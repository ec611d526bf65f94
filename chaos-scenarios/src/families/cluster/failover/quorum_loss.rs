//! Some shards lose their quorum for long enough that every node must report it.

use crate::families::ScenarioFamily;
use crate::families::builder::{RELIABLE, ScenarioBuilder};
use crate::generator::cluster;
use broker_core::ids::NodeId;
use sim::history::Qos;
use sim::scenario::{Architecture, FaultKind, NodeSpec, Scenario};

pub(in crate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "lasting-quorum-loss",
    "leaders step down but stay linked, and other nodes still report them",
    "ours",
    make,
);

/// Time to give up silent links, to elect leaders, and for a wrong report to outlast its bound.
const OUTAGE_MS: u64 = 12_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("lasting-quorum-loss", seed);
    // With more nodes than replicas, some nodes know a shard only by its leader's announcement.
    let template = builder.scenario.topology.nodes[0].clone();
    builder.nodes = (1..=5).map(NodeId).collect();
    builder.scenario.topology.nodes =
        builder.nodes.iter().map(|node| NodeSpec { node: *node, ..template.clone() }).collect();
    builder.scenario.architecture = Architecture::Ownership { shards: 8, replicas: 3 };
    let publisher = builder.durable("one");
    builder.work(publisher, (200, 4_000), (50, 200), RELIABLE, &["t/a", "t/b", "t/c"]);
    let subscriber = builder.durable("two");
    builder.subscribe(50, subscriber, "t/#", Qos::AtLeastOnce);
    let nodes = builder.nodes.clone();
    let order = cluster::shuffled(&mut builder.rng, &nodes);
    let faults = match builder.rng.below(3) {
        0 => order[..2].iter().map(|node| FaultKind::Kill { node: *node }).collect(),
        // One node reaches all others, which reach only that node: its own links look healthy.
        1 => {
            let pairs = (1..5).flat_map(|from| (from + 1..5).map(move |to| (from, to)));
            pairs.map(|(from, to)| FaultKind::PeerBlock { from: order[from], to: order[to] }).collect()
        }
        _ => vec![cluster::split(&mut builder.rng, &nodes)],
    };
    let at_ms = builder.ms(2_000, 3_000);
    for kind in faults {
        builder.fault(at_ms, at_ms + OUTAGE_MS, kind);
    }
    builder.ends(at_ms + OUTAGE_MS)
}
