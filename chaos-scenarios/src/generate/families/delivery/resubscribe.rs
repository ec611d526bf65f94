//! Subscriptions are replaced and removed under traffic.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, RELIABLE, ScenarioBuilder};
use sim::history::Subscription;
use sim::scenario::{OpWeights, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "resubscribe",
    "replacing a subscription loses messages, or unsubscribing does not stop them",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("resubscribe", seed);
    builder.durable_publisher("publisher", (100, 3_800), (1, 20), RELIABLE, &["t/a", "t/b", "t/c"]);
    for name in ["one", "two"] {
        let subscriber =
            if builder.rng.chance(2, 3) { builder.durable_v5(name) } else { builder.clean(name) };
        let weights = OpWeights { subscribe: 5, unsubscribe: builder.ms(0, 2) as u16, ..NOTHING };
        builder.work(subscriber, (50, 3_800), (10, 200), weights, &[]);
        let ids = builder.rng.chance(1, 2);
        let qos = [builder.reliable(), builder.any_qos(), builder.reliable()];
        let workload = builder.workload(subscriber);
        workload.subscriptions = ["t/a", "t/+", "#"]
            .iter()
            .zip(qos)
            .map(|(filter, qos)| Subscription::plain(*filter, qos))
            .collect();
        workload.initial = 2;
        workload.subscription_ids = ids;
    }
    if builder.rng.chance(1, 2) {
        builder.crash_between(500, 3_500);
    }
    builder.ends(4_500)
}
