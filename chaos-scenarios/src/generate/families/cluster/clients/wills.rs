//! Clients with a will message lose their node. They reconnect within the will delay, after it, or never.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::ScenarioBuilder;
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "cluster-will",
    "after a node dies a will is missing, duplicated, or published although its client reconnected",
    make,
)
.reported_in("emqx#1668, emqx#18565, emqx PR#11868");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("cluster-will", seed);
    builder.durable_subscriber("watcher", 20, "will/+", QoS::ExactlyOnce);
    let affected = builder.any_node();
    for name in ["one", "two", "three", "four"] {
        let client = if builder.rng.chance(1, 2) { builder.durable(name) } else { builder.clean(name) };
        let delay_s = u32::try_from(builder.rng.below(4)).expect("below four");
        let qos = builder.reliable();
        builder.will(client, &format!("will/{name}"), qos, delay_s);
        if builder.rng.chance(2, 3) {
            builder.prefer_node(client, affected);
        }
        if builder.rng.chance(1, 2) {
            builder.spec(client).conduct.backoff.first_ms = 60_000;
            builder.spec(client).conduct.backoff.max_ms = 60_000;
        }
    }
    let at_ms = builder.ms(500, 3_000);
    match builder.rng.below(4) {
        0 => {
            let lasts_ms = builder.ms(1_000, 8_000);
            builder.fault(at_ms, at_ms + lasts_ms, FaultKind::Isolate { node: affected });
        }
        1 => {
            let lasts_ms = builder.ms(500, 8_000);
            builder.fault(at_ms, at_ms + lasts_ms, FaultKind::PowerLoss { node: affected });
        }
        _ => builder.crash(affected, at_ms),
    }
    // The run is long enough for gateway leases and will delays to expire before its end.
    builder.ends(35_000)
}
