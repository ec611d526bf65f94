//! A follower applies entries seconds after they came, because its disk is slow. Then it may become the leader.

use crate::generator::cluster;
use crate::stories::Story;
use crate::stories::plot::{Plot, RELIABLE};
use sim::history::Qos;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::stories::cluster) const STORY: Story = Story::new(
    "applied-late",
    "the time that a follower has waited for its disk is missing when it leads, and messages expire too late",
    "ours",
    make,
);

const TOPICS: [&str; 6] = ["t/a", "t/b", "t/c", "t/d", "t/e", "t/f"];

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::on_three_nodes(STORY.name, seed, &[4, 8]);
    let order = cluster::shuffled(&mut plot.rng, &plot.nodes);
    let (slow, lost) = (order[0], order[1]);
    plot.read_shard_time(&TOPICS, 200, 12_000);
    let subscriber = plot.durable("subscriber");
    plot.subscribe(50, subscriber, "t/#", Qos::AtLeastOnce);
    let publisher = plot.durable("publisher");
    plot.at_home(publisher, lost);
    plot.work(publisher, (1_500, 2_400), (5, 20), RELIABLE, &TOPICS);
    let extra_ms = plot.ms(3_000, 6_000);
    plot.fault(2_000, 2_400, FaultKind::SlowSync { node: slow, extra_ms });
    plot.fault(2_400, 13_000, FaultKind::PowerLoss { node: lost });
    // The third node would be the first to ask for votes.
    let back_ms = 2_000 + extra_ms + plot.ms(0, 1_000);
    plot.fault(2_400, back_ms, FaultKind::Kill { node: order[2] });
    plot.ends(14_000)
}
