//! Messages with short expiry intervals wait in queues while the node goes down.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NODE, RELIABLE, ScenarioBuilder};
use sim::scenario::{FaultKind, RandomRange, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "expiry-over-restart",
    "across a restart, a message outlives its expiry interval or the interval does not decrease",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("expiry-over-restart", seed);
    let publisher = builder.durable_v5("publisher");
    builder.work(publisher, (200, 3_000), (10, 60), RELIABLE, &["t"]);
    let load = builder.workload(publisher);
    load.expiry_percent = 80;
    load.expiry_s = RandomRange { min: 1, max: 6 };
    for name in ["one", "two"] {
        let subscriber = builder.durable_v5(name);
        let qos = builder.reliable();
        builder.subscribe(20, subscriber, "t", qos);
        let (gone, back) = (builder.ms(200, 1_000), builder.ms(3_000, 8_000));
        builder.away(subscriber, gone, back);
        builder.spec(subscriber).conduct.ack_ms.max = builder.ms(0, 2_000);
    }
    for _ in 0..builder.ms(0, 2) {
        builder.crash_between(500, 7_000);
    }
    if builder.rng.chance(1, 3) {
        let ppm = *builder.rng.pick(&[-200_000, 200_000]);
        builder.fault(1_000, 4_000, FaultKind::ClockRate { node: NODE, ppm });
    }
    builder.ends(9_000)
}
