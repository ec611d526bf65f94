//! Clients fall silent, because their link is dead or because they are paused.

use super::ScenarioFamily;
use super::builder::{NOTHING, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{Direction, FaultKind, OpWeights, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "keep-alive",
    "a silent client stays connected, or a live client is disconnected",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("keep-alive", seed);
    builder.durable_subscriber("watcher", 20, "will/#", QoS::AtLeastOnce);
    for name in ["one", "two", "three"] {
        let client = if builder.rng.chance(1, 2) { builder.durable(name) } else { builder.clean(name) };
        builder.spec(client).keep_alive_s = 1 + u16::try_from(builder.rng.below(2)).expect("below two");
        builder.spec(client).conduct.patience_ms = builder.ms(500, 6_000);
        builder.will(client, &format!("will/{name}"), QoS::AtLeastOnce, 0);
        // The client also sends requests. An answer after a silence shows that the broker kept the
        // connection.
        builder.work(
            client,
            (200, 7_500),
            (100, 900),
            OpWeights { publish_qos1: 1, ping: 1, ..NOTHING },
            &["t"],
        );
        if builder.rng.chance(3, 4) {
            let from_ms = builder.ms(300, 2_000);
            let until_ms = from_ms + builder.ms(200, 5_000);
            let kind = match builder.rng.below(3) {
                0 => FaultKind::HalfOpen { client },
                1 => FaultKind::ClientStall { client },
                _ => FaultKind::Stall { client, direction: Direction::ToBroker },
            };
            builder.fault(from_ms, until_ms, kind);
        }
    }
    builder.ends(8_000)
}
