//! The power fails in the middle of disk calls, and again during recovery.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NODE, RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, OpWeights, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "torn-tail",
    "a torn last write, or a crash during recovery, loses acknowledged data",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("torn-tail", seed);
    let publisher = builder.durable("publisher");
    builder.work(publisher, (50, 4_000), (1, 12), OpWeights { retain: 1, ..RELIABLE }, &["t/a", "t/b"]);
    builder.workload(publisher).payload_bytes.max = 3_000;
    builder.durable_subscriber("subscriber", 20, "t/#", QoS::ExactlyOnce);
    builder.scenario.topology.nodes[0].segment_bytes = *builder.rng.pick(&[8 << 10, 32 << 10, 128 << 10]);
    builder.scenario.topology.nodes[0].snapshot_log_bytes = *builder.rng.pick(&[8 << 10, 64 << 10]);
    let mut at_ms = 200;
    for _ in 0..builder.ms(2, 6) {
        at_ms += builder.ms(100, 500);
        let ops = u32::try_from(builder.ms(1, 30)).expect("a small number");
        let kind = if builder.rng.chance(2, 3) {
            FaultKind::CrashAtDiskOp { node: NODE, ops, power: true }
        } else {
            let times = u32::try_from(builder.ms(1, 3)).expect("a small number");
            FaultKind::CrashInRecovery { node: NODE, ops, times }
        };
        let until_ms = at_ms + builder.ms(50, 300);
        builder.fault(at_ms, until_ms, kind);
        at_ms = until_ms;
    }
    builder.maybe_slow_disk();
    builder.ends(5_000)
}
