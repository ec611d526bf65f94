//! Bits flip on the disk while the node is down.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NODE, RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily =
    ScenarioFamily::new("bit-rot", "corruption in the middle of the log goes undetected", make).may_forget();

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("bit-rot", seed);
    builder.durable_publisher("publisher", (50, 2_500), (1, 15), RELIABLE, &["t/a", "t/b"]);
    let subscriber = builder.durable_subscriber("subscriber", 20, "t/#", QoS::ExactlyOnce);
    let (gone, back) = (builder.ms(200, 800), builder.ms(1_500, 2_500));
    builder.away(subscriber, gone, back);
    let from_ms = builder.ms(800, 1_500);
    let bits = u32::try_from(builder.ms(1, 40)).expect("a small number");
    builder.fault(from_ms, from_ms + 100, FaultKind::BitRot { node: NODE, bits });
    builder.ends(3_000)
}
