//! A client receives more messages than there are packet identifiers.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{OpWeights, RandomRange, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily =
    ScenarioFamily::new("id-wrap", "messages are lost or confused when packet identifiers wrap around", make)
        .reported_in("emqx#16296, emqx#17897, tbmq#207")
        .one_in(10);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("id-wrap", seed);
    let publisher = builder.durable_v5("publisher");
    let subscriber = builder.durable_v5("subscriber");
    builder.spec(publisher).conduct.inflight_max = 500;
    builder.spec(publisher).conduct.rising_ids = true;
    // Acknowledgements may overtake each other, or come in order.
    builder.spec(subscriber).conduct.answers_in_order = builder.rng.chance(1, 2);
    builder.spec(subscriber).conduct.ack_ms = RandomRange { min: 0, max: *builder.rng.pick(&[0, 2, 5]) };
    let exactly = builder.rng.chance(1, 3);
    builder.subscribe(1, subscriber, "t", if exactly { QoS::ExactlyOnce } else { QoS::AtLeastOnce });
    // About 36,000 messages, more than the 32,767 packet identifiers that a session's queue uses.
    let weights = match exactly {
        true => OpWeights { publish_qos2: 1, ..NOTHING },
        false => OpWeights { publish_qos1: 1, ..NOTHING },
    };
    builder.work(publisher, (10, 3_800), (0, 0), weights, &["t"]);
    builder.scenario.topology.latency_us = RandomRange { min: 50, max: 200 };
    if builder.rng.chance(1, 2) {
        builder.crash_between(2_000, 3_500);
    }
    builder.ends(4_000)
}
