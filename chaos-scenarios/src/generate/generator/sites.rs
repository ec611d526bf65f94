//! Applies the cluster swarm's faults and traits to two sites that a bridge connects.

use super::cluster::faults::ClusterFaultClasses;
use super::cluster::{START_MS, STRETCH};
use super::{base_scenario, traits};
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use sim::history::ClientIndex;
use sim::scenario::Scenario;

/// Adds the faults of one swarm scenario to each site, and then the traits. The network faults of clients hit
/// the bridge, for which `link` stands. New members join the first site.
pub(crate) fn add_swarm_faults(scenario: &mut Scenario, sites: [&[NodeId]; 2], link: ClientIndex) {
    let mut rng = Rng::from_seed(scenario.seed).fork("faults of sites");
    let end_ms = scenario.phases.safety_ms;
    for nodes in sites {
        let mut faults = Vec::new();
        for fault in base_scenario(rng.next_u64()).faults {
            let [from_ms, until_ms] = [fault.from, fault.until].map(|at| START_MS + at.as_millis() * STRETCH);
            faults.push((from_ms, until_ms, fault.kind.at_node(*rng.pick(nodes)).at_client(link)));
        }
        let families = ClusterFaultClasses::draw(&mut rng);
        for _ in 0..if nodes.len() > 1 { rng.below(3) } else { 0 } {
            let from_ms = rng.between(START_MS, end_ms - 1_000);
            faults.extend(families.fault(&mut rng, nodes, from_ms));
        }
        for (from_ms, until_ms, kind) in faults.into_iter().filter(|(from_ms, ..)| *from_ms < end_ms) {
            scenario.fault(from_ms, until_ms.min(end_ms), kind);
        }
    }
    traits::sites::apply(scenario, &sites, START_MS);
    // The second site consists of the last nodes, and each client stays at its site.
    let is_remote = |node: &NodeId| sites[1].contains(node);
    scenario.topology.nodes.sort_by_key(|spec| is_remote(&spec.node));
    for client in &mut scenario.clients {
        let first = client.nodes[0];
        client.nodes.retain(|node| is_remote(node) == is_remote(&first));
    }
}
