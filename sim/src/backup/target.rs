//! The scenario of the cluster into which a backup is restored.
//!
//! ```text
//! | the source's faults, and the restore | recovery | a reader | the source's clients | probes |
//! ```

use crate::history::{Qos, Subscription, Version};
use crate::scenario::{
    Action, Architecture, CleanStart, ClientSpec, Conduct, Fault, FaultKind, NodeSpec, Phases, PublishSpec,
    Scenario, Topology, When,
};
use broker_core::Durability;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use std::collections::BTreeSet;

/// The time allowed for the restore to complete. It runs from the end of all faults until the first client
/// connects.
const RECOVERY_MS: u64 = 20_000;
/// The interval between the stages that follow a restore: a client reads the retained messages, the original
/// clients reconnect, a test message is published to each topic, and the liveness phase begins.
const STAGE_MS: u64 = 2_000;

/// Builds the scenario of the new cluster into which the backup of the `source` run is restored. Its wall
/// clock continues from `ended`, the end of that run. The restore starts at the same time into its run as the
/// backup did, and suffers the same faults.
pub(crate) fn target_scenario(source: &Scenario, backup: &FaultKind, ended: Instant) -> Scenario {
    let FaultKind::Backup { nodes, shards, replicas } = *backup else {
        unreachable!("only a `Backup` fault describes a cluster to restore into")
    };
    let ids: Vec<NodeId> = (1..=nodes.into()).map(NodeId).collect();
    let first = &source.topology.nodes[0];
    let wall_ms = first.wall_ms + ended.as_millis();
    let node =
        |&node| NodeSpec { node, wall_ms, joins: false, durability: Durability::Sync, ..first.clone() };
    let reader_ms = source.phases.safety_ms + RECOVERY_MS;
    let stage = |number| Instant::from_millis(reader_ms + number * STAGE_MS);
    let fault = |fault: &Fault| {
        let kind = fault.kind.clone().among(&ids).filter(|kind| is_repeated(kind, nodes))?;
        Some(Fault { kind, until: fault.until.min(source.phases.heal_at()), ..*fault })
    };
    let client = |(index, spec): (usize, &ClientSpec)| {
        let mut nodes = ids.clone();
        nodes.rotate_left(index % ids.len());
        let is_unique = source.clients.iter().filter(|other| other.client_id == spec.client_id).count() == 1;
        let conduct = Conduct { resubscribes: false, patience_ms: 5_000, ..Conduct::default() };
        let connect_at = (is_unique && spec.keeps_session()).then(|| stage(1));
        let (clean_start, will, workload) = (CleanStart::Never, None, None);
        ClientSpec { nodes, connect_at, clean_start, will, workload, conduct, ..spec.clone() }
    };
    let mut target = Scenario {
        name: source.name.clone(),
        seed: source.seed,
        architecture: match nodes {
            1 => Architecture::Centralized,
            _ => Architecture::Ownership { shards, replicas },
        },
        topology: Topology { nodes: ids.iter().map(node).collect(), ..source.topology.clone() },
        acl: Vec::new(),
        clients: source.clients.iter().enumerate().map(client).collect(),
        steps: Vec::new(),
        faults: source.faults_that_happen().filter_map(fault).collect(),
        phases: Phases { safety_ms: stage(3).as_millis(), until_led: false, ..source.phases },
    };

    let reader = ClientSpec::clean("reader-of-the-restored-cluster", Version::V5);
    let reader = target.client(ClientSpec { connect_at: Some(stage(0)), ..reader });
    let filters = vec![Subscription::plain("#", Qos::AtLeastOnce)];
    target.step(When::At(stage(0)), reader, Action::Subscribe { filters, subscription_id: None });
    for topic in topics(source) {
        target.step(When::At(stage(2)), reader, Action::Publish(PublishSpec::new(topic, Qos::AtLeastOnce)));
    }
    target
}

/// Whether a fault of the original run is also injected into the cluster of `nodes` nodes that restores the
/// backup. Only temporary faults that lose no synced data are injected again.
fn is_repeated(kind: &FaultKind, nodes: u8) -> bool {
    let is_of_a_node = matches!(
        kind,
        FaultKind::Kill { .. }
            | FaultKind::PowerLoss { .. }
            | FaultKind::CrashLeader { .. }
            | FaultKind::Stop { .. }
            | FaultKind::Pause { .. }
            | FaultKind::CrashAtDiskOp { .. }
            | FaultKind::CrashInRecovery { .. }
            | FaultKind::SlowSync { .. }
            | FaultKind::FailSync { .. }
            | FaultKind::FailWrite { .. }
            | FaultKind::Buggify { .. }
            | FaultKind::Backup { .. }
            | FaultKind::BridgedSites { .. }
    );
    is_of_a_node || (nodes > 1 && kind.is_between_nodes())
}

/// The topics to which the clients of `scenario` can publish.
fn topics(scenario: &Scenario) -> BTreeSet<&str> {
    let workloads = scenario.clients.iter().filter_map(|client| client.workload.as_ref());
    let scripted = scenario.steps.iter().filter_map(|step| match &step.action {
        Action::Publish(publish) => Some(&publish.topic),
        _ => None,
    });
    workloads.flat_map(|workload| &workload.topics).chain(scripted).map(String::as_str).collect()
}
