//! The disk is full, or its calls fail, for a while.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NODE, RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "disk-full",
    "a full or failing disk loses acknowledged data, or the node does not recover",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("disk-full", seed);
    let publisher = builder.durable_publisher("publisher", (50, 4_000), (1, 15), RELIABLE, &["t/a", "t/b"]);
    builder.workload(publisher).payload_bytes.max = 2_000;
    builder.durable_subscriber("subscriber", 20, "t/#", QoS::ExactlyOnce);
    builder.scenario.topology.nodes[0].segment_bytes = 16 << 10;
    builder.scenario.topology.nodes[0].snapshot_log_bytes = 16 << 10;
    for _ in 0..builder.ms(1, 4) {
        let from_ms = builder.ms(300, 3_500);
        let until_ms = from_ms + builder.ms(100, 1_200);
        let kind = match builder.rng.below(4) {
            0 => FaultKind::FailSync { node: NODE },
            1 => FaultKind::FailWrite { node: NODE },
            _ => FaultKind::DiskFull { node: NODE },
        };
        builder.fault(from_ms, until_ms, kind);
    }
    builder.ends(5_000)
}
