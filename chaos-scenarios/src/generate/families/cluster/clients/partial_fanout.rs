//! An unlogged publish reaches one of two subscriber gateways, and the other does not answer.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{EXACTLY_ONCE, ScenarioBuilder};
use sim::scenario::{Architecture, FaultKind, RandomRange, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "partial-fan-out",
    "an unlogged publish that one gateway delivered is delivered again when it is retried through the log",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("partial-fan-out", seed);
    builder.scenario.architecture = Architecture::Ownership { shards: 1, replicas: 3 };
    // Slow commits leave time for other unlogged publishes.
    for node in &mut builder.scenario.topology.nodes {
        node.sync_us = RandomRange { min: 5_000, max: 40_000 };
    }
    let unresponsive = builder.any_node();
    for node in builder.nodes.clone() {
        let subscriber = builder.clean(&format!("subscriber{node}"));
        builder.prefer_node(subscriber, node);
        let qos = builder.reliable();
        builder.subscribe(50, subscriber, "t/#", qos);
    }
    // Each client publishes rarely, so that the other clients' publishes still bypass the log while its own
    // message is retried through the log.
    for node in builder.nodes.clone().into_iter().filter(|node| *node != unresponsive) {
        for number in 0..4 {
            let publisher = builder.clean(&format!("publisher{node}-{number}"));
            builder.prefer_node(publisher, node);
            builder.work(publisher, (200, 7_000), (100, 400), EXACTLY_ONCE, &["t/a", "t/b"]);
        }
    }
    let mut at_ms = builder.ms(1_000, 1_500);
    while at_ms < 6_000 {
        let lasts_ms = builder.ms(600, 900);
        builder.fault(at_ms, at_ms + lasts_ms, FaultKind::Pause { node: unresponsive });
        at_ms += lasts_ms + builder.ms(600, 1_200);
    }
    builder.ends(7_500)
}
