//! The scenario of the cluster into which a backup is restored.
//!
//! ```text
//! | founding | the source's faults, and the restore | recovery | a reader | the source's clients | probes |
//! ```

use crate::history::{ClientIndex, QoS, Subscription, Version};
use crate::scenario::{
    Action, Architecture, CleanStart, ClientBehaviour, ClientSpec, Fault, FaultKind, NodeSpec,
    PhaseDurations, PublishSpec, Scenario, Topology, Trigger,
};
use broker_core::Durability;
use broker_core::ids::NodeId;
use broker_core::limits::Limits;
use broker_core::time::{Duration, Instant};
use std::collections::BTreeSet;

/// The time at which the restore starts.
const START_MS: u64 = 2_000;
/// The time at which all faults end.
const FAULTS_END_MS: u64 = START_MS + 5_000;
/// The most topics that get a test message.
const PROBES_MAX: usize = 24;
/// The time allowed for the restore to complete. It runs from the end of all faults until the first client
/// connects.
const RECOVERY_MS: u64 = 20_000;
/// The additional time for each shard, to which the restore sends its requests one at a time.
const RECOVERY_MS_PER_SHARD: u64 = 500;
/// The interval between the stages that follow a restore: a client reads the retained messages, the original
/// clients reconnect, a test message is published to each topic, and the liveness phase begins.
const STAGE_MS: u64 = 2_000;

/// Builds the scenario of the new cluster into which the backup of the `source` run is restored. Its wall
/// clock continues from `ended`, the end of that run. The restore suffers the `faults` that surrounded the
/// start of the `backup`.
pub(crate) fn target_scenario(
    source: &Scenario,
    (backup, started): &(FaultKind, Instant),
    faults: &[Fault],
    ended: Instant,
) -> Scenario {
    let (FaultKind::Backup { nodes, shards, replicas } | FaultKind::Salvage { nodes, shards, replicas, .. }) =
        *backup
    else {
        unreachable!("only a backup or a salvage describes a cluster to restore into")
    };
    let ids: Vec<NodeId> = (1..=nodes.into()).map(NodeId).collect();
    let first = &source.topology.nodes[0];
    let wall_ms = first.wall_ms + ended.as_millis();
    // With the source's limits, a restored queue could be full, and drop the test messages.
    let (limits, durability) = (Limits::default(), Durability::Sync);
    let node =
        |&node| NodeSpec { node, wall_ms, joins: false, durability, limits: limits.clone(), ..first.clone() };
    let reader_ms = FAULTS_END_MS + RECOVERY_MS + u64::from(shards) * RECOVERY_MS_PER_SHARD;
    let stage = |number| Instant::from_millis(reader_ms + number * STAGE_MS);
    let is_other_user = |index: usize| source.is_stranger(ClientIndex(index as u32));
    let client = |(index, spec): (usize, &ClientSpec)| {
        let mut nodes = ids.clone();
        nodes.rotate_left(index % ids.len());
        let twins = source.clients.iter().enumerate().filter(|(_, other)| other.client_id == spec.client_id);
        let is_unique = twins.map(|(twin, _)| twin).filter(|twin| !is_other_user(*twin)).eq([index]);
        let conduct =
            ClientBehaviour { resubscribes: false, patience_ms: 5_000, ..ClientBehaviour::default() };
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
        faults: Vec::new(),
        phases: PhaseDurations { safety_ms: stage(3).as_millis(), until_led: false, ..source.phases },
    };

    let shifted_ms = |at: Instant| {
        at.as_millis().saturating_add(START_MS).saturating_sub(started.as_millis()).min(FAULTS_END_MS)
    };
    for Fault { from, until, kind, .. } in faults {
        let (from_ms, until_ms) = (shifted_ms(*from), shifted_ms(*until));
        let is_permanent = matches!(kind, FaultKind::Stranger { .. });
        let overlaps = until_ms > 0 && from_ms < FAULTS_END_MS;
        if let Some(kind) =
            kind.clone().among(&ids).filter(|it| is_permanent || (overlaps && is_repeated(it, nodes)))
        {
            target.fault(from_ms, until_ms, kind);
        }
    }
    target.fault(START_MS, START_MS, FaultKind::Backup { nodes, shards, replicas });

    // Another user tries to discard a session before its owner returns.
    for client in source.other_user_clients() {
        target.step(Trigger::At(stage(0)), client, Action::Connect { clean_start: Some(true), node: None });
        target.step(Trigger::At(stage(0) + Duration::from_millis(STAGE_MS / 2)), client, Action::Drop);
    }
    let reader = ClientSpec::clean("reader-of-the-restored-cluster", Version::V5);
    let reader = target.client(ClientSpec { connect_at: Some(stage(0)), ..reader });
    let filters = vec![Subscription::plain("#", QoS::AtLeastOnce)];
    target.step(Trigger::At(stage(0)), reader, Action::Subscribe { filters, subscription_id: None });
    // Retained QoS 2 messages show the granted QoS and the Retain As Published option of each subscription.
    for topic in topics(source).into_iter().take(PROBES_MAX) {
        let probe = PublishSpec::new(topic, QoS::ExactlyOnce).retained();
        target.step(Trigger::At(stage(2)), reader, Action::Publish(probe));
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
    );
    is_of_a_node || (nodes > 1 && kind.is_between_nodes())
}

/// The topics to which the clients of `scenario` can publish, the shortest first.
fn topics(scenario: &Scenario) -> Vec<&str> {
    let workloads = scenario.clients.iter().filter_map(|client| client.workload.as_ref());
    let scripted = scenario.steps.iter().filter_map(|step| match &step.action {
        Action::Publish(publish) => Some(&publish.topic),
        _ => None,
    });
    let all = workloads.flat_map(|workload| &workload.topics).chain(scripted);
    let sorted: BTreeSet<(usize, &str)> = all.map(|topic| (topic.len(), topic.as_str())).collect();
    sorted.into_iter().map(|(_, topic)| topic).collect()
}
