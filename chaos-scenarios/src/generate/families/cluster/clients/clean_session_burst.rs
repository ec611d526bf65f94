//! More clean sessions at one gateway than the message limit of one queue. Each receives one command.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::ScenarioBuilder;
use sim::scenario::{PublishSpec, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "clean-session-burst",
    "the clean sessions of a gateway share one queue limit, so a burst for many of them is dropped",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[1, 2]);
    let limit = *builder.rng.pick(&[2, 4, 8]);
    builder.scenario.topology.nodes.iter_mut().for_each(|node| node.limits.queue_messages_max = limit);
    let (operator, gateway) = (builder.durable("operator"), builder.any_node());
    for number in 0..3 * limit {
        let (device, topic) = (builder.clean(&format!("device{number}")), format!("commands/{number}"));
        let (qos, retain) = (builder.reliable(), builder.rng.chance(1, 2));
        builder.prefer_node(device, gateway);
        builder.subscribe(50, device, &topic, qos);
        builder.publish_spec(12_000, operator, PublishSpec { retain, ..PublishSpec::new(&topic, qos) });
    }
    builder.ends(13_000)
}
