//! The wall clock is wrong when the node starts, and is corrected while the node runs. Then the
//! node is down for a moment.

use super::ScenarioFamily;
use super::builder::ScenarioBuilder;
use sim::history::QoS;
use sim::scenario::{FaultKind, PublishSpec, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "clock-correction",
    "a correction of the wall clock makes sessions or messages expire early",
    make,
)
.reported_in("mosquitto#3238, mosquitto#3405, mosquitto#2205");

/// A month: a typical clock error of a device without a battery after a power cut.
const MONTH_MS: i64 = 30 * 86_400_000;

/// The expiry interval of sessions and messages, and the will delay. None may elapse during the run.
const LASTS_S: u32 = 60;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("clock-correction", seed);
    builder.durable_subscriber("watcher", 20, "#", QoS::ExactlyOnce);
    let publisher = builder.durable_v5("publisher");
    for topic in ["kept/a", "kept/b", "kept/c"] {
        let (at_ms, qos) = (builder.ms(100, 8_000), builder.reliable());
        let spec = PublishSpec { expiry_s: Some(LASTS_S), ..PublishSpec::new(topic, qos).retained() };
        builder.publish_spec(at_ms, publisher, spec);
    }
    for name in ["one", "two", "three"] {
        let client = builder.durable_v5(name);
        builder.spec(client).session_expiry_s = LASTS_S;
        let qos = builder.reliable();
        builder.will(client, &format!("will/{name}"), qos, LASTS_S);
        builder.subscribe(50, client, "kept/+", QoS::AtLeastOnce);
        // Some clients leave before the outage, and the outage disconnects the others.
        if builder.rng.chance(1, 2) {
            let (gone_ms, back_ms) = (builder.ms(500, 9_500), builder.ms(13_000, 14_000));
            builder.away(client, gone_ms, back_ms);
        }
    }
    let by_ms = *builder.rng.pick(&[MONTH_MS, MONTH_MS, -MONTH_MS]);
    for (from_ms, by_ms) in steps(&mut builder, by_ms) {
        let node = builder.any_node();
        builder.fault(from_ms, from_ms, FaultKind::WallJump { node, by_ms });
    }
    let node = builder.any_node();
    let outage = match builder.rng.below(3) {
        0 => FaultKind::Stop { node },
        1 => FaultKind::Kill { node },
        _ => FaultKind::PowerLoss { node },
    };
    builder.fault(10_000, 12_000, outage);
    builder.durable_subscriber("late", 14_500, "kept/+", QoS::AtLeastOnce);
    builder.ends(16_000)
}

/// Corrects the clock in one step, or overshoots and then steps back.
fn steps(builder: &mut ScenarioBuilder, by_ms: i64) -> Vec<(u64, i64)> {
    let first_ms = builder.ms(200, 2_000);
    if builder.rng.chance(2, 3) {
        return vec![(first_ms, by_ms)];
    }
    let too_far_ms = i64::try_from(builder.ms(1_000, 3_600_000)).expect("an hour at most");
    vec![(first_ms, by_ms + too_far_ms), (first_ms + 1_500, -too_far_ms)]
}
