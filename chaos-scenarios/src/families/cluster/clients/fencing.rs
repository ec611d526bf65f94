//! Sessions are taken over while their old gateway cannot reach the leader of their shard. The old
//! connections stay open, and their gateway still reaches the other shards.

use crate::families::ScenarioFamily;
use crate::families::builder::{SETTLED_MS, ScenarioBuilder};
use crate::generator::cluster;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "takeover-across-a-cut-link",
    "a gateway that misses a takeover serves the old connection beyond its lease",
    "ours",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[4, 8]);
    let order = cluster::shuffled(&mut builder.rng, &builder.nodes);
    let (old, unreachable, new) = (order[0], order[1], order[2]);
    let end_ms = SETTLED_MS + 16_000;
    builder.fault(SETTLED_MS, end_ms, FaultKind::PeerBlock { from: old, to: unreachable });
    builder.fault(SETTLED_MS, end_ms, FaultKind::PeerBlock { from: unreachable, to: old });
    for number in 0..8 {
        let client = builder.clean(&format!("sensor{number}"));
        builder.prefer_node(client, old);
        builder.spec(client).keep_alive_s = 0;
        let rival = builder.clean(&format!("sensor{number}"));
        builder.spec(rival).connect_at = None;
        builder.spec(rival).conduct.patience_ms = 5_000;
        builder.prefer_node(rival, new);
        let at_ms = SETTLED_MS + builder.ms(0, 2_000);
        builder.connect(at_ms, rival);
    }
    builder.ends(end_ms)
}
