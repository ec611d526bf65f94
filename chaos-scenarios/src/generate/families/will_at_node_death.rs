//! The node dies while clients with a will are connected.

use super::ScenarioFamily;
use super::builder::ScenarioBuilder;
use sim::history::QoS;
use sim::scenario::Scenario;

pub(super) const FAMILY: ScenarioFamily =
    ScenarioFamily::new("will-at-node-death", "after the node dies a will is missing or duplicated", make)
        .reported_in("emqx#1668");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("will-at-node-death", seed);
    builder.durable_subscriber("watcher", 20, "will/+", QoS::ExactlyOnce);
    for name in ["one", "two", "three"] {
        let client = if builder.rng.chance(1, 2) { builder.durable(name) } else { builder.clean(name) };
        let (qos, delay_s) = (builder.reliable(), u32::try_from(builder.rng.below(3)).expect("below three"));
        builder.will(client, &format!("will/{name}"), qos, delay_s);
        // Some clients reconnect, which may cancel their will message. Others stay offline.
        if builder.rng.chance(1, 2) {
            builder.spec(client).conduct.backoff.first_ms = 20_000;
            builder.spec(client).conduct.backoff.max_ms = 20_000;
        }
    }
    for _ in 0..builder.ms(1, 3) {
        builder.crash_between(300, 3_000);
    }
    builder.ends(4_500)
}
