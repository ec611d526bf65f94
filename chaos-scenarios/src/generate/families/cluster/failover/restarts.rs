//! Every node is restarted in turn, under traffic.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "rolling-restart",
    "restarting one node disconnects other nodes' clients, loses or reorders messages, or leaves leadership unbalanced",
    make,
)
.reported_in("bifromq#55, bifromq#61");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("rolling-restart", seed);
    let nodes = builder.nodes.clone();
    let order = builder.shuffled_nodes();
    let (each_ms, down_ms) = (builder.ms(1_500, 4_000), builder.ms(100, 1_500));
    let end_ms = 1_500 + each_ms * nodes.len() as u64;
    for name in ["one", "two"] {
        builder.durable_publisher(name, (200, end_ms), (10, 100), RELIABLE, &["t/a", "t/b", "t/c"]);
    }
    for name in ["three", "four"] {
        let subscriber = builder.durable_subscriber(name, 50, "t/#", QoS::ExactlyOnce);
        builder.will(subscriber, "t/will", QoS::AtLeastOnce, 0);
    }
    let passing = builder.clean("passing");
    builder.subscribe(50, passing, "t/#", QoS::AtLeastOnce);
    // Wait until each node leads its preferred shards again.
    builder.scenario.phases.until_led = true;
    let orderly = builder.rng.chance(2, 3);
    for (index, node) in order.into_iter().enumerate() {
        let from_ms = 1_000 + each_ms * index as u64;
        let kind = if orderly { FaultKind::Stop { node } } else { FaultKind::Kill { node } };
        builder.fault(from_ms, from_ms + down_ms, kind);
    }
    builder.ends(end_ms + 1_000)
}
