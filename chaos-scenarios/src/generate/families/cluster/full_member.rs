//! The disks of some members are full for a while, one after the other or at the same time.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "full-member-disk",
    "a member with a full disk keeps leading, counts towards a quorum, or does not recover when space returns",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("full-member-disk", seed);
    for name in ["one", "two", "three"] {
        let publisher =
            builder.durable_publisher(name, (200, 12_000), (5, 60), RELIABLE, &["t/a", "t/b", "t/c", "t/d"]);
        builder.workload(publisher).payload_bytes.max = 1_000;
    }
    builder.durable_subscriber("subscriber", 50, "t/#", QoS::ExactlyOnce);
    let sleeper = builder.durable_subscriber("sleeper", 50, "t/#", QoS::AtLeastOnce);
    builder.away(sleeper, 700, 12_500);
    for _ in 0..builder.ms(1, 4) {
        let (node, from_ms) = (builder.any_node(), builder.ms(500, 8_000));
        let until_ms = from_ms + builder.ms(500, 6_000);
        builder.fault(from_ms, until_ms, FaultKind::DiskFull { node });
    }
    if builder.rng.chance(1, 2) {
        builder.crash_between(1_000, 11_000);
    }
    builder.ends(13_000)
}
