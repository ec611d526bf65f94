//! Site files: a user's sites, links, nodes and clients. `docs/guide/experiments.md` describes their keys.

mod file;
pub(crate) mod geography;
mod memory;
mod scenario;
mod targets;
mod topics;
mod units;

pub(crate) use file::NODES_MAX;
pub use file::{ClientGroup, Deployment, SessionKind};
pub(crate) use memory::limit_bytes;
pub(crate) use scenario::ARRIVAL_MS;
pub(crate) use targets::ServiceTargets;
pub(crate) use topics::TopicTemplate;

use crate::study::experiment::{ComparedArchitecture, CpuCosts, Experiment, FaultClass};
use geography::SiteTopology;

/// The parsed contents of a site file.
#[derive(Clone)]
pub(crate) struct SiteModel {
    pub(crate) deployment: Deployment,
    pub(crate) topology: SiteTopology,
    pub(crate) variant: ComparedArchitecture,
    /// Whether the fault hits the first subscriber's node or site. Successive seeds then move that subscriber
    /// through all its sites.
    pub(crate) aims_at_subscriber: bool,
}

impl SiteModel {
    pub(crate) fn experiment(&self, costs: CpuCosts, seed: u64) -> Experiment {
        let mut placed = self.deployment.clone();
        placed.fault.take_if(|_| self.aims_at_subscriber);
        let placement = self.topology.arrange(&placed, self.variant, seed);
        let experiment =
            scenario::build(&self.deployment, self.variant, self.aims_at_subscriber, costs, seed, placement);
        experiment.with_locality(self.topology.locality_percent)
    }

    /// Whether the sites are more than a way to spread the clients over the nodes.
    pub(crate) fn has_separate_sites(&self) -> bool {
        let Deployment { clients, fault, targets, .. } = &self.deployment;
        let mut topics = clients.iter().flat_map(|group| group.publish.iter().chain(&group.subscribe));
        self.topology.distinguishes_sites()
            || targets.failures_with(*fault).contains(&FaultClass::SiteCut)
            || topics.any(|topic| topic.contains("{site}"))
    }

    /// See [`memory::run_bytes`]. `replicas` is `None` unless the architecture has shards.
    pub(crate) fn run_bytes(&self, replicas: Option<u8>, limit: f64) -> Result<f64, String> {
        let placement = self.topology.arrange_without_locality(&self.deployment, self.variant, 0);
        memory::run_bytes(&self.deployment, replicas, &placement, limit)
    }
}
