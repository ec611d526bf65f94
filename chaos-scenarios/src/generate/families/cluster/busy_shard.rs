//! A shard that applies more than one log entry per millisecond, which tests the rounding of its clock.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{Architecture, OpWeights, PublishSpec, RandomRange, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "busy-shard",
    "millisecond rounding accumulates with every log entry, so nothing expires in a busy shard",
    make,
);

/// When the heavy publishing begins. By then leadership has settled, and all nodes know that the subscriber
/// is offline.
const BEGIN_MS: u64 = 28_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("busy-shard", seed);
    builder.scenario.architecture = Architecture::Ownership { shards: 1, replicas: 3 };
    builder.scenario.topology.peers.latency_us = RandomRange { min: 20, max: 60 };
    for node in &mut builder.scenario.topology.nodes {
        node.sync_us = RandomRange { min: 20, max: 60 };
    }
    for name in ["one", "two"] {
        let weights = OpWeights { publish_qos1: 1, ..NOTHING };
        builder.durable_publisher(name, (BEGIN_MS, BEGIN_MS + 2_600), (1, 1), weights, &["busy/a", "busy/b"]);
    }
    // A shard logs only those messages that a persistent session subscribes to.
    let logger = builder.durable("logger");
    builder.subscribe(50, logger, "busy/#", QoS::AtLeastOnce);
    let (publisher, subscriber) = (builder.durable_v5("publisher"), builder.durable_v5("subscriber"));
    builder.subscribe(50, subscriber, "brief", QoS::AtLeastOnce);
    builder.leave(400, subscriber);
    for _ in 0..5 {
        let at_ms = BEGIN_MS + builder.ms(100, 300);
        let spec = PublishSpec { expiry_s: Some(1), ..PublishSpec::new("brief", QoS::AtLeastOnce) };
        builder.publish_spec(at_ms, publisher, spec);
    }
    builder.connect(BEGIN_MS + 2_500, subscriber);
    builder.read_shard_time(&["clock"], BEGIN_MS - 100, BEGIN_MS + 2_600);
    builder.ends(BEGIN_MS + 3_500)
}
