//! The node that hears a message answers its publisher, and the link between the two nodes breaks. The leader
//! stays, so nothing but time tells the publisher's node that the answer is lost.

use crate::generator::cluster;
use crate::stories::Story;
use crate::stories::plot::{Plot, RELIABLE};
use sim::scenario::{Architecture, FaultKind, Scenario};

pub(super) const STORY: Story = Story::new(
    "lost-answer",
    "the answer of the node that hears a message is lost with a link, and the publisher waits for ever",
    "ours",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::in_cluster("lost-answer", seed);
    // Only a node with a replica answers for the leader.
    plot.nodes.truncate(3);
    plot.scenario.topology.nodes.truncate(3);
    let shards = *plot.rng.pick(&[4, 8]);
    plot.scenario.architecture = Architecture::Ownership { shards, replicas: 3 };
    let nodes = cluster::shuffled(&mut plot.rng, &plot.nodes);
    let (ear, home) = (nodes[0], nodes[1]);
    let subscriber = plot.clean("subscriber");
    plot.at_home(subscriber, ear);
    let qos = plot.reliable();
    plot.subscribe(50, subscriber, "t/#", qos);
    // With several topics, one is likely to have its leader at a third node.
    for (number, topic) in ["t/a", "t/b", "t/c"].into_iter().enumerate() {
        let publisher = plot.clean(&format!("publisher{number}"));
        plot.at_home(publisher, home);
        plot.work(publisher, (200, 5_000), (20, 100), RELIABLE, &[topic]);
    }
    // Answers are held up until the link breaks.
    let at_ms = plot.ms(2_000, 4_000);
    let breaks_ms = at_ms + plot.ms(50, 400);
    plot.fault(at_ms, breaks_ms + 1, FaultKind::PeerBlock { from: ear, to: home });
    plot.fault(breaks_ms, breaks_ms + 1, FaultKind::PeerReset { a: ear, b: home });
    plot.ends(5_500)
}
