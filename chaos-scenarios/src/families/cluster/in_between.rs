//! Clients that subscribe while a message is on its way that its only hearer does not answer.

use crate::families::ScenarioFamily;
use crate::families::builder::{RELIABLE, ScenarioBuilder};
use broker_core::ids::NodeId;
use sim::scenario::{Architecture, FaultKind, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "subscribed-in-between",
    "a message waits for a node that does not answer, and comes after later ones of its publisher to those who have subscribed since",
    "ours",
    make,
);

const TOPICS: [&str; 2] = ["b/a", "b/b"];

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("subscribed-in-between", seed);
    let shards = *builder.rng.pick(&[1, 2, 4]);
    builder.scenario.architecture = Architecture::Ownership { shards, replicas: 3 };
    let ear = builder.any_node();
    let hearer = builder.clean("hearer");
    builder.at_home(hearer, ear);
    let qos = builder.reliable();
    builder.subscribe(50, hearer, "b/#", qos);
    let others: Vec<NodeId> = builder.nodes.iter().copied().filter(|node| *node != ear).collect();
    for node in &others {
        let name = format!("publisher{node}");
        let publisher = if builder.rng.chance(1, 2) { builder.clean(&name) } else { builder.durable(&name) };
        builder.at_home(publisher, *node);
        builder.work(publisher, (200, 6_000), (3, 40), RELIABLE, &TOPICS);
    }
    let mut at_ms = builder.ms(800, 1_500);
    while at_ms < 5_500 {
        let (lasts_ms, to) = (builder.ms(300, 900), *builder.rng.pick(&others));
        let kind = if builder.rng.chance(2, 3) {
            FaultKind::Pause { node: ear }
        } else {
            FaultKind::PeerBlock { from: ear, to }
        };
        builder.fault(at_ms, at_ms + lasts_ms, kind);
        for number in 0..builder.ms(1, 3) {
            let late = builder.clean(&format!("late{at_ms}-{number}"));
            let home = *builder.rng.pick(&others);
            builder.at_home(late, home);
            let (since_ms, topic, qos) =
                (builder.ms(20, 450), *builder.rng.pick(&TOPICS), builder.reliable());
            builder.subscribe(at_ms + since_ms, late, topic, qos);
        }
        at_ms += lasts_ms + builder.ms(700, 1_500);
    }
    builder.ends(7_000)
}
