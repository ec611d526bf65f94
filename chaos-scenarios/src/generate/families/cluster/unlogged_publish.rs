//! Unlogged publishes: messages whose subscribers all have clean sessions. No log holds them, so the
//! subscribers' gateways must have them before the acknowledgement, and must deduplicate retries.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use broker_core::TopicName;
use broker_core::membership::ShardMap;
use sim::history::QoS;
use sim::scenario::{Architecture, FaultKind, OpWeights, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "unlogged-publish-failover",
    "across a leader change, an acknowledged unlogged publish is lost, misses new subscribers, or is duplicated at QoS 2",
    scenario,
);

fn scenario(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("unlogged-publish-failover", seed);
    // Without any subscriber, an isolated leader can acknowledge a publish without reaching another gateway.
    // These seeds use one topic, so that the publishers wait for no other shard.
    let has_no_subscriber = builder.rng.chance(1, 2);
    let topics = if has_no_subscriber { &["t/a"][..] } else { &["t/a", "t/b", "t/c"] };
    let Architecture::Ownership { shards, .. } = builder.scenario.architecture else {
        unreachable!("`in_cluster` builds a cluster scenario")
    };
    let placement = ShardMap::new(shards);
    // An isolated leader may overlap with its successor for a while. A client subscribes in that window.
    let mut meanwhile = Vec::new();
    for _ in 0..builder.ms(1, 3) {
        let topic = *builder.rng.pick(topics);
        let shard =
            placement.topic_shard(&TopicName::parse(topic.into()).expect("the topic has no wildcard"));
        let otherwise = builder.any_node();
        let at_ms = builder.ms(1_000, 6_500);
        let until_ms = at_ms + builder.ms(300, 4_000);
        let power = builder.rng.chance(1, 2);
        let kind = if has_no_subscriber || builder.rng.chance(1, 2) {
            meanwhile.push((at_ms + builder.ms(900, 1_900), topic));
            FaultKind::IsolateLeader { shard, otherwise }
        } else {
            FaultKind::CrashLeader { shard, otherwise, power }
        };
        builder.fault(at_ms, until_ms, kind);
    }
    for node in builder.nodes.clone() {
        // With two publishers, one still bypasses the log while the other's message is retried through it.
        for name in ["publisher", "other"].into_iter().take(1 + usize::from(builder.rng.chance(1, 2))) {
            let name = format!("{name}{node}");
            let publisher =
                if builder.rng.chance(1, 2) { builder.clean(&name) } else { builder.durable(&name) };
            builder.prefer_node(publisher, node);
            let retain = u16::from(builder.rng.chance(1, 4));
            let weights = OpWeights { publish_qos1: 10, publish_qos2: 10, retain, ..NOTHING };
            builder.work(publisher, (200, 8_000), (2, 40), weights, topics);
        }
        // Some clients subscribe before the publishes begin, and some during them.
        for number in u8::from(has_no_subscriber)..2 {
            let subscriber = builder.clean(&format!("subscriber{node}-{number}"));
            builder.prefer_node(subscriber, node);
            let filter = *builder.rng.pick(&["t/a", "t/b", "t/+", "t/#"]);
            let (at_ms, filter) = match number {
                0 => (50, filter),
                _ if !meanwhile.is_empty() && builder.rng.chance(1, 2) => *builder.rng.pick(&meanwhile),
                _ => (builder.ms(500, 7_000), filter),
            };
            let qos = *builder.rng.pick(&[QoS::AtLeastOnce, QoS::ExactlyOnce]);
            builder.subscribe(at_ms, subscriber, filter, qos);
        }
    }
    if builder.rng.chance(1, 3) {
        let keeper = builder.durable("keeper");
        let at_ms = builder.ms(1_000, 7_000);
        builder.subscribe(at_ms, keeper, "t/a", QoS::AtLeastOnce);
    }
    builder.ends(9_000)
}
