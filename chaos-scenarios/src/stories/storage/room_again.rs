//! The disk is full while messages are under way, and then it has room again.

use crate::stories::Story;
use crate::stories::plot::{NODE, Plot, RELIABLE};
use sim::history::Qos;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::stories) const STORY: Story = Story::new(
    "room-again",
    "a disk that is full for a while ends the node, costs what was acknowledged, or is taken for full for ever",
    "ours",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::new("room-again", seed);
    for name in ["one", "two"] {
        let publisher = plot.durable(name);
        plot.work(publisher, (50, 9_000), (2, 40), RELIABLE, &["t/a", "t/b"]);
        plot.spec(publisher).workload.as_mut().expect("set above").payload_bytes.max = 1_000;
    }
    let subscriber = plot.durable("subscriber");
    plot.subscribe(20, subscriber, "t/#", Qos::ExactlyOnce);
    // This client's queue fills. The client fetches its messages while the disk is full, or when it
    // has room again.
    let sleeper = plot.durable("sleeper");
    plot.subscribe(20, sleeper, "t/#", Qos::AtLeastOnce);
    let (from_ms, until_ms) = (plot.ms(200, 1_000), plot.ms(2_000, 9_000));
    plot.away(sleeper, from_ms, until_ms);
    let node = &mut plot.scenario.topology.nodes[0];
    node.segment_bytes = *plot.rng.pick(&[16 << 10, 64 << 10]);
    node.snapshot_log_bytes = *plot.rng.pick(&[16 << 10, 256 << 10]);
    let from_ms = plot.ms(300, 3_000);
    let until_ms = from_ms + plot.ms(500, 5_000);
    plot.fault(from_ms, until_ms, FaultKind::DiskFull { node: NODE });
    if plot.rng.chance(1, 3) {
        let at_ms = plot.ms(from_ms, until_ms);
        plot.crash(at_ms);
    }
    plot.ends(10_000)
}
