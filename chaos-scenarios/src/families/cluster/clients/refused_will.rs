//! Clients with a will connect to a node that has just lost its quorum, and are refused.

use crate::families::ScenarioFamily;
use crate::families::builder::ScenarioBuilder;
use sim::history::Qos;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "refused-will",
    "a CONNECT is refused for lack of a quorum, commits later, and its will is published",
    "ours",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[1, 4]);
    let watcher = builder.durable("watcher");
    builder.subscribe(20, watcher, "will/+", Qos::ExactlyOnce);
    let survivor = builder.any_node();
    let (from_ms, lasts_ms) = (builder.ms(2_000, 3_000), builder.ms(10_500, 12_000));
    for node in builder.nodes.clone().into_iter().filter(|node| *node != survivor) {
        let kind =
            if builder.rng.chance(1, 2) { FaultKind::Pause { node } } else { FaultKind::Kill { node } };
        builder.fault(from_ms, from_ms + lasts_ms, kind);
    }
    for number in 0..8 {
        let name = format!("sensor{number}");
        let client = if builder.rng.chance(1, 2) { builder.durable(&name) } else { builder.clean(&name) };
        let qos = builder.reliable();
        builder.will(client, &format!("will/{name}"), qos, 0);
        builder.spec(client).connect_at = None;
        // The client waits for the refusal.
        builder.spec(client).conduct.patience_ms = 30_000;
        builder.spec(client).keep_alive_s = 0;
        // Some attaches are in flight when the quorum is lost.
        let spread_ms = *builder.rng.pick(&[30, 600]);
        let at_ms = from_ms - 30 + builder.ms(0, spread_ms);
        builder.connect_to(at_ms, client, survivor);
    }
    builder.ends(from_ms + lasts_ms + 4_000)
}
