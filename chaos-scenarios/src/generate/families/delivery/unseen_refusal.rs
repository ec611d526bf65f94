//! Publishes are refused while the disks are full, and the refusals do not reach their client. Space
//! returns, the client goes on publishing, and then its connection breaks. It resends everything.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{EXACTLY_ONCE, NODE, RELIABLE, ScenarioBuilder};
use broker_core::ids::NodeId;
use sim::history::QoS;
use sim::scenario::{Direction, FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "unseen-refusal",
    "a refused message is resent, and is accepted behind later messages of its publisher",
    |seed| refuse(ScenarioBuilder::new("unseen-refusal", seed), &[NODE]),
);

pub(in crate::generate::families) const IN_CLUSTER: ScenarioFamily = ScenarioFamily::new(
    "unseen-refusal-of-members",
    "a message refused because of full member disks is resent, and is accepted behind later messages",
    |seed| {
        let builder = ScenarioBuilder::on_three_nodes("unseen-refusal-of-members", seed, &[1, 2, 4]);
        let nodes = builder.nodes.clone();
        refuse(builder, &nodes)
    },
);

fn refuse(mut builder: ScenarioBuilder, nodes: &[NodeId]) -> Scenario {
    builder.durable_subscriber("subscriber", 20, "t/#", QoS::ExactlyOnce);
    let client = builder.durable_v5("publisher");
    let weights = if builder.rng.chance(1, 2) { EXACTLY_ONCE } else { RELIABLE };
    builder.work(client, (300, 5_000), (20, 60), weights, &["t/a", "t/b"]);
    let rising_ids = builder.rng.chance(1, 2);
    let conduct = &mut builder.spec(client).conduct;
    (conduct.inflight_max, conduct.rising_ids) = (200, rising_ids);
    let freed_ms = builder.ms(2_000, 2_500);
    for &node in nodes {
        builder.fault(500, freed_ms, FaultKind::DiskFull { node });
    }
    let (stalled_ms, reset_ms) = (freed_ms - builder.ms(100, 500), freed_ms + builder.ms(500, 1_500));
    builder.fault(stalled_ms, reset_ms + 1, FaultKind::Stall { client, direction: Direction::ToClient });
    builder.fault(reset_ms, reset_ms + 1, FaultKind::Reset { client });
    builder.ends(5_500)
}
