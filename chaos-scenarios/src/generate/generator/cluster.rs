//! Scenarios for clusters: the swarm on several nodes, and a way to run any single-node scenario on
//! several nodes.

pub(crate) mod faults;
pub(crate) mod members;
pub(crate) mod upgrades;

use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use faults::ClusterFaultClasses;
pub(crate) use faults::{blackout, outage, shuffled, split};
use sim::scenario::{
    Architecture, ClientSpec, FailoverPolicy, Fault, FaultKind, LinkConfig, NodeSpec, PhaseDurations,
    RandomRange, Scenario, Trigger,
};

/// How long the nodes of a cluster have to find each other and to elect leaders, in milliseconds.
pub(super) const START_MS: u64 = 3_000;
/// Random cluster scenarios scale all single-node times by this factor, since a failover takes seconds.
pub(super) const STRETCH: u64 = 2;

/// The base scenario of `seed`, and the time at which its clients begin, in milliseconds.
pub(super) fn base_scenario(seed: u64) -> (Scenario, u64) {
    let mut rng = Rng::from_seed(seed).fork("cluster swarm");
    let mut scenario = super::base_scenario(seed);
    stretch(&mut scenario);
    if !rng.fork("flood").chance(1, 6) {
        throttle(&mut scenario);
    }
    found(&mut scenario, &mut rng);
    spread(&mut scenario, &mut rng);
    let nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|node| node.node).collect();
    let families = ClusterFaultClasses::draw(&mut rng);
    let heal_ms = scenario.phases.safety_ms;
    let mut outage = rng.fork("longer than the lease");
    if outage.chance(1, 8) {
        outage_beyond_lease(&mut scenario, &mut outage, &nodes);
    }
    let heal_ms = heal_ms.max(scenario.phases.safety_ms);
    for _ in 0..rng.below(6) {
        let from_ms = rng.between(500, heal_ms - 1_000);
        for (from_ms, until_ms, kind) in families.fault(&mut rng, &nodes, from_ms) {
            scenario.fault(from_ms, until_ms.min(heal_ms), kind);
        }
    }
    aim_at_existing_shards(&mut scenario, &mut rng.fork("shards"));
    if rng.chance(1, 4) {
        members::change(&mut scenario, &mut rng);
    }
    members::perhaps_change_replica_count(&mut scenario, &mut rng.fork("replica count"));
    if rng.chance(7, 8) {
        shift(&mut scenario);
        return (scenario, START_MS);
    }
    (scenario, 0)
}

/// The base scenario of the dense swarm: a small cluster with light workloads, whose faults come from traits.
pub(super) fn light_scenario(seed: u64) -> Scenario {
    let mut rng = Rng::from_seed(seed).fork("dense swarm");
    let mut scenario = super::base_scenario(seed);
    scenario.faults.clear();
    // The light workloads queue a fifth as many messages.
    scenario.phases.liveness_ms =
        super::LIVENESS_MS + super::drain_ms(super::QUEUED_MAX / 5, scenario.topology.latency_us);
    stretch(&mut scenario);
    let pause_ms = RandomRange { min: 20, max: 300 * scenario.clients.len() as u64 };
    for load in scenario.clients.iter_mut().filter_map(|client| client.workload.as_mut()) {
        (load.pause_ms, load.payload_bytes) =
            (pause_ms, RandomRange { min: 0, max: load.payload_bytes.max.min(200) });
    }
    found(&mut scenario, &mut rng);
    scenario.topology.nodes.truncate(*rng.pick(&[3, 4, 4, 5]));
    scenario.architecture = Architecture::Ownership { shards: *rng.pick(&[1, 2, 2, 3]), replicas: 3 };
    spread(&mut scenario, &mut rng);
    shift(&mut scenario);
    if rng.chance(2, 5) {
        let nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|node| node.node).collect();
        // Most upgrades end early, because the newer features take effect only afterwards.
        let (mut old, until_ms) = (shuffled(&mut rng, &nodes), START_MS + rng.pick(&[1_500, 3_000, 9_000]));
        old.truncate(*rng.pick(&[1, 2, 5]));
        upgrades::roll(&mut scenario, &mut rng, &old, (START_MS, until_ms));
    }
    scenario
}

/// Turns a single-node scenario into one for several nodes. Clients connect to any node, and faults
/// strike any node.
pub(crate) fn in_cluster(mut scenario: Scenario) -> Scenario {
    let mut rng = Rng::from_seed(scenario.seed).fork("in a cluster");
    found(&mut scenario, &mut rng);
    spread(&mut scenario, &mut rng);
    shift(&mut scenario);
    scenario
}

/// Makes each fault that targets a leader name an existing shard or the meta group.
fn aim_at_existing_shards(scenario: &mut Scenario, rng: &mut Rng) {
    let groups: Vec<ShardId> = scenario.leaders().into_keys().collect();
    for fault in &mut scenario.faults {
        if let FaultKind::CrashLeader { shard, .. } | FaultKind::IsolateLeader { shard, .. } = &mut fault.kind
            && !groups.contains(shard)
        {
            *shard = *rng.pick(&groups);
        }
    }
}

/// Makes a node unavailable for longer than its gateway lease, while its clients keep working.
fn outage_beyond_lease(scenario: &mut Scenario, rng: &mut Rng, nodes: &[NodeId]) {
    let (from_ms, lasts_ms) = (rng.between(1_000, 5_000), longer_than_a_lease_ms(rng));
    let kind = outage(rng, nodes);
    scenario.fault(from_ms, from_ms + lasts_ms, kind);
    scenario.phases.safety_ms = scenario.phases.safety_ms.max(from_ms + lasts_ms + 4_000);
    let until = scenario.phases.heal_at();
    for load in scenario.clients.iter_mut().filter_map(|client| client.workload.as_mut()) {
        load.until = until;
        load.pause_ms = RandomRange { min: load.pause_ms.min * STRETCH, max: load.pause_ms.max * STRETCH };
    }
}

/// The length of an outage, in milliseconds, after which the shards have dropped the node as a
/// gateway. The lease is ten seconds.
pub(crate) fn longer_than_a_lease_ms(rng: &mut Rng) -> u64 {
    *rng.pick(&[10_500, 12_000, 15_000, 19_000])
}

/// Gives the scenario a cluster whose nodes are configured like the scenario's first node.
pub(crate) fn found(scenario: &mut Scenario, rng: &mut Rng) {
    let small: u32 = *rng.pick(&[3, 3, 3, 4, 5]);
    let count = match rng.fork("large").below(16) {
        0 => 7,
        1 => 6,
        _ => small,
    };
    let shards = *rng.pick(&[1, 2, 4, 8]);
    let replicas = if rng.chance(1, 3) { 5 } else { 3 };
    scenario.architecture = Architecture::Ownership { shards, replicas };
    let like = scenario.topology.nodes.first().cloned().unwrap_or_default();
    let clocks_agree = rng.chance(3, 4);
    let nodes = (1..=count).map(|number| {
        let off_ms = if clocks_agree { 0 } else { rng.below(2_000) };
        NodeSpec { node: NodeId(number), wall_ms: like.wall_ms + off_ms, ..like.clone() }
    });
    scenario.topology.nodes = nodes.collect();
    let (min, max) = *rng.pick(&[(50, 500), (50, 500), (500, 3_000), (1_000, 20_000)]);
    scenario.topology.peers = LinkConfig { latency_us: RandomRange { min, max }, ..LinkConfig::default() };
}

/// Assigns the cluster's nodes to every client, and a random node to every fault.
pub(crate) fn spread(scenario: &mut Scenario, rng: &mut Rng) {
    let nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|node| node.node).collect();
    for client in &mut scenario.clients {
        settle(client, &nodes, rng);
    }
    for fault in &mut scenario.faults {
        fault.kind = fault.kind.clone().at_node(*rng.pick(&nodes));
    }
}

/// Lets a client connect to all nodes of a cluster, beginning with any of them. The client gets a longer
/// response timeout, since a CONNECT may have to wait for an election.
pub(crate) fn settle(client: &mut ClientSpec, nodes: &[NodeId], rng: &mut Rng) {
    client.nodes = shuffled(rng, nodes);
    client.failover = *rng.pick(&[
        FailoverPolicy::Stay,
        FailoverPolicy::Stay,
        FailoverPolicy::Next,
        FailoverPolicy::Random,
    ]);
    // A timeout of zero marks a client that never waits for responses, and must stay zero.
    if client.conduct.patience_ms > 0 {
        client.conduct.patience_ms = rng.between(1_500, 5_000);
    }
}

/// Delays everything until the cluster has been founded.
pub(crate) fn shift(scenario: &mut Scenario) {
    let by = Duration::from_millis(START_MS);
    for client in &mut scenario.clients {
        client.connect_at = client.connect_at.map(|at| at + by);
        if let Some(load) = &mut client.workload {
            (load.from, load.until) = (load.from + by, load.until + by);
        }
    }
    for step in &mut scenario.steps {
        if let Trigger::At(at) = &mut step.when {
            *at = *at + by;
        }
    }
    for fault in &mut scenario.faults {
        (fault.from, fault.until) = (fault.from + by, fault.until + by);
    }
    for list in scenario.acl.iter_mut().filter(|list| list.from > Instant::ZERO) {
        list.from = list.from + by;
    }
    scenario.phases = PhaseDurations { safety_ms: scenario.phases.safety_ms + START_MS, ..scenario.phases };
}

/// Scales all times of the scenario up.
fn stretch(scenario: &mut Scenario) {
    let longer = |at: Instant| Instant::from_nanos(at.as_nanos() * STRETCH);
    for client in &mut scenario.clients {
        if let Some(load) = &mut client.workload {
            load.until = longer(load.until);
            load.pause_ms =
                RandomRange { min: load.pause_ms.min * STRETCH, max: load.pause_ms.max * STRETCH };
        }
    }
    for Fault { from, until, .. } in &mut scenario.faults {
        (*from, *until) = (longer(*from), longer(*until));
    }
    scenario.acl.iter_mut().for_each(|list| list.from = longer(list.from));
    scenario.phases.safety_ms *= STRETCH;
}

/// Limits the clients' publish rates. One seed with ten thousand messages takes as long as twenty seeds with
/// a few hundred, which find more bugs.
fn throttle(scenario: &mut Scenario) {
    for load in scenario.clients.iter_mut().filter_map(|client| client.workload.as_mut()) {
        load.pause_ms = RandomRange { min: load.pause_ms.min.max(20), max: load.pause_ms.max.max(120) };
    }
}

#[cfg(test)]
mod tests {
    use super::{Fault, FaultKind, Scenario};
    use std::collections::BTreeSet;

    #[test]
    fn seeds_reach_every_fault_between_nodes_and_clusters_of_three_to_seven() {
        let all: Vec<Scenario> = (0..400).map(crate::generate::generator::cluster_scenario).collect();
        let kinds: BTreeSet<&str> =
            all.iter().flat_map(|scenario| scenario.faults.iter().map(|fault| fault.kind.name())).collect();
        for kind in super::faults::NAMES.iter().chain(&super::members::NAMES) {
            assert!(kinds.contains(kind), "{kind} is never drawn: {kinds:?}");
        }
        let founders =
            |scenario: &Scenario| scenario.topology.nodes.iter().filter(|node| !node.joins).count();
        let sizes: BTreeSet<usize> = all.iter().map(founders).collect();
        assert_eq!(sizes.into_iter().collect::<Vec<_>>(), [3, 4, 5, 6, 7]);
        let is_setting = |fault: &Fault| matches!(fault.kind, FaultKind::LowThreshold { .. });
        // Few seeds draw none of the many faults, so this takes a larger sample.
        let mut sample = (0..4_000).map(crate::generate::generator::cluster_scenario);
        assert!(sample.any(|scenario| scenario.faults.iter().all(is_setting)), "every seed has a fault");
    }
}
