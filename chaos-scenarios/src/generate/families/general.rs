//! The general families, whose scenarios come from the random generator and target no particular bug.

use super::ScenarioFamily;
use crate::generate::generator;

pub(super) const SWARM: ScenarioFamily =
    ScenarioFamily::new("swarm", "random clients, limits and faults", generator::scenario);

pub(super) const CLUSTER_SWARM: ScenarioFamily = ScenarioFamily::new(
    "cluster-swarm",
    "random clients, limits, node faults and network faults on a cluster",
    generator::cluster_scenario,
);

pub(super) const GUIDED_SWARM: ScenarioFamily = ScenarioFamily::new(
    "guided-swarm",
    "the swarm, with buggify points and with faults that are aimed at half-done operations",
    generator::scenario,
)
.guided();

pub(super) const CLUSTER_GUIDED_SWARM: ScenarioFamily = ScenarioFamily::new(
    "cluster-guided-swarm",
    "the cluster swarm, with buggify points and with faults that are aimed at half-done operations",
    generator::cluster_scenario,
)
.guided();

/// The generator draws its own upgrades, so the family adds none.
pub(super) static DENSE_SWARM: ScenarioFamily = ScenarioFamily::new(
    "dense-swarm",
    "many features, kinds of clients and faults at once, on a cluster with light workloads",
    generator::dense_scenario,
)
.of_one_version();

pub(super) static DENSE_GUIDED_SWARM: ScenarioFamily = ScenarioFamily::new(
    "dense-guided-swarm",
    "the dense swarm, with buggify points and with faults that are aimed at half-done operations",
    generator::dense_scenario,
)
.of_one_version()
.guided();

/// The cluster swarm (random scenarios) without its optional additions (traits), for engines other than the
/// simulator. The traits add many clients and long idle periods, which are expensive on those engines.
pub(super) static CLUSTER_BASE_SWARM: ScenarioFamily = ScenarioFamily::new(
    "cluster-base-swarm",
    "the cluster swarm without its traits",
    generator::cluster_base_scenario,
);

/// The random (swarm) family for an even seed: `families[0]`, or `families[1]` with targeted faults. One even
/// seed in four gets the former, because some invariants apply only while no fault is active.
pub(super) fn turn<T>(families: &[T], seed: u64) -> &T {
    &families[usize::from(!seed.is_multiple_of(8))]
}
