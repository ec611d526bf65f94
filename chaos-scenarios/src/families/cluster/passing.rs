//! Messages that only clean sessions hear: no log holds them, so those who hear them must have them
//! before they are acknowledged, and must know them if they come again.

use crate::families::ScenarioFamily;
use crate::families::builder::{NOTHING, ScenarioBuilder};
use broker_core::TopicName;
use broker_core::membership::Placement;
use sim::history::Qos;
use sim::scenario::{Architecture, FaultKind, Scenario, Weights};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "passing-messages",
    "a message that nobody stores is acknowledged, and lost with the leader; or one who has lost the lead answers without those who have subscribed since; or one of QoS 2 comes again from the next leader",
    "ours",
    scenario,
);

fn scenario(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("passing-messages", seed);
    // If nobody hears anything yet, a leader that is cut off needs no other gateway to answer. It can answer
    // only who waits for no other shard.
    let is_unheard = builder.rng.chance(1, 2);
    let topics = if is_unheard { &["t/a"][..] } else { &["t/a", "t/b", "t/c"] };
    let Architecture::Ownership { shards, .. } = builder.scenario.architecture else {
        unreachable!("the plot is in a cluster")
    };
    let placement = Placement::new(shards);
    // Who is cut off may take itself for the leader for a while, beside the next one. Somebody subscribes
    // then.
    let mut meanwhile = Vec::new();
    for _ in 0..builder.ms(1, 3) {
        let topic = *builder.rng.pick(topics);
        let shard = placement.topic_shard(&TopicName::parse(topic.into()).expect("it has no wildcard"));
        let otherwise = builder.any_node();
        let at_ms = builder.ms(1_000, 6_500);
        let until_ms = at_ms + builder.ms(300, 4_000);
        let power = builder.rng.chance(1, 2);
        let kind = if is_unheard || builder.rng.chance(1, 2) {
            meanwhile.push((at_ms + builder.ms(900, 1_900), topic));
            FaultKind::IsolateLeader { shard, otherwise }
        } else {
            FaultKind::CrashLeader { shard, otherwise, power }
        };
        builder.fault(at_ms, until_ms, kind);
    }
    for node in builder.nodes.clone() {
        // With two, one can go on passing while a message of the other becomes an entry.
        for name in ["publisher", "other"].into_iter().take(1 + usize::from(builder.rng.chance(1, 2))) {
            let name = format!("{name}{node}");
            let publisher =
                if builder.rng.chance(1, 2) { builder.clean(&name) } else { builder.durable(&name) };
            builder.at_home(publisher, node);
            let retain = u16::from(builder.rng.chance(1, 4));
            let weights = Weights { publish_qos1: 10, publish_qos2: 10, retain, ..NOTHING };
            builder.work(publisher, (200, 8_000), (2, 40), weights, topics);
        }
        // Some have subscribed before anything passes, and some while it does.
        for number in u8::from(is_unheard)..2 {
            let subscriber = builder.clean(&format!("subscriber{node}-{number}"));
            builder.at_home(subscriber, node);
            let filter = *builder.rng.pick(&["t/a", "t/b", "t/+", "t/#"]);
            let (at_ms, filter) = match number {
                0 => (50, filter),
                _ if !meanwhile.is_empty() && builder.rng.chance(1, 2) => *builder.rng.pick(&meanwhile),
                _ => (builder.ms(500, 7_000), filter),
            };
            let qos = *builder.rng.pick(&[Qos::AtLeastOnce, Qos::ExactlyOnce]);
            builder.subscribe(at_ms, subscriber, filter, qos);
        }
    }
    if builder.rng.chance(1, 3) {
        let keeper = builder.durable("keeper");
        let at_ms = builder.ms(1_000, 7_000);
        builder.subscribe(at_ms, keeper, "t/a", Qos::AtLeastOnce);
    }
    builder.ends(9_000)
}
