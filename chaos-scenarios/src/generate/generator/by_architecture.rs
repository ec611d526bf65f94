//! Turns single-node scenarios into scenarios for any architecture.

use super::cluster::faults::ClusterFaultClasses;
use super::cluster::{found, in_cluster, shift, spread};
use broker_core::RoutingPolicy;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::limits::Limits;
use sim::scenario::{Action, Architecture, BrokerOption, FailoverPolicy, FaultKind, Scenario, Threshold};
use std::collections::BTreeMap;

/// Turns a single-node scenario into one for nodes of this architecture. If nodes do not know each
/// other's sessions, each client stays at one node, and clients that share an identifier stay at
/// the same node.
pub(crate) fn in_architecture(mut scenario: Scenario, kind: Architecture) -> Scenario {
    let Architecture::Federated(federation) = kind else {
        let mut scenario = in_cluster(scenario);
        scenario.architecture = kind;
        return scenario;
    };
    // The backup of a federated node holds only that node's sessions.
    scenario
        .faults
        .retain(|fault| !matches!(fault.kind, FaultKind::Backup { .. } | FaultKind::Salvage { .. }));
    let mut rng = Rng::from_seed(scenario.seed).fork("in a federation");
    found(&mut scenario, &mut rng);
    scenario.architecture = kind;
    spread(&mut scenario, &mut rng);
    let reads_costs = matches!(federation.policy, RoutingPolicy::Tree | RoutingPolicy::Custom(_));
    if reads_costs && rng.fork("link costs").chance(1, 2) {
        scenario.fault(0, 0, FaultKind::Configure { option: BrokerOption::LinkCosts });
    }
    let nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|node| node.node).collect();
    // Each peer takes a connection and a session, which low quotas must allow for.
    let (peers, defaults) = (u32::try_from(nodes.len() - 1).expect("nodes are few"), Limits::default());
    for limits in scenario.topology.nodes.iter_mut().map(|node| &mut node.limits) {
        if limits.connections_max < defaults.connections_max && limits.sessions_max < defaults.sessions_max {
            limits.connections_max += peers;
            limits.sessions_max += peers;
        }
    }
    // A session migrates as many messages in each round trip as are cached, so a small cache throttles it.
    if federation.policy == RoutingPolicy::Routes && !scenario.is_throttled() {
        use Threshold::{PageCacheBytes, ReadAheadMessages};
        scenario.faults.retain(|fault| {
            !matches!(
                fault.kind,
                FaultKind::LowThreshold { threshold: PageCacheBytes | ReadAheadMessages, .. }
            )
        });
    }
    if federation.policy != RoutingPolicy::Routes {
        scenario.steps.iter_mut().for_each(|step| forward_large_payloads(&mut step.action));
        scenario.steps.retain(|step| !subscribes_to_local_topics(&step.action));
        let mut homes = BTreeMap::new();
        for client in &mut scenario.clients {
            let home = *homes.entry(client.client_id.clone()).or_insert_with(|| *rng.pick(&nodes));
            (client.nodes, client.failover) = (vec![home], FailoverPolicy::Stay);
        }
    }
    let families = ClusterFaultClasses::draw(&mut rng);
    let heal_ms = scenario.phases.safety_ms;
    for _ in 0..rng.below(4) {
        let from_ms = rng.below(heal_ms.saturating_sub(500).max(1));
        for (from_ms, until_ms, kind) in families.fault(&mut rng, &nodes, from_ms) {
            scenario.fault(from_ms, until_ms.min(heal_ms), kind);
        }
    }
    shift(&mut scenario);
    scenario
}

/// Moves large payloads from `$large/` to `large/`, because flooding nodes do not forward `$` topics. That
/// exposes them to `#` subscribers, so the payloads are capped at 3,000 bytes, which still fills a frame.
fn forward_large_payloads(action: &mut Action) {
    match action {
        Action::Publish(publish) if publish.topic.starts_with("$large/") => {
            publish.topic.remove(0);
            publish.payload_bytes = publish.payload_bytes.map(|bytes| bytes.min(3_000));
        }
        Action::Subscribe { filters, .. } => {
            for subscription in filters.iter_mut().filter(|subscription| subscription.filter == "$large/+") {
                subscription.filter = "large/+".into();
            }
        }
        _ => {}
    }
}

/// Whether `action` subscribes to client topics that begin with `$`. Flooding nodes do not forward them.
fn subscribes_to_local_topics(action: &Action) -> bool {
    let Action::Subscribe { filters, .. } = action else { return false };
    let mut names = filters.iter().filter_map(|subscription| subscription.filter.strip_prefix('$'));
    names.any(|name| !name.starts_with("share/") && !name.starts_with("SYS/"))
}
