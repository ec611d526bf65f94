//! All nodes start with an older release and are upgraded one by one, under load of every kind.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use crate::generate::generator::cluster::{members, upgrades};
use sim::history::QoS;
use sim::scenario::{FailoverPolicy, OpWeights, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "rolling-upgrade",
    "members of different versions diverge, or cannot read each other's data",
    make,
);

/// Publishes of every QoS, and publishes that set or clear a retained message.
const ALL_KINDS: OpWeights =
    OpWeights { publish_qos0: 2, publish_qos1: 3, publish_qos2: 3, retain: 1, clear: 1, ..NOTHING };

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("rolling-upgrade", seed);
    let nodes = builder.nodes.clone();
    let (each_ms, from_ms) = (builder.ms(1_500, 3_500), builder.ms(500, 1_500));
    let end_ms = from_ms + each_ms * nodes.len() as u64;
    for name in ["one", "two"] {
        builder.durable_publisher(name, (200, end_ms), (20, 120), ALL_KINDS, &["t/a", "t/b", "t/c", "t/d"]);
    }
    for name in ["three", "four"] {
        let subscriber = builder.durable_subscriber(name, 50, "t/#", QoS::ExactlyOnce);
        builder.will(subscriber, "t/will", QoS::AtLeastOnce, 1);
        // The session moves between nodes, and perhaps from one version to another.
        builder.spec(subscriber).failover = FailoverPolicy::Random;
        for _ in 0..2 {
            let (node, at_ms) = (builder.any_node(), builder.ms(1_000, end_ms));
            builder.connect_to(at_ms, subscriber, node);
        }
    }
    for name in ["five", "six"] {
        let member = if builder.rng.chance(1, 2) { builder.durable_v5(name) } else { builder.clean(name) };
        let qos = builder.reliable();
        builder.subscribe(50, member, "$share/g/t/+", qos);
    }
    let order = builder.shuffled_nodes();
    builder.scenario.phases.safety_ms = end_ms + 1_000;
    upgrades::roll(&mut builder.scenario, &mut builder.rng, &order, (from_ms, end_ms));
    match builder.rng.below(4) {
        0 | 1 => members::change(&mut builder.scenario, &mut builder.rng),
        2 => {
            let (at_ms, lasts_ms) = (builder.ms(500, end_ms), builder.ms(100, 4_000));
            let kind = builder.any_partition();
            builder.fault(at_ms, at_ms + lasts_ms, kind);
        }
        // Wait until each node leads its preferred shards again.
        _ => builder.scenario.phases.until_led = true,
    }
    if builder.rng.chance(1, 2) {
        builder.crash_between(500, end_ms);
    }
    builder.ends(end_ms + 1_000)
}
