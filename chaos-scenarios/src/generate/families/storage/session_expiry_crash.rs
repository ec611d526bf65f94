//! Sessions expire, or nearly expire, while the node is down or its wall clock jumps.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NODE, RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "session-expiry-crash",
    "a crash resets, shortens or forgets the expiry of sessions",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("session-expiry-crash", seed);
    builder.durable_publisher("publisher", (100, 16_000), (20, 200), RELIABLE, &["t"]);
    for name in ["one", "two", "three"] {
        let client = builder.durable_v5(name);
        builder.spec(client).session_expiry_s = 1 + u32::try_from(builder.rng.below(3)).expect("below three");
        builder.subscribe(50, client, "t", QoS::AtLeastOnce);
        let gone = builder.ms(300, 2_000);
        // The client returns before its session expires, at about that time, or so late that the session has
        // expired even if a crash has extended it.
        let back = gone + *builder.rng.pick(&[200, 900, 2_500, 14_900]);
        builder.away(client, gone, back);
    }
    match builder.rng.below(4) {
        0 => {}
        1 => long_outage(&mut builder),
        _ => short_outage(&mut builder),
    }
    builder.ends(18_000)
}

/// The node is away for a moment, and its wall clock may jump meanwhile.
fn short_outage(builder: &mut ScenarioBuilder) {
    let from_ms = builder.ms(500, 3_000);
    let until_ms = from_ms + builder.ms(50, 2_500);
    builder.fault(from_ms, until_ms, FaultKind::PowerLoss { node: NODE });
    if builder.rng.chance(1, 3) {
        let by_ms = *builder.rng.pick(&[-3_600_000, -500, 500, 1_500]);
        builder.fault(from_ms + 10, from_ms + 10, FaultKind::WallJump { node: NODE, by_ms });
    }
}

/// The node is down for so long that the sessions of its connected clients expire meanwhile. The
/// clients come back soon after.
fn long_outage(builder: &mut ScenarioBuilder) {
    let from_ms = builder.ms(400, 1_000);
    builder.fault(from_ms, from_ms + 14_000, FaultKind::PowerLoss { node: NODE });
    for name in ["four", "five"] {
        let client = builder.durable_v5(name);
        builder.spec(client).session_expiry_s = 1 + u32::try_from(builder.rng.below(2)).expect("below two");
        builder.subscribe(50, client, "t", QoS::AtLeastOnce);
        builder.spec(client).conduct.backoff.first_ms = 28_000;
        builder.spec(client).conduct.backoff.max_ms = 28_000;
    }
}
