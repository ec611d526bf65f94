//! Retained messages are set and deleted, and the power fails.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{OpWeights, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "retained-power-loss",
    "a replaced or deleted retained message reappears after a power loss",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("retained-power-loss", seed);
    let topics = ["r/a", "r/b", "r/c"];
    for name in ["one", "two"] {
        let writer = builder.durable(name);
        builder.work(writer, (100, 3_200), (5, 60), OpWeights { retain: 3, clear: 1, ..NOTHING }, &topics);
    }
    for number in 0..builder.ms(3, 6) {
        let reader = builder.clean(&format!("reader{number}"));
        let at_ms = builder.ms(300, 4_300);
        builder.first_connect(at_ms, reader);
        let qos = builder.any_qos();
        builder.subscribe(at_ms, reader, "r/+", qos);
    }
    builder.durable_subscriber("last", 4_300, "#", QoS::ExactlyOnce);
    for _ in 0..builder.ms(1, 4) {
        builder.crash_between(300, 3_500);
    }
    builder.maybe_slow_disk();
    builder.ends(4_800)
}
