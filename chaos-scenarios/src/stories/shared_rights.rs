//! Members of a shared subscription lack or lose the right to some of its topics. One member may
//! always read all of them.

use super::Story;
use super::plot::{Plot, RELIABLE};
use broker_core::time::Instant;
use sim::scenario::{AccessAction, AccessList, AccessRule, Scenario};

pub(super) const STORY: Story = Story::new(
    "shared-rights",
    "a member of a group that may not read a message takes it from a member that may",
    "ours",
    make,
)
// Older programs cannot pass a message on.
.of_one_version();

const TOPICS: [&str; 3] = ["job/a", "job/b", "job/c"];

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::new(STORY.name, seed);
    let publisher = plot.durable("publisher");
    plot.work(publisher, (200, 3_500), (2, 40), RELIABLE, &TOPICS);
    let mut members = Vec::new();
    for name in ["reader", "guest1", "guest2"] {
        let is_durable = plot.rng.chance(2, 3);
        let member = if is_durable { plot.durable(name) } else { plot.clean(name) };
        let qos = plot.reliable();
        plot.subscribe(50, member, "$share/g/job/+", qos);
        // A slow member has a backlog when its rights change.
        plot.spec(member).conduct.ack_ms.max = plot.ms(0, 300);
        plot.spec(member).receive_max = Some(2);
        if is_durable && plot.rng.chance(1, 2) {
            let (from_ms, until_ms) = (plot.ms(400, 2_000), plot.ms(2_100, 3_800));
            plot.away(member, from_ms, until_ms);
        }
        members.push(member);
    }
    for from_ms in [0, plot.ms(500, 1_500), plot.ms(1_600, 3_000)] {
        let deny = |guest: &_| AccessRule {
            client: Some(*guest),
            allow: false,
            action: AccessAction::Subscribe,
            filter: (*plot.rng.pick(&TOPICS)).to_owned(),
        };
        let rules = members[1..].iter().map(deny).collect();
        plot.scenario.acl.push(AccessList { from: Instant::from_millis(from_ms), rules, otherwise: true });
    }
    if plot.rng.chance(1, 3) {
        let at_ms = plot.ms(500, 3_500);
        plot.crash(at_ms);
    }
    plot.ends(5_000)
}
