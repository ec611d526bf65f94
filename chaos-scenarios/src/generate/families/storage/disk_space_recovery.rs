//! The disk is full while messages are in flight, and then space is freed.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NODE, RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "disk-full-recovery",
    "a temporarily full disk stops the node, loses acknowledged data, or is considered full forever",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("disk-full-recovery", seed);
    for name in ["one", "two"] {
        let publisher = builder.durable_publisher(name, (50, 9_000), (2, 40), RELIABLE, &["t/a", "t/b"]);
        builder.workload(publisher).payload_bytes.max = 1_000;
    }
    builder.durable_subscriber("subscriber", 20, "t/#", QoS::ExactlyOnce);
    // This client's queue fills. The client fetches its messages while the disk is full, or afterwards.
    let sleeper = builder.durable_subscriber("sleeper", 20, "t/#", QoS::AtLeastOnce);
    let (from_ms, until_ms) = (builder.ms(200, 1_000), builder.ms(2_000, 9_000));
    builder.away(sleeper, from_ms, until_ms);
    let node = &mut builder.scenario.topology.nodes[0];
    node.segment_bytes = *builder.rng.pick(&[16 << 10, 64 << 10]);
    node.snapshot_log_bytes = *builder.rng.pick(&[16 << 10, 256 << 10]);
    let from_ms = builder.ms(300, 3_000);
    let until_ms = from_ms + builder.ms(500, 5_000);
    builder.fault(from_ms, until_ms, FaultKind::DiskFull { node: NODE });
    if builder.rng.chance(1, 3) {
        builder.crash_between(from_ms, until_ms);
    }
    builder.ends(10_000)
}
