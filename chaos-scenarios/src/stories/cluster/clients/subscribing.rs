//! Clients that have several subscriptions under way, some of them answered, while others publish.

use crate::stories::Story;
use crate::stories::plot::{NOTHING, Plot, RELIABLE};
use broker_core::ids::ShardId;
use sim::history::{ClientNo, Subscription};
use sim::scenario::{Action, Architecture, FaultKind, Scenario, Weights};

pub(in crate::stories::cluster) const STORY: Story = Story::new(
    "subscribing-while-others-publish",
    "a message that no log holds waits for a subscription that is under way, and later ones of its publisher overtake it; or one comes twice or never, because it counts for one of the subscriptions and not for another",
    "ours",
    make,
);

const TOPICS: [&str; 3] = ["s/a", "s/b", "s/c"];
const FILTERS: [&str; 6] = ["s/a", "s/b", "s/c", "s/+", "s/#", "+/a"];

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::in_cluster("subscribing-while-others-publish", seed);
    // Subscriptions wait for each other where they concern the same shard.
    let shards = *plot.rng.pick(&[1, 1, 2, 4]);
    plot.scenario.architecture = Architecture::Ownership { shards, replicas: 3 };
    for node in plot.nodes.clone() {
        let publisher = plot.durable(&format!("publisher{node}"));
        plot.at_home(publisher, node);
        let retain = u16::from(plot.rng.chance(1, 2));
        plot.work(publisher, (100, 4_500), (5, 50), Weights { retain, ..RELIABLE }, &TOPICS);
    }
    if plot.rng.chance(1, 3) {
        // What has QoS 0 does wait.
        let publisher = plot.clean("unreliable");
        plot.work(publisher, (100, 4_500), (5, 50), Weights { publish_qos0: 1, ..NOTHING }, &TOPICS);
    }
    for number in 0..plot.ms(1, 3) {
        let subscriber = plot.clean(&format!("subscriber{number}"));
        subscribes_often(&mut plot, subscriber);
    }
    for _ in 0..plot.ms(0, 2) {
        strike(&mut plot);
    }
    plot.perhaps_slow_disk();
    plot.ends(5_000)
}

/// Lets a client subscribe again and again, to several filters at once and without waiting for the
/// answers.
fn subscribes_often(plot: &mut Plot, subscriber: ClientNo) {
    let mut at_ms = plot.ms(50, 500);
    while at_ms < 4_500 {
        for _ in 0..plot.ms(1, 4) {
            let filters = (0..plot.ms(1, 3))
                .map(|_| Subscription::plain(*plot.rng.pick(&FILTERS), plot.reliable()))
                .collect();
            plot.at(at_ms, subscriber, Action::Subscribe { filters, subscription_id: None });
            at_ms += plot.ms(0, 20);
        }
        at_ms += plot.ms(20, 1_500);
    }
}

/// One of the faults after which a subscription is asked for again, or its answer comes late.
fn strike(plot: &mut Plot) {
    let (node, other, shard) = (plot.any_node(), plot.any_node(), ShardId(0));
    let (at_ms, power) = (plot.ms(500, 4_000), plot.rng.chance(1, 2));
    let until_ms = at_ms + plot.ms(50, 2_500);
    match plot.rng.below(5) {
        0 => plot.fault(at_ms, until_ms, FaultKind::CrashLeader { shard, otherwise: node, power }),
        1 => plot.fault(at_ms, until_ms, FaultKind::IsolateLeader { shard, otherwise: node }),
        2 => plot.fault(at_ms, until_ms, FaultKind::Pause { node }),
        3 if node != other => plot.fault(at_ms, at_ms + 1, FaultKind::PeerReset { a: node, b: other }),
        _ => plot.crash_of(node, at_ms),
    }
}
