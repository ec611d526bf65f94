//! Clients subscribe while a message waits for its only subscriber gateway, which does not answer.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use broker_core::ids::NodeId;
use sim::scenario::{FaultKind, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "subscribe-during-retry",
    "a message that waits for an unresponsive gateway reaches new subscribers after its publisher's later messages",
    make,
);

const TOPICS: [&str; 2] = ["b/a", "b/b"];

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("subscribe-during-retry", seed);
    builder.draw_shards(&[1, 2, 4]);
    let subscriber_node = builder.any_node();
    let first_subscriber = builder.clean("hearer");
    builder.prefer_node(first_subscriber, subscriber_node);
    let qos = builder.reliable();
    builder.subscribe(50, first_subscriber, "b/#", qos);
    let others: Vec<NodeId> = builder.nodes.iter().copied().filter(|node| *node != subscriber_node).collect();
    for node in &others {
        let name = format!("publisher{node}");
        let publisher = if builder.rng.chance(1, 2) { builder.clean(&name) } else { builder.durable(&name) };
        builder.prefer_node(publisher, *node);
        builder.work(publisher, (200, 6_000), (3, 40), RELIABLE, &TOPICS);
    }
    let mut at_ms = builder.ms(800, 1_500);
    while at_ms < 5_500 {
        let (lasts_ms, to) = (builder.ms(300, 900), *builder.rng.pick(&others));
        let kind = if builder.rng.chance(2, 3) {
            FaultKind::Pause { node: subscriber_node }
        } else {
            FaultKind::PeerBlock { from: subscriber_node, to }
        };
        builder.fault(at_ms, at_ms + lasts_ms, kind);
        for number in 0..builder.ms(1, 3) {
            let late = builder.clean(&format!("late{at_ms}-{number}"));
            let home = *builder.rng.pick(&others);
            builder.prefer_node(late, home);
            let (since_ms, topic, qos) =
                (builder.ms(20, 450), *builder.rng.pick(&TOPICS), builder.reliable());
            builder.subscribe(at_ms + since_ms, late, topic, qos);
        }
        at_ms += lasts_ms + builder.ms(700, 1_500);
    }
    builder.ends(7_000)
}
