//! The general families, whose scenarios come from the random generator and target no particular bug.

use super::ScenarioFamily;
use crate::generator;

pub(super) const SWARM: ScenarioFamily =
    ScenarioFamily::new("swarm", "anything may happen to anybody", "ours", generator::scenario);

pub(super) const CLUSTER_SWARM: ScenarioFamily = ScenarioFamily::new(
    "cluster-swarm",
    "anything may happen to anybody, and to what nodes say to each other",
    "ours",
    generator::cluster::swarm,
);
