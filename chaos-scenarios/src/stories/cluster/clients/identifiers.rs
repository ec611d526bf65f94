//! One shard sends a session more messages than it has packet identifiers for that session.

use crate::stories::Story;
use crate::stories::cluster::bounds::{of_one_shard, strike};
use crate::stories::plot::{EXACTLY_ONCE, Plot, RELIABLE};
use sim::scenario::{Architecture, Scenario, Span};

pub(in crate::stories::cluster) const STORY: Story = Story::new(
    "identifiers-come-around",
    "an identifier means two messages at once, or an answer to the one is taken for an answer to the other",
    "emqx#16296, emqx#17897, tbmq#207",
    make,
);

/// With 64 shards each has 1,008 identifiers.
const SHARDS: u16 = 64;

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::in_cluster("identifiers-come-around", seed);
    plot.scenario.architecture = Architecture::Ownership { shards: SHARDS, replicas: 3 };
    let (shard, topics) = of_one_shard(SHARDS, 2);
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    let subscriber = plot.durable("subscriber");
    plot.subscribe(50, subscriber, "s/#", sim::history::Qos::ExactlyOnce);
    plot.spec(subscriber).conduct.answers_in_order = plot.rng.chance(1, 3);
    plot.spec(subscriber).conduct.ack_ms = Span { min: 0, max: *plot.rng.pick(&[0, 5, 40]) };
    let weights = if plot.rng.chance(1, 2) { EXACTLY_ONCE } else { RELIABLE };
    for name in ["one", "two"] {
        let publisher = plot.durable(name);
        plot.spec(publisher).conduct.inflight_max = 200;
        plot.work(publisher, (1_000, 4_000), (0, 3), weights, &topics);
    }
    let (home, at_ms) = (plot.any_node(), plot.ms(1_500, 4_000));
    plot.at_home(subscriber, home);
    strike(&mut plot, shard, home, at_ms);
    plot.ends(6_500)
}
