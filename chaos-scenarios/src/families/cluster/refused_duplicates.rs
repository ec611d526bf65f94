//! A gateway resends applied requests whose answers were lost, and the leader refuses the resends
//! under backpressure.

use crate::families::ScenarioFamily;
use crate::families::builder::{RELIABLE, ScenarioBuilder};
use broker_core::limits::GroupLimits;
use sim::history::Qos;
use sim::scenario::{FaultKind, Scenario, Span};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "refused-duplicates",
    "a leader under backpressure refuses resent requests and never asks for them again, so their publishers wait for ever",
    "ours",
    make,
)
.of_one_version();

const TOPICS: [&str; 2] = ["t/a", "t/b"];
const BLOCKED_MS: u64 = 2_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[1, 2]);
    // The unanswered publishes exceed this limit when they are resent at once.
    let limits =
        GroupLimits { append_bytes_max: 1_000, uncommitted_bytes_max: 2_000, ..GroupLimits::default() };
    for node in &mut builder.scenario.topology.nodes {
        node.groups = limits;
    }
    let subscriber = builder.durable("subscriber");
    builder.subscribe(50, subscriber, "t/#", Qos::AtLeastOnce);
    let gateway = builder.any_node();
    for name in ["one", "two"] {
        let publisher = builder.durable(name);
        builder.prefer_node(publisher, gateway);
        builder.work(publisher, (BLOCKED_MS - 200, BLOCKED_MS + 600), (30, 60), RELIABLE, &TOPICS);
        let workload = builder.spec(publisher).workload.as_mut().expect("set above");
        workload.payload_bytes = Span::exactly(400);
    }
    // Long enough to end the links, and shorter than the gateway's lease.
    let until_ms = BLOCKED_MS + builder.ms(3_300, 4_500);
    for from in builder.nodes.clone().into_iter().filter(|node| *node != gateway) {
        builder.fault(BLOCKED_MS, until_ms, FaultKind::PeerBlock { from, to: gateway });
    }
    builder.ends(9_000)
}
