//! A replica's recovered state is observable only when it leads. So all nodes restart, and clients then read
//! the earlier state.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const SNAPSHOT: ScenarioFamily = ScenarioFamily::new(
    "sessions-from-a-snapshot",
    "a session restored from a snapshot has lost its owner or its delivery state",
    snapshot,
);

pub(in crate::generate::families::cluster) const LOG: ScenarioFamily = ScenarioFamily::new(
    "replaced-entries",
    "log entries that a later leader overwrote reappear after a restart and displace acknowledged ones",
    log,
);

const TOPICS: [&str; 4] = ["t/a", "t/b", "t/c", "t/d"];

fn snapshot(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(SNAPSHOT.name, seed, &[1, 2]);
    for node in &mut builder.scenario.topology.nodes {
        node.snapshot_log_bytes = 2 << 10;
    }
    // These messages fill the log, so that snapshots replace all entries of the session.
    builder.durable_publisher("publisher", (200, 4_000), (10, 40), RELIABLE, &TOPICS);
    let owner = builder.durable_v5("door");
    let qos = builder.reliable();
    builder.subscribe(50, owner, "t/#", qos);
    builder.fault(600, 1_100, FaultKind::NoAck { client: owner });
    builder.away(owner, 1_000, 11_000);
    builder.blackout(4_000);
    let stranger = builder.durable("door");
    builder.spec(stranger).connect_at = None;
    builder.fault(0, 12_000, FaultKind::Stranger { client: stranger });
    let at_ms = builder.ms(8_000, 10_000);
    builder.connect(at_ms, stranger);
    builder.ends(12_000)
}

fn log(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(LOG.name, seed, &[4, 8]);
    // Avoid snapshots, which would remove the overwritten log entries from the disk.
    for node in &mut builder.scenario.topology.nodes {
        node.snapshot_log_bytes = 16 << 20;
    }
    let sleeper = builder.durable_subscriber("sleeper", 50, "t/#", QoS::ExactlyOnce);
    builder.away(sleeper, 700, 16_000);
    // An isolated node keeps appending its own client's publishes.
    let mut at_ms = 1_000;
    for (index, node) in builder.shuffled_nodes().into_iter().enumerate() {
        let publisher = builder.durable(&format!("publisher{node}"));
        builder.prefer_node(publisher, node);
        builder.work(publisher, (200, 10_000), (30, 150), RELIABLE, &TOPICS);
        if index < 2 {
            let until_ms = at_ms + builder.ms(2_000, 2_800);
            builder.fault(at_ms, until_ms, FaultKind::Isolate { node });
            at_ms = until_ms + builder.ms(1_000, 2_000);
        }
    }
    builder.blackout(11_000);
    builder.ends(17_000)
}
