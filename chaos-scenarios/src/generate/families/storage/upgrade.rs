//! A node starts on an older release, and then continues with the current one on the same data.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NODE, NOTHING, ScenarioBuilder};
use crate::generate::generator::cluster::upgrades;
use sim::history::QoS;
use sim::scenario::{OpWeights, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "upgrade",
    "a newer release misreads or loses data that an older release acknowledged",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("upgrade", seed);
    let weights =
        OpWeights { publish_qos0: 1, publish_qos1: 3, publish_qos2: 3, retain: 2, clear: 1, ..NOTHING };
    for name in ["one", "two"] {
        builder.durable_publisher(name, (100, 4_000), (5, 60), weights, &["t/a", "t/b", "t/c"]);
    }
    for name in ["three", "four"] {
        let subscriber = builder.durable(name);
        let qos = builder.reliable();
        builder.subscribe(20, subscriber, "t/#", qos);
        builder.spec(subscriber).conduct.ack_ms.max = builder.ms(0, 200);
    }
    for name in ["five", "six"] {
        let member = builder.durable_v5(name);
        let qos = builder.reliable();
        builder.subscribe(20, member, "$share/g/t/+", qos);
    }
    let at_ms = builder.ms(1_200, 2_500);
    // Messages are queued for this client while it is away, and its delayed will depends on its
    // return.
    let absent = builder.durable_subscriber("absent", 20, "t/#", QoS::ExactlyOnce);
    builder.will(absent, "t/will", QoS::AtLeastOnce, 2);
    let (gone_ms, back_ms) = (builder.ms(200, 1_200), builder.ms(2_500, 5_000));
    builder.away(absent, gone_ms, back_ms);
    let (down_ms, orderly) = (builder.ms(10, 800), builder.rng.chance(1, 2));
    builder.fault(at_ms, at_ms + down_ms, upgrades::upgrade(NODE, orderly));
    if builder.rng.chance(1, 2) {
        builder.crash_between(300, at_ms);
    }
    if builder.rng.chance(1, 2) {
        builder.crash_between(at_ms, 4_500);
    }
    // A client that connects last receives the retained messages.
    let last = builder.clean("last");
    builder.subscribe(5_200, last, "#", QoS::ExactlyOnce);
    builder.ends(5_500)
}
