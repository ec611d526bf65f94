//! A client moves on while its former node still has requests of it, which reach their shards late.

use crate::generator::cluster;
use crate::stories::Story;
use crate::stories::plot::{Plot, RELIABLE};
use sim::history::Qos;
use sim::scenario::{FaultKind, Scenario, Span};

pub(in crate::stories::cluster) const PUBLISH: Story = Story::new(
    "publish-left-behind",
    "a publish waits at a node that is cut off, and takes effect after those that its client has sent elsewhere",
    "ours",
    publish,
);

pub(in crate::stories::cluster) const RELEASE: Story = Story::new(
    "release-left-behind",
    "PUBCOMP comes before every shard has freed the packet identifier, and the next message with it counts as a copy",
    "ours",
    release,
);

const TOPICS: [&str; 4] = ["t/a", "t/b", "t/c", "t/d"];

fn publish(seed: u64) -> Scenario {
    let mut plot = Plot::on_three_nodes(PUBLISH.name, seed, &[4, 8]);
    let order = cluster::shuffled(&mut plot.rng, &plot.nodes);
    let (former, next) = (order[0], order[1]);
    let listener = plot.durable("listener");
    plot.at_home(listener, next);
    plot.subscribe(50, listener, "t/#", Qos::AtLeastOnce);
    let back_ms = 3_000 + plot.ms(2_000, 4_000);
    plot.fault(3_000, back_ms, FaultKind::Isolate { node: former });
    for (number, topic) in TOPICS.into_iter().enumerate() {
        // A durable session would send the same message again, in its turn.
        let publisher = plot.clean(&format!("publisher{number}"));
        plot.at_home(publisher, former);
        plot.publish(3_020, publisher, topic, Qos::AtLeastOnce);
        let moves_ms = 3_000 + plot.ms(100, 1_500);
        plot.connect_to(moves_ms, publisher, next);
        plot.work(publisher, (moves_ms, back_ms), (100, 300), RELIABLE, &[topic]);
    }
    plot.ends(back_ms + 1_500)
}

fn release(seed: u64) -> Scenario {
    let mut plot = Plot::on_three_nodes(RELEASE.name, seed, &[4, 8]);
    let order = cluster::shuffled(&mut plot.rng, &plot.nodes);
    let (home, stop, far) = (order[0], order[1], order[2]);
    let listener = plot.durable("listener");
    plot.subscribe(50, listener, "t/#", Qos::ExactlyOnce);
    let extra_ms = plot.ms(600, 900);
    plot.fault(2_500, 6_000, FaultKind::PeerLatency { from: stop, to: far, extra_ms });
    for (number, topic) in TOPICS.into_iter().cycle().take(8).enumerate() {
        let publisher = plot.durable(&format!("publisher{number}"));
        plot.at_home(publisher, home);
        plot.spec(publisher).conduct.rising_ids = false;
        // The session has had identifiers in several shards. The next node does not know which has the last one.
        for topic in TOPICS {
            plot.publish(1_500, publisher, topic, Qos::ExactlyOnce);
        }
        // The client leaves between PUBREC and PUBREL.
        plot.spec(publisher).conduct.ack_ms = Span { min: 100, max: 100 };
        plot.publish(3_000, publisher, topic, Qos::ExactlyOnce);
        plot.connect_to(3_080, publisher, stop);
        let back_ms = 3_080 + plot.ms(150, 400);
        plot.connect_to(back_ms, publisher, home);
        plot.publish(back_ms + 10, publisher, topic, Qos::ExactlyOnce);
    }
    plot.ends(6_500)
}
