//! A publisher briefly loses the permission to publish, while its connection breaks repeatedly.

use super::ScenarioFamily;
use super::builder::{EXACTLY_ONCE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{AccessAction, AccessRule, FaultKind, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "permission-restored",
    "an accepted QoS 2 message is duplicated because its publisher briefly lost the permission to publish",
    make,
);

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new("permission-restored", seed);
    let publisher = builder.durable_v5("publisher");
    builder.durable_subscriber("subscriber", 20, "#", QoS::ExactlyOnce);
    builder.work(publisher, (200, 4_000), (1, 30), EXACTLY_ONCE, &["t", "u"]);
    builder.spec(publisher).conduct.inflight_max = 8;
    builder.access_list(0, Vec::new());
    let mut at_ms = 300;
    while at_ms < 3_800 {
        let deny = AccessRule::deny(None, AccessAction::Publish, "t");
        let lost_ms = at_ms + builder.ms(1, 40);
        let regained_ms = lost_ms + builder.ms(1, 80);
        builder.access_list(lost_ms, vec![deny]);
        builder.access_list(regained_ms, Vec::new());
        for _ in 0..3 {
            let breaks_ms = builder.ms(at_ms, regained_ms);
            builder.fault(breaks_ms, breaks_ms, FaultKind::Reset { client: publisher });
        }
        at_ms = regained_ms + builder.ms(50, 300);
    }
    builder.maybe_slow_disk();
    builder.ends(4_500)
}
