//! The members of a shared group are on different nodes. They disconnect, crash or unsubscribe with messages
//! in flight.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "cluster-shared",
    "a shared subscriber on a restarted node gets no messages, or two group members get the same one",
    make,
)
.reported_in("vernemq#595, emqx PR#9094, emqx PR#8527");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("cluster-shared", seed);
    builder.durable_publisher("publisher", (200, 7_000), (5, 60), RELIABLE, &["job/a", "job/b", "job/c"]);
    for (index, node) in builder.nodes.clone().into_iter().enumerate() {
        let name = format!("member{node}");
        let member = if builder.rng.chance(2, 3) { builder.durable_v5(&name) } else { builder.clean(&name) };
        builder.prefer_node(member, node);
        let qos = builder.reliable();
        builder.subscribe(50, member, "$share/g/job/+", qos);
        builder.spec(member).conduct.ack_ms.max = builder.ms(0, 150);
        builder.spec(member).receive_max = Some(10);
        let (from_ms, until_ms) = (builder.ms(800, 3_500), builder.ms(4_000, 7_000));
        // The first member always stays, so that the group does not disappear.
        match builder.rng.below(5) {
            _ if index == 0 => {}
            0 => builder.fault(from_ms, until_ms, FaultKind::NoAck { client: member }),
            1 => builder.away(member, from_ms, until_ms),
            2 => builder.unsubscribe(from_ms, member, "$share/g/job/+"),
            3 => {
                builder.connect_to(from_ms, member, builder.nodes[0]);
            }
            _ => builder.crash(node, from_ms),
        }
    }
    if builder.rng.chance(1, 2) {
        builder.crash_between(800, 6_000);
    }
    builder.ends(8_000)
}
