//! Clients subscribe, again and again, to topics whose retained message is being replaced.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use sim::history::Subscription;
use sim::scenario::{Action, OpWeights, Scenario, Threshold};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "subscribe-to-retained",
    "a new subscriber sees a gap or a duplicate between the retained message and the live ones",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("subscribe-to-retained", seed);
    let writer = builder.durable("writer");
    builder.work(writer, (50, 3_500), (1, 15), OpWeights { retain: 8, clear: 1, ..NOTHING }, &["r/a", "r/b"]);
    for number in 0..builder.ms(4, 10) {
        let reader = if builder.rng.chance(1, 2) {
            builder.durable_v5(&format!("r{number}"))
        } else {
            builder.clean(&format!("r{number}"))
        };
        for _ in 0..builder.ms(1, 3) {
            let at_ms = builder.ms(100, 3_300);
            let options = Subscription {
                no_local: false,
                retain_as_published: builder.rng.chance(1, 4),
                retain_handling: u8::try_from(builder.rng.below(3)).expect("below three"),
                ..Subscription::plain("r/+", builder.any_qos())
            };
            builder.at(at_ms, reader, Action::Subscribe { filters: vec![options], subscription_id: None });
        }
    }
    if builder.rng.chance(1, 3) {
        builder.crash_between(500, 3_000);
    }
    if builder.rng.chance(1, 2) {
        builder.lower(Threshold::RetainedBatchMessages, 1);
    }
    builder.ends(4_000)
}
