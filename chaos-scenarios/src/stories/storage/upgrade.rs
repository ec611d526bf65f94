//! A node starts with an older program, and then continues with today's program on the same data.

use crate::generator::cluster::upgrades;
use crate::stories::Story;
use crate::stories::plot::{NODE, NOTHING, Plot};
use sim::history::Qos;
use sim::scenario::{Scenario, Weights};

pub(in crate::stories) const STORY: Story = Story::new(
    "upgrade",
    "a newer program takes what an older one has acknowledged for something else, or does not find it",
    "ours",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::new("upgrade", seed);
    let weights =
        Weights { publish_qos0: 1, publish_qos1: 3, publish_qos2: 3, retain: 2, clear: 1, ..NOTHING };
    for name in ["one", "two"] {
        let publisher = plot.durable(name);
        plot.work(publisher, (100, 4_000), (5, 60), weights, &["t/a", "t/b", "t/c"]);
    }
    for name in ["three", "four"] {
        let subscriber = plot.durable(name);
        let qos = plot.reliable();
        plot.subscribe(20, subscriber, "t/#", qos);
        plot.spec(subscriber).conduct.ack_ms.max = plot.ms(0, 200);
    }
    for name in ["five", "six"] {
        let member = plot.durable_v5(name);
        let qos = plot.reliable();
        plot.subscribe(20, member, "$share/g/t/+", qos);
    }
    let at_ms = plot.ms(1_200, 2_500);
    // Messages are queued for this client while it is away, and its delayed will depends on its
    // return.
    let absent = plot.durable("absent");
    plot.subscribe(20, absent, "t/#", Qos::ExactlyOnce);
    plot.will(absent, "t/will", Qos::AtLeastOnce, 2);
    let (gone_ms, back_ms) = (plot.ms(200, 1_200), plot.ms(2_500, 5_000));
    plot.away(absent, gone_ms, back_ms);
    let (down_ms, orderly) = (plot.ms(10, 800), plot.rng.chance(1, 2));
    plot.fault(at_ms, at_ms + down_ms, upgrades::upgrade(seed, NODE, orderly));
    if plot.rng.chance(1, 2) {
        let before_ms = plot.ms(300, at_ms);
        plot.crash(before_ms);
    }
    if plot.rng.chance(1, 2) {
        let after_ms = plot.ms(at_ms, 4_500);
        plot.crash(after_ms);
    }
    // A client that connects last receives the retained messages.
    let last = plot.clean("last");
    plot.subscribe(5_200, last, "#", Qos::ExactlyOnce);
    plot.ends(5_500)
}
