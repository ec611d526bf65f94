//! Access lists of the swarm: clients that lack permissions, and lists that change during the workload.

use super::SAFETY_MS;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Instant;
use sim::history::ClientIndex;
use sim::scenario::{AccessAction, AccessList, AccessRule, Scenario};

/// Filters that match some of the swarm's topics.
const FILTERS: [&str; 6] = ["a/b", "a/#", "+/c", "b/+", "will/x", "#"];

/// Denies some permissions to the clients of some seeds.
pub(super) fn restrict(scenario: &mut Scenario) {
    let mut rng = Rng::from_seed(scenario.seed).fork("rights");
    if !rng.chance(1, 8) {
        return;
    }
    let mut begins: Vec<u64> = (0..rng.below(3)).map(|_| rng.between(200, SAFETY_MS - 200)).collect();
    begins.push(0);
    begins.sort_unstable();
    for from_ms in begins {
        let rules = (0..rng.below(4)).map(|_| rule(&mut rng, scenario.clients.len())).collect();
        scenario.acl.push(AccessList { from: Instant::from_millis(from_ms), rules, otherwise: true });
    }
}

fn rule(rng: &mut Rng, clients: usize) -> AccessRule {
    AccessRule {
        client: rng.chance(2, 3).then(|| ClientIndex(rng.below(clients as u64) as u32)),
        // An allow rule is an exception to the deny rules after it.
        allow: rng.chance(1, 4),
        action: *rng.pick(&[AccessAction::Publish, AccessAction::Subscribe]),
        filter: (*rng.pick(&FILTERS)).to_owned(),
    }
}
