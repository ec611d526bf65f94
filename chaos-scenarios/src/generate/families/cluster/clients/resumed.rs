//! A session resumes on another node while unlogged QoS 0 messages are in flight to its old gateway.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FailoverPolicy, OpWeights, RandomRange, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "qos0-after-resume",
    "after a session resumes on another node, QoS 0 messages go to its old gateway and are lost or reordered",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("qos0-after-resume", seed);
    // Slow links widen the window in which the shard does not yet know the new gateway.
    builder.scenario.topology.peers.latency_us =
        RandomRange { min: 50, max: builder.rng.between(300, 8_000) };
    for name in ["one", "two"] {
        let publisher = builder.clean(name);
        let weights = OpWeights { publish_qos0: 12, publish_qos1: 1, ..NOTHING };
        builder.work(publisher, (300, 8_000), (1, 12), weights, &["t/a", "t/b", "t/c", "t/d", "t/e"]);
        let home = builder.any_node();
        builder.prefer_node(publisher, home);
    }
    for name in ["three", "four"] {
        let subscriber = builder.durable_subscriber(name, 50, "t/#", QoS::ExactlyOnce);
        builder.spec(subscriber).failover = FailoverPolicy::Next;
        let weights = OpWeights { takeover: 3, drop: 1, disconnect: 1, ..NOTHING };
        builder.work(subscriber, (400, 8_000), (150, 800), weights, &[]);
    }
    builder.ends(9_000)
}
