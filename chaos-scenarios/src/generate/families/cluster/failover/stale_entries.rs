//! A follower receives entries seconds after they were written, and then becomes the leader.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use broker_core::ids::NodeId;
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const AFTER_PAUSE: ScenarioFamily = ScenarioFamily::new(
    "resumed-follower",
    "a follower takes shard time from entries that waited in its socket during a pause, and messages expire late",
    after_pause,
)
.of_one_version();

pub(in crate::generate::families::cluster) const AFTER_PARTITION: ScenarioFamily = ScenarioFamily::new(
    "rejoined-follower",
    "a follower takes shard time from the entries that it missed in an idle shard, and messages expire late",
    after_absence,
)
.of_one_version();

const TOPICS: [&str; 6] = ["t/a", "t/b", "t/c", "t/d", "t/e", "t/f"];
/// When the follower stops receiving.
const ABSENT_MS: u64 = 2_000;
/// When the readers check how much shard time has passed.
const READ_MS: u64 = 14_000;

/// Writes entries until `until_ms`. Returns the follower, the publisher's node, and the third node.
fn write_entries(builder: &mut ScenarioBuilder, until_ms: u64) -> [NodeId; 3] {
    let order = builder.shuffled_nodes();
    builder.read_shard_time(&TOPICS, 200, READ_MS);
    let subscriber = builder.durable_subscriber("subscriber", 50, "t/#", QoS::AtLeastOnce);
    let publisher = builder.durable("publisher");
    for client in [subscriber, publisher] {
        builder.prefer_node(client, order[1]);
    }
    builder.work(publisher, (1_500, until_ms), (5, 20), RELIABLE, &TOPICS);
    [order[0], order[1], order[2]]
}

fn after_pause(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(AFTER_PAUSE.name, seed, &[4, 8]);
    let lost_ms = ABSENT_MS + builder.ms(200, 1_800);
    let [follower, lost, third] = write_entries(&mut builder, lost_ms);
    let resumed_ms = lost_ms + builder.ms(3_000, 6_000);
    builder.fault(ABSENT_MS, resumed_ms, FaultKind::Pause { node: follower });
    builder.fault(lost_ms, READ_MS + 1_000, FaultKind::Kill { node: lost });
    // Keeps the third node down meanwhile, or it would start the election before the paused follower.
    let back_ms = resumed_ms + builder.ms(0, 1_000);
    builder.fault(lost_ms, back_ms, FaultKind::Kill { node: third });
    builder.ends(READ_MS + 2_000)
}

fn after_absence(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(AFTER_PARTITION.name, seed, &[4, 8]);
    let [follower, lost, _] = write_entries(&mut builder, ABSENT_MS + 500);
    let healed_ms = builder.ms(7_000, 9_000);
    let absences = [FaultKind::Isolate { node: follower }, FaultKind::Kill { node: follower }];
    let absence = builder.rng.pick(&absences).clone();
    builder.fault(ABSENT_MS, healed_ms, absence);
    builder.fault(healed_ms + 2_500, READ_MS + 1_000, FaultKind::Kill { node: lost });
    builder.ends(READ_MS + 2_000)
}
