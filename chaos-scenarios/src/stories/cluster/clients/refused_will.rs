//! Clients with a will connect to a node that has just lost its quorum, and are refused.

use crate::stories::Story;
use crate::stories::plot::Plot;
use sim::history::Qos;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::stories::cluster) const STORY: Story = Story::new(
    "refused-will",
    "a CONNECT is refused for lack of a quorum, commits later, and its will is published",
    "ours",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::on_three_nodes(STORY.name, seed, &[1, 4]);
    let watcher = plot.durable("watcher");
    plot.subscribe(20, watcher, "will/+", Qos::ExactlyOnce);
    let survivor = plot.any_node();
    let (from_ms, lasts_ms) = (plot.ms(2_000, 3_000), plot.ms(10_500, 12_000));
    for node in plot.nodes.clone().into_iter().filter(|node| *node != survivor) {
        let kind = if plot.rng.chance(1, 2) { FaultKind::Pause { node } } else { FaultKind::Kill { node } };
        plot.fault(from_ms, from_ms + lasts_ms, kind);
    }
    for number in 0..8 {
        let name = format!("sensor{number}");
        let client = if plot.rng.chance(1, 2) { plot.durable(&name) } else { plot.clean(&name) };
        let qos = plot.reliable();
        plot.will(client, &format!("will/{name}"), qos, 0);
        plot.spec(client).connect_at = None;
        // The client waits for the refusal.
        plot.spec(client).conduct.patience_ms = 30_000;
        plot.spec(client).keep_alive_s = 0;
        // Some attaches are in flight when the quorum is lost.
        let spread_ms = *plot.rng.pick(&[30, 600]);
        let at_ms = from_ms - 30 + plot.ms(0, spread_ms);
        plot.connect_to(at_ms, client, survivor);
    }
    plot.ends(from_ms + lasts_ms + 4_000)
}
