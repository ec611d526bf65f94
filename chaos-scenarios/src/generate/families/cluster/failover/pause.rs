//! A node is paused for a while, and resumes with its stale state.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "process-pause",
    "a node resumes after a pause and still acts as the leader and as the owner of its sessions",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("process-pause", seed);
    for node in builder.nodes.clone() {
        let publisher = builder.durable(&format!("publisher{node}"));
        builder.prefer_node(publisher, node);
        builder.work(publisher, (200, 8_000), (10, 100), RELIABLE, &["t/a", "t/b", "t/c"]);
        let name = format!("subscriber{node}");
        let subscriber = if builder.rng.chance(1, 3) { builder.clean(&name) } else { builder.durable(&name) };
        builder.prefer_node(subscriber, node);
        builder.subscribe(50, subscriber, "t/#", QoS::ExactlyOnce);
        builder.spec(subscriber).keep_alive_s = *builder.rng.pick(&[0, 1, 3]);
    }
    for _ in 0..builder.ms(1, 3) {
        let (node, at_ms) = (builder.any_node(), builder.ms(800, 5_000));
        let lasts_ms = *builder.rng.pick(&[200, 1_200, 2_500, 5_000]);
        builder.fault(at_ms, at_ms + lasts_ms, FaultKind::Pause { node });
    }
    builder.ends(9_000)
}
