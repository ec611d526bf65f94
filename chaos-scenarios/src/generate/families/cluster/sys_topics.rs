//! Nodes publish their status on `$SYS` topics.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "sys-topics",
    "a node's $SYS messages are late, duplicated or reordered, or outlive the node",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("sys-topics", seed);
    let period_ms = *builder.rng.pick(&[300, 1_000]);
    for node in &mut builder.scenario.topology.nodes {
        node.report_every_ms = Some(period_ms);
    }
    builder.durable_publisher("publisher", (100, 7_000), (20, 200), RELIABLE, &["a/b", "c"]);
    let (watcher, glance) = (builder.durable("watcher"), builder.clean("glance"));
    let qos = builder.any_qos();
    builder.subscribe(50, watcher, "$SYS/#", qos);
    builder.subscribe(50, glance, "$SYS/brokers/+/uptime", QoS::ExactlyOnce);
    if builder.rng.chance(1, 2) {
        let from_ms = builder.ms(1_000, 4_000);
        builder.away(watcher, from_ms, from_ms + 1_000);
    }
    for _ in 0..builder.ms(0, 3) {
        let (node, at_ms) = (builder.any_node(), builder.ms(500, 6_000));
        match builder.rng.below(3) {
            0 => builder.crash(node, at_ms),
            1 => builder.fault(at_ms, at_ms + 2_000, FaultKind::Isolate { node }),
            _ => builder.fault(at_ms, at_ms + 1_500, FaultKind::Pause { node }),
        }
    }
    let late = builder.clean("late");
    builder.first_connect(7_000, late);
    builder.subscribe(7_000, late, "$SYS/#", QoS::AtMostOnce);
    builder.maybe_slow_disk();
    builder.ends(8_000)
}
