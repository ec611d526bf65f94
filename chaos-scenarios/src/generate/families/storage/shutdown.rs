//! The node shuts down gracefully under traffic, and restarts.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NODE, RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily =
    ScenarioFamily::new("shutdown", "a graceful shutdown loses or reorders acknowledged messages", make)
        .reported_in("bifromq#55, bifromq#61");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("shutdown", seed);
    builder.durable_publisher("publisher", (100, 4_000), (1, 20), RELIABLE, &["t/a", "t/b"]);
    for name in ["one", "two"] {
        let subscriber = builder.durable(name);
        let qos = builder.reliable();
        builder.subscribe(20, subscriber, "t/#", qos);
        builder.will(subscriber, "t/will", qos, 0);
    }
    let passing = builder.clean("passing");
    builder.subscribe(20, passing, "t/#", QoS::AtLeastOnce);
    for _ in 0..builder.ms(1, 4) {
        let from_ms = builder.ms(300, 3_800);
        let until_ms = from_ms + builder.ms(50, 800);
        builder.fault(from_ms, until_ms, FaultKind::Stop { node: NODE });
    }
    builder.maybe_slow_disk();
    builder.ends(4_500)
}
