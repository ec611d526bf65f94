//! Subscribers read slowly, or not at all, and the queues have limits.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::scenario::{FaultKind, OpWeights, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "slow-consumer",
    "a slow consumer exceeds its limits, or its messages are dropped without a reported reason",
    make,
)
.reported_in("vernemq#390");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("slow-consumer", seed);
    for name in ["one", "two"] {
        let weights = OpWeights { publish_qos0: 4, ..RELIABLE };
        let publisher = builder.durable_publisher(name, (100, 3_500), (1, 12), weights, &["t/a", "t/b"]);
        builder.workload(publisher).payload_bytes.max = 4_000;
    }
    let limits = &mut builder.scenario.topology.nodes[0].limits;
    limits.outbox_bytes_max = 16 << 10;
    limits.queue_messages_max = 100;
    limits.queue_bytes_max = 200 << 10;
    limits.inflight_max = 20;
    for name in ["slow", "slower", "away"] {
        let subscriber = builder.durable(name);
        let qos = builder.any_qos();
        builder.subscribe(20, subscriber, "t/+", qos);
        let (from_ms, until_ms) = (builder.ms(200, 800), builder.ms(2_000, 4_000));
        let rate = u32::try_from(builder.ms(1, 400)).expect("a small number");
        match builder.rng.below(4) {
            0 => builder.away(subscriber, from_ms, until_ms),
            1 => builder.fault(from_ms, until_ms, FaultKind::ClientStall { client: subscriber }),
            _ => builder.fault(
                from_ms,
                until_ms,
                FaultKind::SlowReader { client: subscriber, bytes_per_10ms: rate },
            ),
        }
    }
    builder.ends(4_500)
}
