//! What a replica has read from its disk shows only when it leads. So all nodes start again, and clients then
//! ask for what was there before.

use crate::generator::cluster;
use crate::stories::Story;
use crate::stories::plot::{Plot, RELIABLE};
use sim::history::Qos;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::stories::cluster) const SNAPSHOT: Story = Story::new(
    "sessions-from-a-snapshot",
    "a session that only snapshots hold has lost its owner, or what it was sent",
    "ours",
    snapshot,
);

pub(in crate::stories::cluster) const LOG: Story = Story::new(
    "replaced-entries",
    "entries that a later leader has replaced are back after a restart, in the place of acknowledged ones",
    "ours",
    log,
);

const TOPICS: [&str; 4] = ["t/a", "t/b", "t/c", "t/d"];

fn snapshot(seed: u64) -> Scenario {
    let mut plot = Plot::on_three_nodes(SNAPSHOT.name, seed, &[1, 2]);
    for node in &mut plot.scenario.topology.nodes {
        node.snapshot_log_bytes = 2 << 10;
    }
    // These messages fill the log, so that snapshots take the place of all that the owner has done.
    let publisher = plot.durable("publisher");
    plot.work(publisher, (200, 4_000), (10, 40), RELIABLE, &TOPICS);
    let owner = plot.durable_v5("door");
    let qos = plot.reliable();
    plot.subscribe(50, owner, "t/#", qos);
    plot.fault(600, 1_100, FaultKind::NoAck { client: owner });
    plot.away(owner, 1_000, 11_000);
    all_lose_power(&mut plot, 4_000);
    let stranger = plot.durable("door");
    plot.spec(stranger).connect_at = None;
    plot.fault(0, 12_000, FaultKind::Stranger { client: stranger });
    let at_ms = plot.ms(8_000, 10_000);
    plot.connect(at_ms, stranger);
    plot.ends(12_000)
}

fn log(seed: u64) -> Scenario {
    let mut plot = Plot::on_three_nodes(LOG.name, seed, &[4, 8]);
    // A snapshot would remove the replaced entries from the disk.
    for node in &mut plot.scenario.topology.nodes {
        node.snapshot_log_bytes = 16 << 20;
    }
    let sleeper = plot.durable("sleeper");
    plot.subscribe(50, sleeper, "t/#", Qos::ExactlyOnce);
    plot.away(sleeper, 700, 16_000);
    // A node that is cut off goes on writing what its own client publishes.
    let mut at_ms = 1_000;
    for (place, node) in cluster::shuffled(&mut plot.rng, &plot.nodes).into_iter().enumerate() {
        let publisher = plot.durable(&format!("publisher{node}"));
        plot.at_home(publisher, node);
        plot.work(publisher, (200, 10_000), (30, 150), RELIABLE, &TOPICS);
        if place < 2 {
            let until_ms = at_ms + plot.ms(2_000, 2_800);
            plot.fault(at_ms, until_ms, FaultKind::Isolate { node });
            at_ms = until_ms + plot.ms(1_000, 2_000);
        }
    }
    all_lose_power(&mut plot, 11_000);
    plot.ends(17_000)
}

fn all_lose_power(plot: &mut Plot, at_ms: u64) {
    for (from_ms, until_ms, kind) in cluster::blackout(&mut plot.rng, &plot.nodes, at_ms) {
        plot.fault(from_ms, until_ms, kind);
    }
}
