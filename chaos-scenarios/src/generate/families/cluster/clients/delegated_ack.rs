//! All subscribers of a message are at one gateway, which acknowledges the publish on behalf of the leader.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use broker_core::ids::{NodeId, ShardId};
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "delegated-ack-failover",
    "a subscriber's gateway acknowledges a publish for a deposed leader, and newer subscribers miss it",
    make,
);

const TOPICS: [&str; 3] = ["h/a", "h/b", "h/c"];

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("delegated-ack-failover", seed);
    builder.draw_shards(&[1, 2, 4]);
    let subscriber_node = builder.any_node();
    for number in 0..builder.ms(1, 3) {
        let subscriber = builder.clean(&format!("subscriber{number}"));
        builder.prefer_node(subscriber, subscriber_node);
        let (filter, qos) = (*builder.rng.pick(&["h/+", "h/#", "h/a"]), builder.reliable());
        builder.subscribe(50, subscriber, filter, qos);
    }
    for node in builder.nodes.clone() {
        let name = format!("publisher{node}");
        let publisher = if builder.rng.chance(1, 2) { builder.clean(&name) } else { builder.durable(&name) };
        builder.prefer_node(publisher, node);
        builder.work(publisher, (200, 8_000), (2, 60), RELIABLE, &TOPICS);
    }
    for number in 0..builder.ms(1, 3) {
        let (shard, otherwise, other) = (ShardId(0), builder.any_node(), builder.any_node());
        let at_ms = builder.ms(1_000, 6_000);
        let until_ms = at_ms + *builder.rng.pick(&[50, 300, 1_500, 4_000]);
        let kind = match builder.rng.below(6) {
            0 => FaultKind::IsolateLeader { shard, otherwise },
            1 => FaultKind::CrashLeader { shard, otherwise, power: builder.rng.chance(1, 2) },
            2 => FaultKind::Pause { node: subscriber_node },
            3 if other != subscriber_node => FaultKind::PeerReset { a: subscriber_node, b: other },
            _ => builder.any_partition(),
        };
        builder.fault(at_ms, until_ms, kind);
        // A subscriber at the new leader must receive the messages that the old leader still accepts.
        let late = builder.clean(&format!("late{number}"));
        builder.prefer_node(late, other);
        let (subscribes_ms, qos) = (at_ms + builder.ms(50, 3_000), builder.reliable());
        let filter = *builder.rng.pick(&TOPICS);
        builder.subscribe(subscribes_ms, late, filter, qos);
    }
    if builder.rng.chance(1, 2) {
        replace_the_leader(&mut builder, subscriber_node);
    }
    builder.ends(9_000)
}

/// May pause a leader until it has a successor, which one gateway does not learn of. That gateway's publishes
/// are still queued at the old leader when it resumes.
fn replace_the_leader(builder: &mut ScenarioBuilder, subscriber_node: NodeId) {
    let (leader, home) = (builder.any_node(), builder.any_node());
    let at_ms = builder.ms(1_000, 5_000);
    let lasts_ms = builder.ms(1_000, 2_900);
    builder.fault(at_ms, at_ms + lasts_ms, FaultKind::Pause { node: leader });
    for from in
        builder.nodes.clone().into_iter().filter(|from| ![subscriber_node, leader, home].contains(from))
    {
        builder.fault(at_ms, at_ms + lasts_ms + 500, FaultKind::PeerBlock { from, to: home });
    }
}
