//! The operator changes the replica count while nodes fail or restart.

use crate::support::simulation::simulate;
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use sim::RunOutcome;
use sim::history::{EventKind, Packet, QoS, Version};
use sim::scenario::{Action, ClientSpec, FaultKind, NodeSpec, PublishSpec, Scenario, Trigger};
use std::collections::{BTreeMap, BTreeSet};

const SHARDS: u16 = 2;
/// The number of retained publishes that probe the shards, each on its own topic.
const PROBES: usize = 12;

fn cluster(seed: u64, nodes: u32, replicas: u8) -> Scenario {
    Scenario::cluster("replica count", seed, nodes, SHARDS, replicas)
}

fn at(scenario: &mut Scenario, at_ms: u64, kind: FaultKind) {
    scenario.fault(at_ms, at_ms, kind);
}

/// Runs the scenario, and asserts that node 1 acknowledges writes to all shards from `at_ms` on.
fn assert_serves(mut scenario: Scenario, at_ms: u64) -> RunOutcome {
    let connect_at = Some(Instant::from_millis(at_ms));
    let spec = ClientSpec { nodes: vec![NodeId(1)], connect_at, ..ClientSpec::durable("probe", Version::V5) };
    let client = scenario.client(spec);
    for number in 0..PROBES {
        let publish =
            PublishSpec { retain: true, ..PublishSpec::new(&format!("t/{number}"), QoS::AtLeastOnce) };
        scenario.step(Trigger::At(Instant::from_millis(at_ms + 1_000)), client, Action::Publish(publish));
    }
    scenario.phases.safety_ms = at_ms + 2_000;
    let outcome = simulate(&scenario);
    let acknowledged = outcome.history.records.iter().filter(
        |record| matches!(&record.kind, EventKind::Received { packet: Packet::PubAck(ack), .. } if ack.reason < 0x80),
    );
    assert_eq!(acknowledged.count(), PROBES, "seed {}", scenario.seed);
    outcome
}

/// The net change in the number of replicas of each Raft group whose replicas have changed.
fn growth(outcome: &RunOutcome) -> Vec<i32> {
    let mut changes: BTreeMap<ShardId, i32> = BTreeMap::new();
    for (_, _, event) in outcome.history.events() {
        match event {
            Event::ReplicaBegun { shard } => *changes.entry(*shard).or_default() += 1,
            Event::ReplicaGivenUp { shard } => *changes.entry(*shard).or_default() -= 1,
            _ => {}
        }
    }
    changes.into_values().collect()
}

/// The members at the end, as node 1 knows them.
fn last_members(outcome: &RunOutcome) -> BTreeSet<u32> {
    let last = outcome.history.records.iter().rev().find_map(|record| match &record.kind {
        EventKind::Cluster { node: NodeId(1), members, .. } => Some(members),
        _ => None,
    });
    last.expect("node 1 reports its members").iter().map(|node| node.0).collect()
}

#[test]
fn after_raising_the_count_to_five_any_two_nodes_may_fail() {
    for (seed, failed) in (0..).zip([[2, 3], [2, 4], [2, 5], [3, 4], [3, 5], [4, 5]]) {
        let mut scenario = cluster(seed, 5, 3);
        at(&mut scenario, 3_000, FaultKind::SetReplicas { replicas: 5 });
        // Restart the whole cluster while the replica count is changing. The change must still complete.
        for node in (1..=5).map(NodeId) {
            scenario.fault(3_800, 4_000, FaultKind::PowerLoss { node });
        }
        for node in failed.map(NodeId) {
            at(&mut scenario, 14_000, FaultKind::PermanentFailure { node });
        }
        assert_serves(scenario, 19_000);
    }
}

#[test]
fn lowering_the_count_keeps_the_quorum_when_two_nodes_have_failed() {
    for (seed, failed) in (0..).zip([[2, 3], [3, 5], [4, 5]]) {
        let mut scenario = cluster(seed, 5, 5);
        for node in failed.map(NodeId) {
            at(&mut scenario, 3_000, FaultKind::PermanentFailure { node });
            at(&mut scenario, 14_000, FaultKind::Leave { node });
        }
        at(&mut scenario, 7_000, FaultKind::SetReplicas { replicas: 3 });
        let outcome = assert_serves(scenario, 22_000);
        assert_eq!(last_members(&outcome), (1..=5).filter(|node| !failed.contains(node)).collect());
    }
}

#[test]
fn the_only_remaining_replica_leads_again_after_a_restart() {
    for seed in 0..10 {
        let mut scenario = cluster(seed, 2, 2);
        at(&mut scenario, 4_000, FaultKind::SetReplicas { replicas: 1 });
        for node in [1, 2].map(NodeId) {
            let at_ms = 4_200 + 200 * seed;
            scenario.fault(at_ms, at_ms + 100, FaultKind::PowerLoss { node });
        }
        assert_serves(scenario, 13_000);
    }
}

#[test]
fn a_node_that_joins_after_a_change_may_have_the_founding_count_in_its_configuration() {
    let mut scenario = cluster(0, 3, 1);
    scenario.topology.nodes.push(NodeSpec { node: NodeId(4), joins: true, ..NodeSpec::default() });
    at(&mut scenario, 3_000, FaultKind::SetReplicas { replicas: 3 });
    at(&mut scenario, 4_000, FaultKind::Join { node: NodeId(4) });
    let outcome = assert_serves(scenario, 14_000);
    assert_eq!(growth(&outcome), [2; SHARDS as usize + 1]);
    let mut events = outcome.history.events();
    assert!(events.any(|(_, node, event)| node == NodeId(4) && matches!(event, Event::ReplicaBegun { .. })));
}
