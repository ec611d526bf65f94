//! The wall clocks of the nodes are wrong, each in its own way. They are corrected one after the
//! other, and then all nodes lose power.

use crate::generator::cluster;
use crate::stories::Story;
use crate::stories::plot::Plot;
use sim::history::Qos;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::stories::cluster) const STORY: Story = Story::new(
    "clocks-apart",
    "whoever leads after a loss of power goes by a clock that was never that of the shard, and everything expires",
    "ours",
    make,
);

const MONTH_MS: u64 = 30 * 86_400_000;

/// Longer than anything in the story takes.
const LASTS_S: u32 = 90;

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::in_cluster("clocks-apart", seed);
    for place in 0..plot.nodes.len() {
        let months = plot.rng.below(3);
        plot.scenario.topology.nodes[place].wall_ms -= months * MONTH_MS;
        if months > 0 && plot.rng.chance(3, 4) {
            let (node, at_ms) = (plot.nodes[place], plot.ms(500, 4_000));
            let by_ms = i64::try_from(months * MONTH_MS).expect("two months at most");
            plot.fault(at_ms, at_ms, FaultKind::WallJump { node, by_ms });
        }
    }
    for name in ["one", "two", "three", "four"] {
        let client = plot.durable_v5(name);
        plot.spec(client).session_expiry_s = LASTS_S;
        plot.subscribe(50, client, "will/+", Qos::AtLeastOnce);
        let qos = plot.reliable();
        plot.will(client, &format!("will/{name}"), qos, LASTS_S);
        if plot.rng.chance(1, 2) {
            let (gone_ms, back_ms) = (plot.ms(500, 9_500), plot.ms(16_000, 18_000));
            plot.away(client, gone_ms, back_ms);
        }
    }
    let nodes = plot.nodes.clone();
    for (from_ms, until_ms, kind) in cluster::blackout(&mut plot.rng, &nodes, 10_500) {
        plot.fault(from_ms, until_ms, kind);
    }
    plot.ends(20_000)
}
