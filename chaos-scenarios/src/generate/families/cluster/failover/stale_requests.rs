//! A client moves to another node while its old gateway still holds requests, which reach their shards late.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, RandomRange, Scenario};

pub(in crate::generate::families::cluster) const PUBLISH: ScenarioFamily = ScenarioFamily::new(
    "stale-publish",
    "a publish delayed at an isolated gateway is applied after the client's later publishes",
    publish,
);

pub(in crate::generate::families::cluster) const RELEASE: ScenarioFamily = ScenarioFamily::new(
    "stale-pubrel",
    "PUBCOMP is sent before every shard has released the packet identifier, so its next message counts as a duplicate",
    release,
);

const TOPICS: [&str; 4] = ["t/a", "t/b", "t/c", "t/d"];

fn publish(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(PUBLISH.name, seed, &[4, 8]);
    let order = builder.shuffled_nodes();
    let (former, next) = (order[0], order[1]);
    let listener = builder.durable("listener");
    builder.prefer_node(listener, next);
    builder.subscribe(50, listener, "t/#", QoS::AtLeastOnce);
    let back_ms = 3_000 + builder.ms(2_000, 4_000);
    builder.fault(3_000, back_ms, FaultKind::Isolate { node: former });
    for (number, topic) in TOPICS.into_iter().enumerate() {
        // Use a clean session: a durable one would resend the message in order, and so hide the bug.
        let publisher = builder.clean(&format!("publisher{number}"));
        builder.prefer_node(publisher, former);
        builder.publish(3_020, publisher, topic, QoS::AtLeastOnce);
        let moves_ms = 3_000 + builder.ms(100, 1_500);
        builder.connect_to(moves_ms, publisher, next);
        builder.work(publisher, (moves_ms, back_ms), (100, 300), RELIABLE, &[topic]);
    }
    builder.ends(back_ms + 1_500)
}

fn release(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(RELEASE.name, seed, &[4, 8]);
    let order = builder.shuffled_nodes();
    let (home, stop, far) = (order[0], order[1], order[2]);
    builder.durable_subscriber("listener", 50, "t/#", QoS::ExactlyOnce);
    let extra_ms = builder.ms(600, 900);
    builder.fault(2_500, 6_000, FaultKind::PeerLatency { from: stop, to: far, extra_ms });
    for (number, topic) in TOPICS.into_iter().cycle().take(8).enumerate() {
        let publisher = builder.durable(&format!("publisher{number}"));
        builder.prefer_node(publisher, home);
        builder.spec(publisher).conduct.rising_ids = false;
        // The session uses QoS 2 packet identifiers in several shards, so its next gateway does not know
        // which shard holds the latest identifier.
        for topic in TOPICS {
            builder.publish(1_500, publisher, topic, QoS::ExactlyOnce);
        }
        // The client leaves between PUBREC and PUBREL.
        builder.spec(publisher).conduct.ack_ms = RandomRange { min: 100, max: 100 };
        builder.publish(3_000, publisher, topic, QoS::ExactlyOnce);
        builder.connect_to(3_080, publisher, stop);
        let back_ms = 3_080 + builder.ms(150, 400);
        builder.connect_to(back_ms, publisher, home);
        builder.publish(back_ms + 10, publisher, topic, QoS::ExactlyOnce);
    }
    builder.ends(6_500)
}
