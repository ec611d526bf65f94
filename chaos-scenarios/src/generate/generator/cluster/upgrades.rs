//! Rolling upgrades: nodes start with an older version, and are upgraded during the workload and the other
//! faults.

use super::{Scenario, shuffled};
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use sim::scenario::FaultKind;

/// Lets half of the scenarios for several nodes start with older versions. Everything else in these scenarios
/// stays the same.
pub(crate) fn perhaps(scenario: &mut Scenario) {
    let mut rng = Rng::from_seed(scenario.seed).fork("upgrades");
    let has_its_own = scenario.faults.iter().any(|fault| fault.kind.upgrades_from().is_some());
    if !scenario.has_leaders() || has_its_own || !rng.chance(1, 2) {
        return;
    }
    let heal_ms = scenario.phases.safety_ms;
    // Upgrade throughout the run, or only near its end. Other faults then strike a cluster whose
    // members have different versions.
    let from_ms = if rng.chance(1, 2) { heal_ms / 20 } else { heal_ms - heal_ms / 5 };
    let founders = scenario.topology.nodes.iter().filter(|spec| !spec.joins);
    let mut old = shuffled(&mut rng, &founders.map(|spec| spec.node).collect::<Vec<_>>());
    if rng.chance(1, 2) {
        old.truncate(usize::try_from(rng.between(1, old.len() as u64)).expect("a length fits in the type"));
    }
    roll(scenario, &mut rng, &old, (from_ms, heal_ms));
}

/// Starts the `old` nodes with an older version, and upgrades them one after another between the two times.
pub(crate) fn roll(scenario: &mut Scenario, rng: &mut Rng, old: &[NodeId], (from_ms, until_ms): (u64, u64)) {
    let each_ms = (until_ms - from_ms) / old.len().max(1) as u64;
    let orderly = rng.chance(2, 3);
    for (place, node) in old.iter().enumerate() {
        let begin_ms = from_ms + place as u64 * each_ms + rng.below(each_ms / 2 + 1);
        let lasts_ms = rng.between(1, each_ms / 2 + 1);
        scenario.fault(begin_ms, begin_ms + lasts_ms, upgrade(*node, orderly));
    }
}

/// The upgrade of `node` from the oldest version that can be a member. The fault names its level, so that a
/// stored scenario keeps its meaning.
pub(crate) const fn upgrade(node: NodeId, orderly: bool) -> FaultKind {
    FaultKind::UpgradeFrom { node, orderly, level: FeatureLevel::OLDEST_SERVED }
}

#[cfg(test)]
mod tests {
    use super::FeatureLevel;

    #[test]
    fn every_older_level_is_upgraded_from() {
        let older_levels = FeatureLevel::NEWEST.number() - FeatureLevel::OLDEST_SERVED.number();
        assert_eq!(older_levels, 1, "`upgrade` must draw one of the older levels");
    }
}
