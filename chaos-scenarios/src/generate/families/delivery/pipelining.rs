//! Clients pipeline SUBSCRIBE, PUBLISH to the same topic, and UNSUBSCRIBE, without waiting for answers.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{ScenarioBuilder, subscribe_to};
use sim::history::QoS;
use sim::scenario::Scenario;

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "pipelined-packets",
    "a client misses its own publish that is pipelined after its SUBSCRIBE or before its UNSUBSCRIBE",
    make,
)
.reported_in("rmqtt's and mosquitto's own test suites");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("pipelined-packets", seed);
    for name in ["one", "two", "three"] {
        let client = if builder.rng.chance(2, 3) { builder.clean(name) } else { builder.durable(name) };
        let mut at_ms = builder.ms(2_500, 3_500);
        for round in 0..6 {
            let topic = format!("{name}/{round}");
            let qos = builder.any_qos();
            if builder.rng.chance(1, 2) {
                builder.publish(at_ms, client, &format!("{name}/before"), QoS::AtLeastOnce);
            }
            builder.at(at_ms, client, subscribe_to(&topic, qos));
            for _ in 0..builder.rng.between(1, 3) {
                let qos = builder.any_qos();
                builder.publish(at_ms, client, &topic, qos);
            }
            if builder.rng.chance(1, 2) {
                builder.unsubscribe(at_ms, client, &topic);
            }
            at_ms += builder.ms(50, 600);
        }
    }
    builder.ends(8_000)
}
