//! The traits that also apply to the sites of a scenario with bridges: those that add no subscriber to the
//! bridged topics.

use super::builder::SwarmBuilder;
use super::{faults, settings};
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use sim::scenario::Scenario;

/// The name of a trait, the inverse of its probability, and its implementation.
type SiteSwarmFeature = (&'static str, u64, fn(&mut SwarmBuilder<'_>));

/// The traits that each site draws. Few seeds have bridges, so they are more frequent than in the swarm.
const OF_EACH_SITE: &[SiteSwarmFeature] = &[
    ("small disks", 20, faults::small_disks),
    ("packet loss", 12, faults::packet_loss),
    ("restarts in a row", 8, faults::restarts_in_a_row),
    ("correlated power loss", 8, faults::correlated_power_loss),
    ("full disks", 6, faults::full_disks),
    ("memory pressure", 2, faults::memory_pressure),
    ("rate limits", 14, faults::rate_limits),
];

/// The traits that change the membership of the first site, or the settings of all nodes.
const OF_FIRST_SITE: &[SiteSwarmFeature] = &[
    ("small files", 4, settings::small_files),
    ("unequal disks", 7, settings::unequal_disks),
    ("clock skew", 8, settings::clock_skew),
    ("lost disk", 8, faults::lost_disk),
    ("administration", 6, faults::administration),
    ("low replication limits", 3, settings::low_replication_limits),
];

/// Adds the traits of the scenario's seed to the founders of each site. The workloads begin at `start_ms`.
pub(in crate::generate::generator) fn apply(scenario: &mut Scenario, sites: &[&[NodeId]], start_ms: u64) {
    let root = Rng::from_seed(scenario.seed).fork("traits");
    let mut builder = SwarmBuilder::new(scenario, start_ms, root.clone());
    for (index, nodes) in sites.iter().enumerate() {
        builder.nodes = nodes.to_vec();
        for (name, one_in, add) in OF_EACH_SITE.iter().chain(OF_FIRST_SITE.iter().filter(|_| index == 0)) {
            builder.rng = root.fork(&format!("{name} of site {index}"));
            if builder.rng.chance(1, *one_in) {
                add(&mut builder);
            }
        }
    }
    builder.finish();
}
