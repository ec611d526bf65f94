//! Clients that subscribe to retained messages just before a link between members breaks.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use sim::scenario::{FaultKind, OpWeights, RandomRange, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "subscribed-over-a-broken-link",
    "after a peer link breaks, a new subscriber misses the message that replaced a retained one",
    make,
);

const TOPICS: [&str; 2] = ["l/a", "l/b"];

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("subscribed-over-a-broken-link", seed);
    builder.draw_shards(&[1, 2]);
    // Keeps more frames in flight when a link breaks.
    builder.scenario.topology.peers.latency_us = RandomRange { min: 1_000, max: 5_000 };
    let writer = builder.durable("writer");
    builder.work(writer, (100, 4_500), (1, 15), OpWeights { retain: 8, clear: 1, ..NOTHING }, &TOPICS);
    let mut at_ms = builder.ms(500, 900);
    while at_ms < 4_000 {
        let home = builder.any_node();
        for other in builder.nodes.clone().into_iter().filter(|other| *other != home) {
            builder.fault(at_ms, at_ms + 1, FaultKind::PeerReset { a: home, b: other });
        }
        for number in 0..builder.ms(3, 6) {
            let reader = builder.clean(&format!("reader{at_ms}-{number}"));
            builder.prefer_node(reader, home);
            let (before_ms, filter, qos) =
                (builder.ms(1, 15), *builder.rng.pick(&["l/a", "l/+"]), builder.reliable());
            builder.subscribe(at_ms - before_ms, reader, filter, qos);
        }
        at_ms += builder.ms(300, 900);
    }
    builder.ends(5_000)
}
