//! Links that break every few milliseconds.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::scenario::{FaultKind, OpWeights, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily =
    ScenarioFamily::new("flapping-link", "a flapping connection loses subscriptions or messages", make)
        .reported_in("emqx PR#14248");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("flapping-link", seed);
    let weights = OpWeights { publish_qos0: 1, ..RELIABLE };
    let publisher = builder.durable_publisher("publisher", (100, 3_800), (2, 30), weights, &["t/a", "t/b"]);
    let mut clients = vec![publisher];
    for name in ["one", "two"] {
        let subscriber = if builder.rng.chance(3, 4) { builder.durable(name) } else { builder.clean(name) };
        let qos = builder.reliable();
        builder.subscribe(20, subscriber, "t/+", qos);
        clients.push(subscriber);
    }
    for client in clients {
        builder.spec(client).conduct.backoff.first_ms = 1 + builder.rng.below(20);
        let mut at_ms = 200;
        while at_ms < 3_800 {
            at_ms += builder.ms(5, 400);
            let kind = match builder.rng.below(6) {
                0 => FaultKind::HalfOpen { client },
                1 => FaultKind::Fragment {
                    client,
                    bytes_max: 1 + u32::try_from(builder.rng.below(9)).expect("below nine"),
                },
                _ => FaultKind::Reset { client },
            };
            let until_ms = at_ms + builder.ms(0, 60);
            builder.fault(at_ms, until_ms, kind);
        }
    }
    builder.ends(4_500)
}
