//! The replicas of one log have fast and slow disks, and power fails between a write and its sync.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, RandomRange, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "unequal-disks",
    "a commit counts replicas that have not synced the entry, and a power loss then loses it",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("unequal-disks", seed);
    let disks = [(100, 500), (100, 500), (10_000, 40_000), (30_000, 120_000)];
    for index in 0..builder.nodes.len() {
        let (min, max) = *builder.rng.pick(&disks);
        builder.scenario.topology.nodes[index].sync_us = RandomRange { min, max };
    }
    for name in ["one", "two", "three"] {
        builder.durable_publisher(name, (200, 12_000), (5, 100), RELIABLE, &["t/a", "t/b", "t/c", "t/d"]);
    }
    // Clients cannot notice that a replica lost an already delivered message. So these two subscribers stay
    // offline until all faults have ended.
    for name in ["four", "five"] {
        let sleeper = builder.durable_subscriber(name, 50, "t/#", QoS::ExactlyOnce);
        builder.away(sleeper, 700, 12_500);
    }
    let mut at_ms = builder.ms(1_000, 2_000);
    while at_ms < 11_000 {
        at_ms = power_loss_round(&mut builder, at_ms);
    }
    builder.ends(13_000)
}

/// A leader loses power and stays down. Other nodes lose power at about the same time, but restart soon and
/// elect another leader. Returns the earliest time for the next round.
fn power_loss_round(builder: &mut ScenarioBuilder, at_ms: u64) -> u64 {
    let shard = builder.any_shard();
    let otherwise = builder.any_node();
    let away_ms = builder.ms(1_500, 4_000);
    builder.fault(at_ms, at_ms + away_ms, FaultKind::CrashLeader { shard, otherwise, power: true });
    let nodes = builder.nodes.clone();
    let spread_ms = *builder.rng.pick(&[1, 15, 60]);
    let affected = builder.rng.between(1, nodes.len() as u64);
    let order = builder.shuffled_nodes();
    for node in order.into_iter().take(usize::try_from(affected).expect("few nodes")) {
        let from_ms = at_ms + builder.rng.below(spread_ms);
        let until_ms = from_ms + builder.ms(5, 300);
        builder.fault(from_ms, until_ms, FaultKind::PowerLoss { node });
    }
    if builder.rng.chance(1, 2) {
        // Some nodes lose power again while they vote.
        for _ in 0..builder.ms(1, 4) {
            let (node, from_ms) = (builder.any_node(), at_ms + builder.ms(600, 2_500));
            let until_ms = from_ms + builder.ms(5, 100);
            builder.fault(from_ms, until_ms, FaultKind::PowerLoss { node });
        }
    }
    at_ms + away_ms + builder.ms(500, 2_500)
}

pub(super) const IN_A_SYNC: ScenarioFamily = ScenarioFamily::new(
    "power-fails-in-a-sync",
    "a message is acknowledged while two of three replicas are still syncing it, and a power loss then loses it",
    in_a_sync,
)
.of_one_version();

/// The duration of a sync on the slow disks.
const SYNC_MS: u64 = 100;
/// The time from one power loss to the next.
const ROUND_MS: u64 = 7_000;
const ROUNDS: u64 = 3;

fn in_a_sync(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(IN_A_SYNC.name, seed, &[1, 2]);
    let fast = builder.any_node();
    for node in builder.scenario.topology.nodes.iter_mut().filter(|node| node.node != fast) {
        node.sync_us = RandomRange { min: SYNC_MS * 950, max: SYNC_MS * 1_050 };
    }
    let end_ms = 3_000 + ROUNDS * ROUND_MS;
    let sleeper = builder.durable_subscriber("sleeper", 50, "t/#", QoS::AtLeastOnce);
    builder.away(sleeper, 2_000, end_ms - 1_000);
    let publisher = builder.durable("publisher");
    for round in 0..ROUNDS {
        // Each round begins with idle disks. Its first message starts a sync, and the others wait for it.
        let at_ms = 3_000 + round * ROUND_MS;
        for number in 0..3 {
            builder.publish(at_ms + number * SYNC_MS / 5, publisher, "t/a", QoS::AtLeastOnce);
        }
        let fails_ms = at_ms + builder.ms(SYNC_MS / 2, 2 * SYNC_MS);
        for node in builder.nodes.clone() {
            // The slow nodes elect a leader without the node that has all entries.
            let lasts_ms = if node == fast { 4_000 } else { 100 };
            builder.fault(fails_ms, fails_ms + lasts_ms, FaultKind::PowerLoss { node });
        }
    }
    builder.ends(end_ms)
}
