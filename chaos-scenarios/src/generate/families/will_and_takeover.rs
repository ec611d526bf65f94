//! Clients with a will disconnect gracefully, vanish, reconnect in time or too late, and take over their own
//! sessions.

use super::ScenarioFamily;
use super::builder::{NOTHING, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{OpWeights, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "will-and-takeover",
    "a will is published although its client reconnected, or is missing although it did not",
    make,
)
.reported_in("emqx#18565, emqx PR#11868");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("will-and-takeover", seed);
    let watcher = builder.durable_v5("watcher");
    builder.subscribe(20, watcher, "will/#", QoS::AtLeastOnce);
    for name in ["one", "two", "three", "four"] {
        let client = builder.durable(name);
        let delay_s = if builder.rng.chance(1, 2) {
            0
        } else {
            1 + u32::try_from(builder.rng.below(3)).expect("below three")
        };
        let qos = builder.reliable();
        builder.will(client, &format!("will/{name}"), qos, delay_s);
        let ops =
            OpWeights { disconnect: 1, disconnect_with_will: 1, drop: 2, takeover: 2, ping: 4, ..NOTHING };
        builder.work(client, (300, 4_000), (50, 900), ops, &[]);
        builder.spec(client).conduct.backoff.max_ms = builder.ms(50, 3_000);
        builder.spec(client).conduct.backoff.first_ms = builder.ms(10, 2_500);
    }
    if builder.rng.chance(1, 3) {
        builder.crash_between(500, 3_500);
    }
    builder.ends(5_000)
}
