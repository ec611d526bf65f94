//! Messages are queued for a client that is away, and the node goes down.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::scenario::Scenario;

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "queued-at-crash",
    "messages queued for offline clients are lost when the node goes down",
    make,
)
.reported_in("vernemq#1577, vernemq#1700");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("queued-at-crash", seed);
    let publisher = builder.durable("publisher");
    let crashes = builder.ms(1, 3);
    for name in ["one", "two", "three"] {
        let subscriber = builder.durable(name);
        let qos = builder.any_qos();
        builder.subscribe(50, subscriber, "queue/#", qos);
        let (gone, back) = (builder.ms(300, 1_200), builder.ms(2_000, 4_500));
        builder.away(subscriber, gone, back);
    }
    builder.work(publisher, (300, 3_500), (2, 40), RELIABLE, &["queue/a", "queue/b"]);
    for _ in 0..crashes {
        builder.crash_between(1_000, 4_000);
    }
    builder.maybe_slow_disk();
    builder.ends(5_000)
}
