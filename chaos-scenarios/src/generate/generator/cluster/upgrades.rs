//! Rolling upgrades: nodes start with an older version, and are upgraded during the workload and the other
//! faults.

use super::{Scenario, shuffled};
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use sim::scenario::FaultKind;

/// The newest feature level of each released version, where that is below [`FeatureLevel::NEWEST`].
const RELEASED: [FeatureLevel; 6] = [
    FeatureLevel::FIRST,
    FeatureLevel::OWNED_SESSIONS,
    FeatureLevel::new(3),
    FeatureLevel::new(4),
    FeatureLevel::new(5),
    FeatureLevel::new(6),
];

/// Lets half of the scenarios for several nodes start with older versions. Everything else in these scenarios
/// stays the same.
pub(crate) fn perhaps(scenario: &mut Scenario) {
    let mut rng = Rng::from_seed(scenario.seed).fork("upgrades");
    let has_its_own = scenario.faults.iter().any(|fault| fault.kind.upgrades_from().is_some());
    // Scenarios with another user's client get no upgrade: at feature level 1, sessions have no owner.
    let has_strangers = scenario.faults.iter().any(|fault| matches!(fault.kind, FaultKind::Stranger { .. }));
    if !scenario.has_leaders() || has_its_own || has_strangers || !rng.chance(1, 2) {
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
        let kind = upgrade(scenario.seed, *node, orderly);
        scenario.fault(begin_ms, begin_ms + lasts_ms, kind);
    }
}

/// The upgrade of `node` from a released version. In one seed of four each node draws its own old version, so
/// that several versions can meet. Otherwise all nodes have the same.
pub(crate) fn upgrade(seed: u64, node: NodeId, orderly: bool) -> FaultKind {
    let mut rng = Rng::from_seed(seed).fork("old programs");
    if rng.chance(1, 4) {
        rng = rng.fork(&format!("node {node}"));
    }
    match *rng.pick(&RELEASED) {
        FeatureLevel::FIRST => FaultKind::Upgrade { node, orderly },
        level => FaultKind::UpgradeFrom { node, orderly, level },
    }
}

#[cfg(test)]
mod tests {
    use super::{FeatureLevel, NodeId, RELEASED, upgrade};
    use std::collections::BTreeSet;

    #[test]
    fn every_older_level_is_upgraded_from() {
        assert!(RELEASED.map(FeatureLevel::number).into_iter().eq(1..FeatureLevel::NEWEST.number()));
    }

    #[test]
    fn clusters_start_from_each_released_level_and_from_each_mixture() {
        let levels = |seed| -> BTreeSet<FeatureLevel> {
            (1..=RELEASED.len() as u32)
                .filter_map(|node| upgrade(seed, NodeId(node), true).upgrades_from())
                .collect()
        };
        let drawn: BTreeSet<Vec<FeatureLevel>> =
            (0..10_000).map(|seed| Vec::from_iter(levels(seed))).collect();
        assert_eq!(drawn.len(), (1 << RELEASED.len()) - 1, "{drawn:?}");
    }
}
