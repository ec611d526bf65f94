//! A slow receiver with a small Receive Maximum comes back again and again to a long queue.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "bridge-resume",
    "a resumed session resends without end, forgets a PUBREL, or ignores Receive Maximum",
    make,
)
.reported_in("mosquitto#3275, mosquitto#2165, mosquitto#3002");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("bridge-resume", seed);
    builder.durable_publisher("publisher", (100, 2_000), (1, 10), RELIABLE, &["t/a", "t/b"]);
    let bridge = builder.durable_v5("bridge");
    builder.spec(bridge).receive_max = Some(*builder.rng.pick(&[1, 2, 3, 5, 10]));
    builder.spec(bridge).conduct.ack_ms.max = builder.ms(0, 30);
    builder.spec(bridge).conduct.answers_in_order = builder.rng.chance(1, 2);
    builder.subscribe(20, bridge, "t/#", QoS::ExactlyOnce);
    builder.away(bridge, 300, 1_500);
    for _ in 0..builder.ms(3, 12) {
        let at_ms = builder.ms(1_600, 4_500);
        builder.fault(at_ms, at_ms, FaultKind::Reset { client: bridge });
    }
    if builder.rng.chance(1, 2) {
        builder.crash_between(1_600, 4_500);
    }
    builder.ends(5_000)
}
