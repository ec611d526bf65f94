//! The power fails again and again, a moment after each start.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{EXACTLY_ONCE, NODE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, RandomRange, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "crash-loop",
    "repeated power losses shortly after each start lose data or revive stale log records",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("crash-loop", seed);
    // All names and payloads have the same length, so the WAL records written after a restart line up with
    // stale records from before it.
    for name in ["pub1", "pub2"] {
        let publisher = builder.durable_v5(name);
        builder.work(publisher, (50, 3_500), (2, 30), EXACTLY_ONCE, &["t"]);
        builder.workload(publisher).payload_bytes = RandomRange::exactly(40);
    }
    for name in ["sub1", "sub2"] {
        let subscriber = builder.durable_v5(name);
        builder.subscribe(20, subscriber, "t", QoS::ExactlyOnce);
    }
    for client in &mut builder.scenario.clients {
        client.conduct.backoff.first_ms = 2;
        client.conduct.backoff.max_ms = 6;
    }
    let longest_us = builder.ms(2_000, 60_000);
    builder.scenario.topology.nodes[0].sync_us = RandomRange { min: 1_000, max: longest_us };
    let mut at_ms = 500;
    while at_ms < 3_200 {
        builder.fault(at_ms, at_ms + 3, FaultKind::PowerLoss { node: NODE });
        at_ms += builder.ms(10, 150);
    }
    builder.ends(4_000)
}
