//! Messages are queued for offline clients while nodes go down: both nodes that the clients were connected
//! to, and other nodes.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::scenario::Scenario;

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "cluster-queued-at-crash",
    "an offline queue is lost or unavailable when one node goes down",
    make,
)
.reported_in("vernemq#1577, vernemq#1700");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("cluster-queued-at-crash", seed);
    let publisher = builder.durable("publisher");
    builder.work(publisher, (300, 7_000), (5, 60), RELIABLE, &["queue/a", "queue/b", "queue/c"]);
    for name in ["one", "two", "three"] {
        let subscriber = builder.durable(name);
        let (qos, filter) = (builder.any_qos(), *builder.rng.pick(&["queue/#", "queue/a"]));
        builder.subscribe(50, subscriber, filter, qos);
        let (gone, back) = (builder.ms(500, 2_000), builder.ms(4_000, 9_000));
        builder.away(subscriber, gone, back);
    }
    for _ in 0..builder.ms(1, 4) {
        builder.crash_between(1_500, 7_000);
    }
    builder.maybe_slow_disk();
    builder.ends(10_000)
}
