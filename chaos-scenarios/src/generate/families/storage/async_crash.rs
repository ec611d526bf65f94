//! The node crashes while it runs with asynchronous durability.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use broker_core::Durability;
use sim::history::QoS;
use sim::scenario::Scenario;

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "async-crash",
    "with asynchronous durability, a crash does more damage than losing the latest writes",
    make,
)
.may_forget();

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("async-crash", seed);
    builder.durable_publisher("publisher", (50, 3_000), (1, 20), RELIABLE, &["t/a", "t/b"]);
    builder.durable_subscriber("subscriber", 20, "t/#", QoS::ExactlyOnce);
    builder.scenario.topology.nodes[0].durability = Durability::Async;
    for _ in 0..builder.ms(1, 3) {
        builder.crash_between(300, 3_000);
    }
    builder.ends(3_500)
}
