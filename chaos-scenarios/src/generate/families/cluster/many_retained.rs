//! More retained messages than one frame between nodes carries.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use broker_core::ids::ShardId;
use sim::history::QoS;
use sim::scenario::{FaultKind, OpWeights, PublishSpec, Scenario, Threshold};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "many-retained",
    "a subscriber receives only the first batch of many retained messages",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("many-retained", seed);
    builder.draw_shards(&[1, 2]);
    let writer = builder.durable("writer");
    let (mut retained, mut subscribed_ms) = (Vec::new(), Vec::new());
    for number in 0..builder.ms(70, 200) {
        let (at_ms, qos) = (builder.ms(50, 3_000), builder.any_qos());
        let spec = PublishSpec { retain: true, ..PublishSpec::new(&format!("m/{number}"), qos) };
        builder.publish_spec(at_ms, writer, spec.clone());
        retained.push(spec);
    }
    let weights = OpWeights { retain: 3, clear: 1, ..NOTHING };
    builder.durable_publisher("changer", (4_000, 7_000), (5, 50), weights, &["m/3", "m/14", "m/15", "m/92"]);
    for number in 0..3 {
        let reader = match builder.rng.chance(1, 2) {
            true => builder.durable(&format!("reader{number}")),
            false => builder.clean(&format!("reader{number}")),
        };
        let (at_ms, qos) = (builder.ms(4_000, 6_500), builder.any_qos());
        builder.first_connect(at_ms, reader);
        // A repeated SUBSCRIBE would allow a retained message after a live one.
        builder.spec(reader).conduct.resubscribes = seed.is_multiple_of(2);
        builder.subscribe(at_ms, reader, "m/+", qos);
        subscribed_ms.push(at_ms);
    }
    if builder.rng.chance(1, 2) {
        let (otherwise, at_ms) = (builder.any_node(), builder.ms(4_000, 6_500));
        let until_ms = at_ms + builder.ms(50, 2_000);
        builder.fault(at_ms, until_ms, FaultKind::CrashLeader { shard: ShardId(0), otherwise, power: false });
    }
    let last = builder.clean("last");
    builder.first_connect(7_500, last);
    builder.subscribe(7_500, last, "#", QoS::ExactlyOnce);
    if builder.rng.chance(1, 2) || seed % 2 == 1 {
        builder.lower(Threshold::RetainedBatchMessages, 16);
    }
    if seed % 2 == 1 {
        // Live messages reach the topics that a subscription's cursor has not reached.
        for at_ms in subscribed_ms.repeat(20) {
            let (spec, delay_ms) = (builder.rng.pick(&retained).clone(), builder.ms(0, 60));
            builder.publish_spec(at_ms + delay_ms, writer, PublishSpec { retain: false, ..spec });
        }
    }
    builder.ends(8_500)
}
