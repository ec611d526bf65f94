//! Sessions are taken over while their old gateway cannot reach the leader of their shard. The old
//! connections stay open, and their gateway still reaches the other shards.

use crate::generator::cluster;
use crate::stories::Story;
use crate::stories::plot::{CALM_MS, Plot};
use sim::scenario::{FaultKind, Scenario};

pub(in crate::stories::cluster) const STORY: Story = Story::new(
    "takeover-across-a-cut-link",
    "a gateway that is not told of a takeover serves the old connection beyond its lease",
    "ours",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::on_three_nodes(STORY.name, seed, &[4, 8]);
    let order = cluster::shuffled(&mut plot.rng, &plot.nodes);
    let (old, unreachable, new) = (order[0], order[1], order[2]);
    let end_ms = CALM_MS + 16_000;
    plot.fault(CALM_MS, end_ms, FaultKind::PeerBlock { from: old, to: unreachable });
    plot.fault(CALM_MS, end_ms, FaultKind::PeerBlock { from: unreachable, to: old });
    for number in 0..8 {
        let client = plot.clean(&format!("sensor{number}"));
        plot.at_home(client, old);
        plot.spec(client).keep_alive_s = 0;
        let rival = plot.clean(&format!("sensor{number}"));
        plot.spec(rival).connect_at = None;
        plot.spec(rival).conduct.patience_ms = 5_000;
        plot.at_home(rival, new);
        let at_ms = CALM_MS + plot.ms(0, 2_000);
        plot.connect(at_ms, rival);
    }
    plot.ends(end_ms)
}
