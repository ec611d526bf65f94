//! Conditions come and go, while nodes, links and destinations fail at the moments of their notifications.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::ScenarioBuilder;
use crate::generate::generator::alerts;
use broker_core::ids::NodeId;
use sim::scenario::{NodeSpec, RandomRange, Scenario};

pub(super) static FAMILY: ScenarioFamily = ScenarioFamily::new(
    "alert-handover",
    "a destination misses an alert, or keeps a wrong state, when the member that notifies it fails",
    make,
)
.of_one_version();

fn make(seed: u64) -> Scenario {
    // The cluster campaign avoids the seeds that run a single node.
    let mut builder = if seed % 10 == 9 { ScenarioBuilder::new(FAMILY.name, seed) } else { cluster(seed) };
    let safety_ms = builder.ms(18_000, 26_000);
    let sensor = builder.durable("sensor");
    builder.connect(100, sensor);
    let percents = *builder.rng.pick(&[[0, 0], [15, 40], [30, 30], [30, 30], [50, 10]]);
    alerts::add(&mut builder.scenario, &mut builder.rng, RandomRange { min: 500, max: safety_ms }, percents);
    builder.ends(safety_ms)
}

fn cluster(seed: u64) -> ScenarioBuilder {
    let mut builder = ScenarioBuilder::in_cluster(FAMILY.name, seed);
    let template = builder.scenario.topology.nodes[0].clone();
    builder.nodes = (1..=*builder.rng.pick(&[2, 3, 3, 3, 3, 4, 5])).map(NodeId).collect();
    builder.scenario.topology.nodes =
        builder.nodes.iter().map(|&node| NodeSpec { node, ..template.clone() }).collect();
    builder.draw_shards(&[1]);
    builder
}
