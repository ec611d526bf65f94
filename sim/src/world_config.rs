//! Translates a scenario into the engine's configuration.

use crate::scenario::{Architecture, Fault, FaultKind, Scenario};
use crate::time;
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use broker_core::time::Duration;
use sans_io_sim::Node;
use sans_io_sim::fault::{self, FaultId, ScheduledFault};
use sans_io_sim::world::{NetworkConfig, NodeConfig, SimConfig};

/// The engine's configuration for `scenario`.
pub(crate) fn world_config(scenario: &Scenario) -> SimConfig {
    let topology = &scenario.topology;
    let mut config = SimConfig::new(scenario.seed, 0);
    for spec in &topology.nodes {
        let mut node = NodeConfig::new(format!("node {}", spec.node));
        (node.wall_ms, node.restart_delay) = (spec.wall_ms, Duration::from_millis(spec.restart_ms));
        config.nodes.push(node);
    }
    config.network = match scenario.architecture {
        Architecture::Centralized => NetworkConfig::None,
        _ => NetworkConfig::Links(topology.peers),
    };
    (config.clients, config.client_latency_us) = (scenario.clients.len(), topology.latency_us);
    config.version = FeatureLevel::NEWEST.number().into();
    let schedule = |Fault { id, from, until, kind }: &Fault| {
        ScheduledFault::new(
            *id,
            time::to_engine(*from),
            until.saturating_since(*from),
            engine_fault(scenario, kind),
        )
    };
    config.faults = scenario.faults_that_happen().map(schedule).collect();
    config.heal_at = time::to_engine(scenario.phases.heal_at());
    config.end_at = time::to_engine(scenario.phases.end_at());
    // Disable the limit on events per second, which a heavy workload could exceed. The total stays limited.
    config.events_per_second_max = u64::MAX;
    config
}

/// Converts a fault of the scenario into the fault that the simulation engine injects.
pub(crate) fn engine_fault(scenario: &Scenario, kind: &FaultKind) -> fault::Fault {
    kind.to_engine(|node| engine_node(scenario, node))
}

/// The engine identifies a node by its index in the topology.
///
/// # Panics
/// If the scenario has no such node.
pub(crate) fn engine_node(scenario: &Scenario, node: NodeId) -> Node {
    let index = scenario.topology.nodes.iter().position(|spec| spec.node == node);
    Node(index.unwrap_or_else(|| panic!("the scenario has no node {node}")))
}

/// The scenario's fault with this id.
pub(crate) fn fault_kind(scenario: &Scenario, id: FaultId) -> &FaultKind {
    // A fault's id equals its index, unless faults were removed to minimize a failing scenario.
    let at_index = scenario.faults.get(id.0 as usize).filter(|fault| fault.id == id);
    let fault = at_index.or_else(|| scenario.faults.iter().find(|fault| fault.id == id));
    &fault.expect("the engine has only the faults of the scenario").kind
}
