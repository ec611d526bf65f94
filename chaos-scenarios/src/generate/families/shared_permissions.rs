//! Members of a shared subscription lack or lose the permission to read some of its topics. One member may
//! read all of them, except during a mistake that is undone.

use super::ScenarioFamily;
use super::builder::{RELIABLE, ScenarioBuilder};
use sim::scenario::{AccessAction, AccessRule, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "shared-permissions",
    "a message is dispatched to a group member that may not read it, although another member may",
    make,
);

const TOPICS: [&str; 3] = ["job/a", "job/b", "job/c"];

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::new(FAMILY.name, seed);
    builder.durable_publisher("publisher", (200, 3_500), (2, 40), RELIABLE, &TOPICS);
    let mut members = Vec::new();
    for name in ["reader", "guest1", "guest2"] {
        let is_durable = builder.rng.chance(2, 3);
        let member = if is_durable { builder.durable(name) } else { builder.clean(name) };
        let qos = builder.reliable();
        builder.subscribe(50, member, "$share/g/job/+", qos);
        // A slow member has a backlog when its permissions change.
        builder.spec(member).conduct.ack_ms.max = builder.ms(0, 300);
        builder.spec(member).receive_max = Some(2);
        if is_durable && builder.rng.chance(1, 2) {
            let (from_ms, until_ms) = (builder.ms(400, 2_000), builder.ms(2_100, 3_800));
            builder.away(member, from_ms, until_ms);
        }
        members.push(member);
    }
    for from_ms in [0, builder.ms(500, 1_500), builder.ms(1_600, 3_000)] {
        let deny = |guest: &_| {
            let topic = *builder.rng.pick(&TOPICS);
            AccessRule::deny(Some(*guest), AccessAction::Subscribe, topic)
        };
        let rules = members[1..].iter().map(deny).collect();
        builder.access_list(from_ms, rules);
    }
    if builder.rng.chance(1, 3) {
        builder.crash_between(500, 3_500);
    }
    if builder.rng.chance(1, 3) {
        let former = builder.scenario.acl.last().expect("lists were added above").rules.clone();
        let rule = AccessRule::deny(None, AccessAction::Subscribe, "job/#");
        let (from_ms, until_ms) = (builder.ms(3_100, 3_500), builder.ms(3_600, 4_500));
        builder.access_list(from_ms, vec![rule]);
        builder.access_list(until_ms, former);
    }
    builder.ends(5_000)
}
