//! The network is partitioned in various topologies, and heals.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "partial-partitions",
    "nodes disagree on reachability under partitions, bridges, rings and one-way links, and violate an invariant",
    make,
)
.reported_in("emqx PR#17269, emqx PR#14248");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("partial-partitions", seed);
    for name in ["one", "two"] {
        builder.durable_publisher(name, (200, 8_000), (10, 80), RELIABLE, &["t/a", "t/b", "t/c"]);
    }
    for name in ["three", "four", "five"] {
        let subscriber = if builder.rng.chance(1, 3) { builder.clean(name) } else { builder.durable(name) };
        let qos = builder.reliable();
        builder.subscribe(50, subscriber, "t/#", qos);
    }
    for _ in 0..builder.ms(1, 3) {
        let kind = match builder.rng.chance(1, 5) {
            true => {
                let order = builder.shuffled_nodes();
                FaultKind::Flap { a: order[0], b: order[1], period_ms: builder.ms(50, 2_000) }
            }
            false => builder.any_partition(),
        };
        let at_ms = builder.ms(800, 6_000);
        let lasts_ms = *builder.rng.pick(&[300, 1_500, 4_000, 6_000]);
        builder.fault(at_ms, at_ms + lasts_ms, kind);
    }
    builder.ends(9_000)
}
