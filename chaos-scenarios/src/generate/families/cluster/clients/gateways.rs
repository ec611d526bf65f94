//! The node that a client is connected to dies, and the client continues its session on another
//! node.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use broker_core::ids::NodeId;
use sim::history::QoS;
use sim::scenario::Scenario;

pub(in crate::generate::families::cluster) const PUBLISHER: ScenarioFamily = ScenarioFamily::new(
    "publisher-gateway-dies",
    "a publish that is resent through another gateway is lost or duplicated",
    publisher,
)
.reported_in("vernemq#2552, bifromq#281");

pub(in crate::generate::families::cluster) const SUBSCRIBER: ScenarioFamily = ScenarioFamily::new(
    "subscriber-gateway-dies",
    "a session resumed on another node resends completed messages or loses pending ones",
    subscriber,
)
.reported_in("vernemq#1744, mosquitto#3275");

fn publisher(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("publisher-gateway-dies", seed);
    for name in ["one", "two"] {
        let publisher =
            builder.durable_publisher(name, (200, 8_000), (2, 40), RELIABLE, &["t/a", "t/b", "t/c"]);
        let home = builder.any_node();
        builder.prefer_node(publisher, home);
        builder.spec(publisher).conduct.rising_ids = name == "one";
        inject_fault(&mut builder, home);
    }
    for name in ["clean", "durable"] {
        let subscriber = if name == "clean" { builder.clean(name) } else { builder.durable(name) };
        builder.subscribe(50, subscriber, "t/#", QoS::ExactlyOnce);
    }
    builder.maybe_slow_disk();
    builder.ends(9_000)
}

fn subscriber(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("subscriber-gateway-dies", seed);
    builder.durable_publisher("publisher", (200, 8_000), (5, 60), RELIABLE, &["t/a", "t/b", "t/c"]);
    for name in ["one", "two"] {
        let subscriber = builder.durable_subscriber(name, 50, "t/#", QoS::ExactlyOnce);
        builder.spec(subscriber).conduct.ack_ms.max = builder.ms(0, 300);
        builder.spec(subscriber).conduct.answers_in_order = builder.rng.chance(1, 2);
        builder.spec(subscriber).receive_max = *builder.rng.pick(&[None, Some(3), Some(20)]);
        let home = builder.any_node();
        builder.prefer_node(subscriber, home);
        inject_fault(&mut builder, home);
    }
    builder.ends(9_000)
}

/// One to three crashes of a node.
fn inject_fault(builder: &mut ScenarioBuilder, node: NodeId) {
    for _ in 0..builder.ms(1, 3) {
        let at_ms = builder.ms(500, 7_000);
        builder.crash(node, at_ms);
    }
}
