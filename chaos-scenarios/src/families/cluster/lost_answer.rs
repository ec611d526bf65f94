//! The node that hears a message answers its publisher, and the link between the two nodes breaks. The leader
//! stays, so nothing but time tells the publisher's node that the answer is lost.

use crate::families::ScenarioFamily;
use crate::families::builder::{CALM_MS, RELIABLE, ScenarioBuilder};
use crate::generator::cluster;
use sim::scenario::{FaultKind, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "lost-answer",
    "the answer of the node that hears a message is lost with a link, and the publisher waits for ever",
    "ours",
    make,
)
.of_one_version();

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[4, 8]);
    let nodes = cluster::shuffled(&mut builder.rng, &builder.nodes);
    let (ear, home) = (nodes[0], nodes[1]);
    let subscriber = builder.clean("subscriber");
    builder.at_home(subscriber, ear);
    let qos = builder.reliable();
    builder.subscribe(50, subscriber, "t/#", qos);
    // With several topics, one is likely to have its leader at a third node.
    for (number, topic) in ["t/a", "t/b", "t/c"].into_iter().enumerate() {
        let publisher = builder.clean(&format!("publisher{number}"));
        builder.at_home(publisher, home);
        builder.work(publisher, (CALM_MS, CALM_MS + 2_500), (20, 100), RELIABLE, &[topic]);
    }
    // Answers are held up until the link breaks.
    let at_ms = CALM_MS + builder.ms(500, 1_500);
    let breaks_ms = at_ms + builder.ms(50, 400);
    builder.fault(at_ms, breaks_ms + 1, FaultKind::PeerBlock { from: ear, to: home });
    builder.fault(breaks_ms, breaks_ms + 1, FaultKind::PeerReset { a: ear, b: home });
    builder.ends(CALM_MS + 3_000)
}
