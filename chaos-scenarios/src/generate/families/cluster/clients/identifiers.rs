//! One shard sends a session more messages than it has packet identifiers for that session.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{EXACTLY_ONCE, RELIABLE, ScenarioBuilder};
use crate::generate::families::cluster::bounds::{inject_fault, of_one_shard};
use sim::scenario::{Architecture, RandomRange, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "packet-id-wraparound",
    "after packet identifiers wrap around, two messages share one, or an acknowledgement completes the wrong message",
    make,
)
.reported_in("emqx#16296, emqx#17897, tbmq#207");

/// With 64 shards, each shard has only 1,008 of a session's packet identifiers.
const SHARDS: u16 = 64;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("packet-id-wraparound", seed);
    builder.scenario.architecture = Architecture::Ownership { shards: SHARDS, replicas: 3 };
    let (shard, topics) = of_one_shard(SHARDS, 2);
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    let subscriber = builder.durable_subscriber("subscriber", 50, "s/#", sim::history::QoS::ExactlyOnce);
    builder.spec(subscriber).conduct.answers_in_order = builder.rng.chance(1, 3);
    builder.spec(subscriber).conduct.ack_ms = RandomRange { min: 0, max: *builder.rng.pick(&[0, 5, 40]) };
    let weights = if builder.rng.chance(1, 2) { EXACTLY_ONCE } else { RELIABLE };
    for name in ["one", "two"] {
        let publisher = builder.durable(name);
        builder.spec(publisher).conduct.inflight_max = 200;
        builder.work(publisher, (1_000, 4_000), (0, 3), weights, &topics);
    }
    let (home, at_ms) = (builder.any_node(), builder.ms(1_500, 4_000));
    builder.prefer_node(subscriber, home);
    inject_fault(&mut builder, shard, home, at_ms);
    builder.ends(6_500)
}
