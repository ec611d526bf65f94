//! A follower applies entries seconds after they came, because its disk is slow. Then it may become the leader.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "slow-follower-apply",
    "a follower with a slow disk loses shard time, so messages expire late once it leads",
    make,
);

const TOPICS: [&str; 6] = ["t/a", "t/b", "t/c", "t/d", "t/e", "t/f"];

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[4, 8]);
    let order = builder.shuffled_nodes();
    let (slow, lost) = (order[0], order[1]);
    builder.read_shard_time(&TOPICS, 200, 12_000);
    builder.durable_subscriber("subscriber", 50, "t/#", QoS::AtLeastOnce);
    let publisher = builder.durable("publisher");
    builder.prefer_node(publisher, lost);
    builder.work(publisher, (1_500, 2_400), (5, 20), RELIABLE, &TOPICS);
    let extra_ms = builder.ms(3_000, 6_000);
    builder.fault(2_000, 2_400, FaultKind::SlowSync { node: slow, extra_ms });
    builder.fault(2_400, 13_000, FaultKind::PowerLoss { node: lost });
    // Keeps the third node down meanwhile, or it would start the election before the slow follower.
    let back_ms = 2_000 + extra_ms + builder.ms(0, 1_000);
    builder.fault(2_400, back_ms, FaultKind::Kill { node: order[2] });
    builder.ends(14_000)
}
