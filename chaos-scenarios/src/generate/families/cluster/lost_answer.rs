//! A subscriber's gateway acknowledges a publish to the publisher's gateway, and the link between them
//! breaks. The leader does not change, so only a timeout reveals that the acknowledgement is lost.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, SETTLED_MS, ScenarioBuilder};
use sim::scenario::{FaultKind, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "lost-answer",
    "a subscriber gateway's acknowledgement is lost with a peer link, and the publisher waits forever",
    make,
)
.of_one_version();

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[4, 8]);
    let nodes = builder.shuffled_nodes();
    let (subscriber_node, home) = (nodes[0], nodes[1]);
    let subscriber = builder.clean("subscriber");
    builder.prefer_node(subscriber, subscriber_node);
    let qos = builder.reliable();
    builder.subscribe(50, subscriber, "t/#", qos);
    // With several topics, one is likely to have its leader at a third node.
    for (number, topic) in ["t/a", "t/b", "t/c"].into_iter().enumerate() {
        let publisher = builder.clean(&format!("publisher{number}"));
        builder.prefer_node(publisher, home);
        builder.work(publisher, (SETTLED_MS, SETTLED_MS + 2_500), (20, 100), RELIABLE, &[topic]);
    }
    // Answers are held up until the link breaks.
    let at_ms = SETTLED_MS + builder.ms(500, 1_500);
    let breaks_ms = at_ms + builder.ms(50, 400);
    builder.fault(at_ms, breaks_ms + 1, FaultKind::PeerBlock { from: subscriber_node, to: home });
    builder.fault(breaks_ms, breaks_ms + 1, FaultKind::PeerReset { a: subscriber_node, b: home });
    builder.ends(SETTLED_MS + 3_000)
}
