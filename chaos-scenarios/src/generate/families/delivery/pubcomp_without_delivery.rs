//! Two hundred QoS 2 messages are completed, and all of them must be delivered.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::ScenarioBuilder;
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "pubcomp-without-delivery",
    "every publish is completed with PUBCOMP, and not every message is delivered",
    make,
)
.reported_in("vernemq#496");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("pubcomp-without-delivery", seed);
    let publisher = builder.durable("publisher");
    let subscriber = builder.durable_v5("subscriber");
    let receive_max = builder.ms(1, 20);
    builder.spec(subscriber).receive_max = u16::try_from(receive_max).ok();
    builder.spec(publisher).conduct.inflight_max = 20;
    builder.spec(publisher).conduct.rising_ids = builder.rng.chance(1, 2);
    builder.subscribe(20, subscriber, "t", QoS::ExactlyOnce);
    for number in 0..200 {
        builder.publish(200 + number * 10, publisher, "t", QoS::ExactlyOnce);
    }
    for _ in 0..builder.ms(0, 3) {
        builder.crash_between(300, 2_500);
    }
    let at_ms = builder.ms(300, 2_500);
    builder.fault(at_ms, at_ms, FaultKind::Reset { client: subscriber });
    builder.ends(4_000)
}
