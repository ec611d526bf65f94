//! Membership changes during the workload and the other faults.

use super::Scenario;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use sim::scenario::{Architecture, FailoverPolicy, FaultKind, NodeSpec};

/// The names of the faults that are membership changes.
#[cfg(test)]
pub(super) const NAMES: [&str; 6] = [
    "node that joins",
    "node that leaves",
    "drained node",
    "replaced node",
    "lost node that is replaced",
    "replica count change",
];

/// Adds one or two membership changes.
pub(crate) fn change(scenario: &mut Scenario, rng: &mut Rng) {
    let heal_ms = scenario.phases.safety_ms;
    let founders: Vec<NodeId> = scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    let enough = founders.len() > replicas(scenario);
    let from_ms = rng.between(500, heal_ms / 2);
    let until_ms = rng.between(from_ms + 1_000, heal_ms);
    let old = *rng.pick(&founders);
    match rng.below(if enough { 7 } else { 5 }) {
        0 | 1 => {
            let (new, mut loss) = (join(scenario, from_ms), rng.fork("lost while joining"));
            if loss.chance(1, 3) {
                replace(scenario, from_ms + *loss.pick(&[10, 100, 400]), new, true);
            }
        }
        2 => replace(scenario, from_ms, old, true),
        3 => replace(scenario, from_ms, old, false),
        // A node joins, and then a node leaves.
        4 => {
            join(scenario, from_ms);
            let kind = FaultKind::Leave { node: old };
            scenario.fault(until_ms, until_ms, kind);
            roam(scenario);
        }
        5 => {
            scenario.fault(from_ms, until_ms, FaultKind::Drain { node: old });
        }
        _ => {
            scenario.fault(from_ms, from_ms, FaultKind::Leave { node: old });
            roam(scenario);
        }
    }
}

/// Lets the operator change the replica count once or twice, in one scenario of six.
pub(super) fn perhaps_change_replica_count(scenario: &mut Scenario, rng: &mut Rng) {
    if !rng.chance(1, 6) {
        return;
    }
    let loses_disk = scenario.faults.iter().any(|fault| {
        matches!(
            fault.kind,
            FaultKind::Replace { lost: true, .. } | FaultKind::Wipe { .. } | FaultKind::BitRot { .. }
        )
    });
    // Keep at least three replicas if a disk is lost. The maximum exceeds the node count by one, to test that
    // such a request is refused.
    let (least, most) = (if loses_disk { 3 } else { 1 }, scenario.topology.nodes.len() as u64 + 1);
    for _ in 0..rng.between(1, 2) {
        let at_ms = rng.between(500, scenario.phases.safety_ms - 1_000);
        let replicas = u8::try_from(rng.between(least, most)).expect("nodes are few");
        scenario.fault(at_ms, at_ms, FaultKind::SetReplicas { replicas });
    }
}

/// A new node joins.
pub(crate) fn join(scenario: &mut Scenario, at_ms: u64) -> NodeId {
    let node = newcomer(scenario);
    scenario.fault(at_ms, at_ms, FaultKind::Join { node });
    node
}

/// A new node takes the place of `old`, which may be lost with its disk.
pub(crate) fn replace(scenario: &mut Scenario, at_ms: u64, old: NodeId, lost: bool) {
    let new = newcomer(scenario);
    scenario.fault(at_ms, at_ms, FaultKind::Replace { old, new, lost });
    roam(scenario);
}

/// Adds a node that exists from the start but is not a member yet.
fn newcomer(scenario: &mut Scenario) -> NodeId {
    let like = scenario.topology.nodes.last().cloned().expect("a cluster has nodes");
    let node = NodeId(like.node.0 + 1);
    scenario.topology.nodes.push(NodeSpec { node, joins: true, ..like });
    for client in scenario.clients.iter_mut().filter(|client| client.nodes.len() > 1) {
        client.nodes.push(node);
    }
    node
}

/// Lets clients fail over when their node has left.
pub(crate) fn roam(scenario: &mut Scenario) {
    for client in scenario.clients.iter_mut().filter(|client| client.failover == FailoverPolicy::Stay) {
        client.failover = FailoverPolicy::Next;
    }
}

fn replicas(scenario: &Scenario) -> usize {
    match scenario.architecture {
        Architecture::Centralized | Architecture::Federated(_) => 1,
        Architecture::Ownership { replicas, .. } => replicas.into(),
    }
}
