//! Messages that no log holds, and that one of two nodes has when the other does not answer.

use crate::families::ScenarioFamily;
use crate::families::builder::{EXACTLY_ONCE, ScenarioBuilder};
use sim::scenario::{Architecture, FaultKind, Scenario, Span};

pub(in crate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "heard-by-one-of-two",
    "a message that one node has handed to its clients comes again as an entry, because another node did not answer, and the first has forgotten it by then",
    "ours",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("heard-by-one-of-two", seed);
    builder.scenario.architecture = Architecture::Ownership { shards: 1, replicas: 3 };
    // Entries take long enough for something else to pass.
    for node in &mut builder.scenario.topology.nodes {
        node.sync_us = Span { min: 5_000, max: 40_000 };
    }
    let deaf = builder.any_node();
    for node in builder.nodes.clone() {
        let subscriber = builder.clean(&format!("subscriber{node}"));
        builder.at_home(subscriber, node);
        let qos = builder.reliable();
        builder.subscribe(50, subscriber, "t/#", qos);
    }
    // Each publishes so seldom that others go on passing while its message becomes an entry.
    for node in builder.nodes.clone().into_iter().filter(|node| *node != deaf) {
        for number in 0..4 {
            let publisher = builder.clean(&format!("publisher{node}-{number}"));
            builder.at_home(publisher, node);
            builder.work(publisher, (200, 7_000), (100, 400), EXACTLY_ONCE, &["t/a", "t/b"]);
        }
    }
    let mut at_ms = builder.ms(1_000, 1_500);
    while at_ms < 6_000 {
        let lasts_ms = builder.ms(600, 900);
        builder.fault(at_ms, at_ms + lasts_ms, FaultKind::Pause { node: deaf });
        at_ms += lasts_ms + builder.ms(600, 1_200);
    }
    builder.ends(7_500)
}
