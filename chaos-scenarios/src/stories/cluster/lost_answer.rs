//! The node that hears a message answers its publisher, and the link between the two nodes breaks. The leader
//! stays, so nothing but time tells the publisher's node that the answer is lost.

use crate::generator::cluster;
use crate::stories::Story;
use crate::stories::plot::{CALM_MS, Plot, RELIABLE};
use sim::scenario::{FaultKind, Scenario};

pub(super) const STORY: Story = Story::new(
    "lost-answer",
    "the answer of the node that hears a message is lost with a link, and the publisher waits for ever",
    "ours",
    make,
)
.of_one_version();

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::on_three_nodes(STORY.name, seed, &[4, 8]);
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
        plot.work(publisher, (CALM_MS, CALM_MS + 2_500), (20, 100), RELIABLE, &[topic]);
    }
    // Answers are held up until the link breaks.
    let at_ms = CALM_MS + plot.ms(500, 1_500);
    let breaks_ms = at_ms + plot.ms(50, 400);
    plot.fault(at_ms, breaks_ms + 1, FaultKind::PeerBlock { from: ear, to: home });
    plot.fault(breaks_ms, breaks_ms + 1, FaultKind::PeerReset { a: ear, b: home });
    plot.ends(CALM_MS + 3_000)
}
