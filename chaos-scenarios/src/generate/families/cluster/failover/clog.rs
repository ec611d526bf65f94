//! The links of one node after another are stalled (clogged), and then released in another order. The delayed
//! frames arrive in a burst.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "swizzle-clog",
    "delayed peer frames arrive in a burst and are applied although they are stale",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("swizzle-clog", seed);
    for name in ["one", "two"] {
        builder.durable_publisher(name, (200, 8_000), (10, 80), RELIABLE, &["t/a", "t/b", "t/c"]);
        builder.durable_subscriber(&format!("of {name}"), 50, "t/#", QoS::ExactlyOnce);
    }
    for _ in 0..builder.ms(1, 3) {
        let order = builder.shuffled_nodes();
        let count = builder.rng.between(1, order.len() as u64);
        let first_ms = builder.ms(800, 5_000);
        for node in order.into_iter().take(usize::try_from(count).expect("a small number")) {
            let from_ms = first_ms + builder.ms(0, 1_000);
            let until_ms = from_ms + builder.ms(100, 3_500);
            builder.fault(from_ms, until_ms, FaultKind::Clog { node });
        }
    }
    builder.ends(9_000)
}
