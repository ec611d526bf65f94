//! The disk of one member hangs or is very slow until the end of the workload. The member may then restart.
//! In some seeds the disk stays below the threshold of a stall, for long enough that leadership moves anyway.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use broker_core::internal::base::rng::mix;
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "stalled-disk",
    "a member with a hung disk keeps leading, and stalls the clients of the healthy members",
    make,
);

const TOPICS: [&str; 4] = ["t/a", "t/b", "t/c", "t/d"];
const END_MS: u64 = 12_000;
const SLOW_END_MS: u64 = 20_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[2, 4]);
    builder.durable_subscriber("subscriber", 50, "t/#", QoS::ExactlyOnce);
    let publisher = builder.durable_publisher("publisher", (2_000, END_MS), (100, 300), RELIABLE, &TOPICS);
    let (node, from_ms) = (builder.any_node(), builder.ms(3_000, 4_000));
    if mix(seed).is_multiple_of(4) {
        let extra_ms = builder.ms(300, 450);
        builder.fault(from_ms, SLOW_END_MS, FaultKind::SlowSync { node, extra_ms });
        builder.work(publisher, (END_MS, SLOW_END_MS), (100, 300), RELIABLE, &TOPICS);
        return builder.ends(SLOW_END_MS + 2 * extra_ms);
    }
    let extra_ms = if builder.rng.chance(1, 2) { END_MS - from_ms } else { builder.ms(1_500, 3_000) };
    builder.fault(from_ms, END_MS, FaultKind::SlowSync { node, extra_ms });
    for (number, at_ms) in
        [from_ms + 50, from_ms + 100, from_ms + 150, END_MS - 1_500].into_iter().enumerate()
    {
        let newcomer = builder.durable(&format!("newcomer{number}"));
        builder.first_connect(at_ms, newcomer);
    }
    // The other members learn of the recovery only over a new link.
    if builder.rng.chance(3, 4) {
        builder.fault(END_MS + 100, END_MS + 600, FaultKind::Kill { node });
    }
    // A sync that begins just before the fault ends keeps its delay, and a snapshot needs two syncs.
    builder.ends(END_MS + 2 * extra_ms)
}
