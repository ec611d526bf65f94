//! The link between two of three members is broken until the end of the workload.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "missing-link",
    "the ends of a broken link keep leading, and each disconnects the clients that need the other's shards",
    make,
);

const END_MS: u64 = 24_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[2, 4, 8]);
    let order = builder.shuffled_nodes();
    for &node in &order {
        let name = format!("sensor{node}");
        let sensor = if builder.rng.chance(1, 2) { builder.durable(&name) } else { builder.clean(&name) };
        builder.prefer_node(sensor, node);
        builder.subscribe(50, sensor, "t/#", QoS::AtLeastOnce);
        builder.work(sensor, (1_000, END_MS), (300, 900), RELIABLE, &["t/a", "t/b", "t/c", "t/d"]);
    }
    let from_ms = builder.ms(3_000, 12_000);
    builder.fault(from_ms, END_MS, FaultKind::Bridge { bridge: order[0], half: vec![order[1]] });
    builder.ends(END_MS)
}
