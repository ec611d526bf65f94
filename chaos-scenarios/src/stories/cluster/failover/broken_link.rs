//! Clients that subscribe to retained messages just before a link between members breaks.

use crate::stories::Story;
use crate::stories::plot::{NOTHING, Plot};
use sim::scenario::{Architecture, FaultKind, Scenario, Span, Weights};

pub(in crate::stories::cluster) const STORY: Story = Story::new(
    "subscribed-over-a-broken-link",
    "a shard goes on with what a node hears before it has answered that node's subscriptions again, and what has replaced a retained message is left out",
    "ours",
    make,
);

const TOPICS: [&str; 2] = ["l/a", "l/b"];

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::in_cluster("subscribed-over-a-broken-link", seed);
    let shards = *plot.rng.pick(&[1, 2]);
    plot.scenario.architecture = Architecture::Ownership { shards, replicas: 3 };
    // So that more is on its way when a link breaks.
    plot.scenario.topology.peers.latency_us = Span { min: 1_000, max: 5_000 };
    let writer = plot.durable("writer");
    plot.work(writer, (100, 4_500), (1, 15), Weights { retain: 8, clear: 1, ..NOTHING }, &TOPICS);
    let mut at_ms = plot.ms(500, 900);
    while at_ms < 4_000 {
        let home = plot.any_node();
        for other in plot.nodes.clone().into_iter().filter(|other| *other != home) {
            plot.fault(at_ms, at_ms + 1, FaultKind::PeerReset { a: home, b: other });
        }
        for number in 0..plot.ms(3, 6) {
            let reader = plot.clean(&format!("reader{at_ms}-{number}"));
            plot.at_home(reader, home);
            let (before_ms, filter, qos) = (plot.ms(1, 15), *plot.rng.pick(&["l/a", "l/+"]), plot.reliable());
            plot.subscribe(at_ms - before_ms, reader, filter, qos);
        }
        at_ms += plot.ms(300, 900);
    }
    plot.ends(5_000)
}
