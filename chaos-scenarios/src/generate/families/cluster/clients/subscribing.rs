//! Clients have several SUBSCRIBEs pending, some of them answered, while other clients publish.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, RELIABLE, ScenarioBuilder};
use broker_core::ids::ShardId;
use sim::history::{ClientIndex, Subscription};
use sim::scenario::{Action, FaultKind, OpWeights, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "subscribing-while-others-publish",
    "an unlogged publish that races with pending subscriptions is reordered, duplicated or lost",
    make,
);

const TOPICS: [&str; 3] = ["s/a", "s/b", "s/c"];
const FILTERS: [&str; 6] = ["s/a", "s/b", "s/c", "s/+", "s/#", "+/a"];

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("subscribing-while-others-publish", seed);
    // Few shards, because pending subscriptions wait for each other only within the same shard.
    builder.draw_shards(&[1, 1, 2, 4]);
    for node in builder.nodes.clone() {
        let publisher = builder.durable(&format!("publisher{node}"));
        builder.prefer_node(publisher, node);
        let retain = u16::from(builder.rng.chance(1, 2));
        builder.work(publisher, (100, 4_500), (5, 50), OpWeights { retain, ..RELIABLE }, &TOPICS);
    }
    if builder.rng.chance(1, 3) {
        // Unlike QoS 1 and 2 messages, QoS 0 messages wait for a pending subscription.
        let publisher = builder.clean("unreliable");
        builder.work(publisher, (100, 4_500), (5, 50), OpWeights { publish_qos0: 1, ..NOTHING }, &TOPICS);
    }
    for number in 0..builder.ms(1, 3) {
        let subscriber = builder.clean(&format!("subscriber{number}"));
        subscribes_often(&mut builder, subscriber);
    }
    for _ in 0..builder.ms(0, 2) {
        inject_fault(&mut builder);
    }
    builder.maybe_slow_disk();
    builder.ends(5_000)
}

/// Lets a client subscribe again and again, to several filters at once and without waiting for the
/// answers.
fn subscribes_often(builder: &mut ScenarioBuilder, subscriber: ClientIndex) {
    let mut at_ms = builder.ms(50, 500);
    while at_ms < 4_500 {
        for _ in 0..builder.ms(1, 4) {
            let filters = (0..builder.ms(1, 3))
                .map(|_| Subscription::plain(*builder.rng.pick(&FILTERS), builder.reliable()))
                .collect();
            builder.at(at_ms, subscriber, Action::Subscribe { filters, subscription_id: None });
            at_ms += builder.ms(0, 20);
        }
        at_ms += builder.ms(20, 1_500);
    }
}

/// Injects a fault that makes a gateway resend a subscription, or that delays the answer.
fn inject_fault(builder: &mut ScenarioBuilder) {
    let (node, other, shard) = (builder.any_node(), builder.any_node(), ShardId(0));
    let (at_ms, power) = (builder.ms(500, 4_000), builder.rng.chance(1, 2));
    let until_ms = at_ms + builder.ms(50, 2_500);
    match builder.rng.below(5) {
        0 => builder.fault(at_ms, until_ms, FaultKind::CrashLeader { shard, otherwise: node, power }),
        1 => builder.fault(at_ms, until_ms, FaultKind::IsolateLeader { shard, otherwise: node }),
        2 => builder.fault(at_ms, until_ms, FaultKind::Pause { node }),
        3 if node != other => builder.fault(at_ms, at_ms + 1, FaultKind::PeerReset { a: node, b: other }),
        _ => builder.crash(node, at_ms),
    }
}
