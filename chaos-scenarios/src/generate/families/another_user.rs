//! Another user repeatedly tries to take a session.

use super::ScenarioFamily;
use super::builder::{NOTHING, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{CleanStart, FaultKind, OpWeights, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "foreign-user-takeover",
    "a client takes over or destroys the session of another user",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("foreign-user-takeover", seed);
    let weights = OpWeights { publish_qos1: 1, publish_qos2: 1, ..NOTHING };
    builder.durable_publisher("publisher", (100, 4_800), (10, 80), weights, &["t/a", "t/b"]);
    let owner = builder.durable_v5("door");
    builder.subscribe(20, owner, "t/#", QoS::ExactlyOnce);
    for _ in 0..2 {
        let (gone_ms, back_ms) = (builder.ms(2_200, 3_200), builder.ms(3_300, 4_500));
        builder.away(owner, gone_ms, back_ms);
    }
    let stranger = builder.durable("door");
    let clean = builder.rng.chance(1, 2);
    let spec = builder.spec(stranger);
    spec.connect_at = None;
    spec.clean_start = if clean { CleanStart::Always } else { CleanStart::Never };
    builder.fault(0, 5_000, FaultKind::Stranger { client: stranger });
    for _ in 0..4 {
        let at_ms = builder.ms(2_200, 4_800);
        builder.connect(at_ms, stranger);
    }
    if builder.rng.chance(1, 3) {
        builder.crash_between(2_200, 4_500);
    }
    builder.ends(5_000)
}
