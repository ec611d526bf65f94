//! Retained messages are set and deleted through failovers.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, OpWeights, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "retained-failover",
    "after a failover a replaced or deleted retained message reappears, or nodes disagree on it",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("retained-failover", seed);
    let topics = ["r/a", "r/b", "r/c", "r/d"];
    for name in ["one", "two"] {
        let writer = builder.durable(name);
        builder.work(writer, (100, 6_000), (10, 100), OpWeights { retain: 3, clear: 1, ..NOTHING }, &topics);
    }
    for number in 0..builder.ms(3, 6) {
        let reader = builder.clean(&format!("reader{number}"));
        let at_ms = builder.ms(300, 7_500);
        builder.first_connect(at_ms, reader);
        let (qos, filter) = (builder.any_qos(), *builder.rng.pick(&["r/+", "r/a", "#"]));
        builder.subscribe(at_ms, reader, filter, qos);
    }
    builder.durable_subscriber("last", 7_500, "#", QoS::ExactlyOnce);
    for _ in 0..builder.ms(1, 3) {
        let shard = builder.any_shard();
        let (otherwise, at_ms) = (builder.any_node(), builder.ms(500, 5_500));
        let until_ms = at_ms + builder.ms(50, 3_000);
        let power = builder.rng.chance(1, 2);
        builder.fault(at_ms, until_ms, FaultKind::CrashLeader { shard, otherwise, power });
    }
    builder.maybe_slow_disk();
    builder.ends(8_000)
}
