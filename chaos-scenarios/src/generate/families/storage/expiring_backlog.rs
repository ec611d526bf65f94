//! A backlog expires behind messages without an expiry, and later messages need its room in the queue.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::ScenarioBuilder;
use sim::scenario::{PublishSpec, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "expiring-backlog",
    "expired messages keep a queue full, or their removal drops an unexpired or in-flight message",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new(FAMILY.name, seed);
    let limit = *builder.rng.pick(&[8, 30, 60]);
    builder.scenario.topology.nodes[0].limits.queue_messages_max = limit;
    let sensor = builder.durable_v5("sensor");
    let (logger, viewer) = (builder.durable_v5("logger"), builder.durable_v5("viewer"));
    for subscriber in [logger, viewer] {
        let qos = builder.reliable();
        builder.subscribe(50, subscriber, "lab/#", qos);
    }
    builder.away(logger, 500, 12_000);
    // The viewer leaves with deliveries in flight, and returns when they have expired.
    builder.spec(viewer).conduct.ack_ms.max = 2_000;
    let (gone_ms, back_ms) = (builder.ms(3_000, 5_000), builder.ms(5_500, 8_000));
    builder.away(viewer, gone_ms, back_ms);
    for number in 0..u64::from(limit) {
        let (qos, expiry_s) = (builder.reliable(), builder.rng.chance(7, 8).then_some(1));
        let payload_bytes = Some(*builder.rng.pick(&[20, 200]));
        let publish = PublishSpec { expiry_s, payload_bytes, ..PublishSpec::new("lab/heat", qos) };
        builder.publish_spec(3_000 + 5 * number, sensor, publish);
        if number.is_multiple_of(2) {
            builder.publish(11_000 + 5 * number, sensor, "lab/heat", qos);
        }
    }
    if builder.rng.chance(1, 2) {
        builder.crash_between(3_000, 6_000);
    }
    builder.ends(12_500)
}
