//! All nodes pace their event loops with the largest latency budget, while a logger returns to a backlog. In
//! two seeds of three, a leader fails too.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use broker_core::ids::ShardId;
use sim::scenario::{BrokerOption, FaultKind, OpWeights, Scenario};

pub(super) static FAMILY: ScenarioFamily = ScenarioFamily::new(
    "latency-budget",
    "paced event loops cause elections, delay a failover, or exceed their latency budget",
    make,
)
.of_one_version();

const TOPICS: [&str; 3] = ["lab/a/t", "lab/b/t", "lab/c/t"];
const READINGS: OpWeights = OpWeights { publish_qos0: 1, publish_qos1: 4, publish_qos2: 1, ..NOTHING };

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster(FAMILY.name, seed);
    for node in builder.nodes.clone() {
        let sensor = builder.durable(&format!("sensor{node}"));
        builder.prefer_node(sensor, node);
        builder.work(sensor, (1_000, 9_000), (20, 200), READINGS, &TOPICS);
    }
    let (dashboard, logger) = (builder.clean("dashboard"), builder.durable_v5("logger"));
    for subscriber in [dashboard, logger] {
        let qos = builder.reliable();
        builder.subscribe(50, subscriber, "lab/#", qos);
    }
    builder.spec(logger).receive_max = *builder.rng.pick(&[None, Some(10)]);
    let left_ms = builder.ms(2_000, 5_000);
    builder.away(logger, left_ms, left_ms + 3_000);

    if builder.rng.chance(2, 3) {
        let (shard, otherwise, power) = (ShardId(0), builder.any_node(), builder.rng.chance(1, 2));
        let kinds = [
            FaultKind::CrashLeader { shard, otherwise, power },
            FaultKind::IsolateLeader { shard, otherwise },
        ];
        let (kind, at_ms) = (builder.rng.pick(&kinds).clone(), builder.ms(2_000, 5_000));
        builder.fault(at_ms, at_ms + 5_000, kind);
    }
    let mut scenario = builder.ends(12_000);
    scenario.fault(0, 0, FaultKind::Configure { option: BrokerOption::LatencyBudget });
    scenario
}
