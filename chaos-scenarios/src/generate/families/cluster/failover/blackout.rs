//! All nodes lose power at once.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, OpWeights, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "cluster-power-loss",
    "acknowledged data that was only in memory is lost when all nodes lose power",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("cluster-power-loss", seed);
    let weights = OpWeights { publish_qos1: 10, publish_qos2: 10, retain: 3, clear: 1, ..NOTHING };
    for name in ["one", "two"] {
        builder.durable_publisher(name, (200, 7_000), (5, 60), weights, &["t/a", "t/b", "t/c"]);
    }
    builder.durable_subscriber("three", 50, "t/#", QoS::ExactlyOnce);
    let sleeper = builder.durable_subscriber("four", 50, "t/+", QoS::AtLeastOnce);
    builder.away(sleeper, 600, 7_500);
    builder.durable_subscriber("five", 7_800, "#", QoS::ExactlyOnce);
    for _ in 0..builder.ms(1, 2) {
        let at_ms = builder.ms(1_000, 6_000);
        builder.blackout(at_ms);
        if builder.rng.chance(1, 3) {
            // One node also crashes during its recovery.
            let (node, ops) = (builder.any_node(), u32::try_from(builder.ms(1, 12)).expect("a small number"));
            builder.fault(at_ms + 50, at_ms + 3_500, FaultKind::CrashInRecovery { node, ops, times: 2 });
        }
    }
    builder.maybe_slow_disk();
    builder.ends(9_000)
}
