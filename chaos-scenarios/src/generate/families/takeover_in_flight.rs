//! Sessions are taken over while messages are in flight in both directions.

use super::ScenarioFamily;
use super::builder::{NOTHING, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{OpWeights, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "takeover-in-flight",
    "in-flight messages are lost or duplicated when their session is taken over",
    make,
)
.reported_in("rmqtt PR#477, vernemq#1744");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("takeover-in-flight", seed);
    let publisher = builder.durable("publisher");
    builder.work(publisher, (200, 3_800), (2, 30), OpWeights { takeover: 1, ..many(20) }, &["t/a", "t/b"]);
    let subscriber = builder.durable_subscriber("subscriber", 20, "t/#", QoS::ExactlyOnce);
    builder.spec(subscriber).conduct.ack_ms.max = builder.ms(0, 60);
    builder.work(subscriber, (300, 3_800), (20, 300), OpWeights { takeover: 1, ..NOTHING }, &[]);
    if builder.rng.chance(1, 2) {
        // A second client with the same client identifier.
        let other = builder.durable("subscriber");
        builder.scenario.clients[other.index()].version =
            builder.scenario.clients[subscriber.index()].version;
        builder.spec(other).connect_at = None;
        for _ in 0..3 {
            let (first, second) = (builder.ms(400, 3_500), builder.ms(400, 3_500));
            builder.connect(first, other);
            builder.connect(second, subscriber);
        }
    }
    if builder.rng.chance(1, 3) {
        builder.crash_between(500, 3_500);
    }
    builder.ends(4_500)
}

/// Publishes of QoS 1 and 2, `times` as often as anything else.
fn many(times: u16) -> OpWeights {
    OpWeights { publish_qos1: times, publish_qos2: times, ..NOTHING }
}
