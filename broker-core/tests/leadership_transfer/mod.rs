//! Tests of leadership transfer: to each group's preferred leader, and away from a node that shuts
//! down.

mod fencing;
mod vouching;

use crate::nodes::{Nodes, SHARDS};
use broker_core::api::Input;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use std::collections::BTreeMap;

const TICK: Duration = Duration::from_millis(100);
const STEADY: Duration = Duration::from_secs(10);
const SEEDS: u64 = 8;

/// A three-node cluster just after its first elections, before any transfer to a preferred leader.
fn elected(seed: u64) -> Nodes {
    let mut nodes = Nodes::new(3, 100 * seed);
    nodes.pass(Duration::from_secs(3));
    assert_eq!(nodes.leaders().len(), usize::from(SHARDS) + 1, "every group has a leader");
    assert!(nodes.transfers_since(Instant::ZERO).is_empty(), "nobody has led for long enough");
    nodes
}

#[test]
fn leadership_converges_on_preferred_leaders() {
    let mut moved = 0;
    for seed in 0..SEEDS {
        let mut nodes = elected(seed);
        let elected_at: BTreeMap<_, _> = nodes.said.iter().map(|said| (said.shard, said.at)).collect();
        nodes.pass(STEADY + Duration::from_secs(3));
        assert_eq!(nodes.leaders(), nodes.preferred(), "seed {seed}");
        let asked = nodes.transfers_since(Instant::ZERO);
        for said in &asked {
            assert!(said.at >= elected_at[&said.shard] + STEADY, "{said:?} is too early");
            let others = asked.iter().filter(|other| other.node == said.node && other.at == said.at);
            assert_eq!(others.count(), 1, "one at a time");
        }
        moved += asked.len();
        let (now, before) = (nodes.now, nodes.said.len());
        nodes.pass(Duration::from_secs(60));
        assert_eq!(nodes.said.len(), before, "and nothing moves from {now:?} on");
    }
    assert!(moved >= 20, "{moved} groups moved");
}

#[test]
fn reconnect_restarts_stability_period() {
    let mut nodes = elected(1);
    nodes.pass(Duration::from_secs(8));
    let all = [1, 2, 3].map(NodeId);
    for (one, other) in [(0, 1), (0, 2), (1, 2)].map(|(one, other)| (all[one], all[other])) {
        nodes.unlink(one, other);
        nodes.link(one, other);
    }
    let linked_at = nodes.now;
    nodes.pass(STEADY + Duration::from_secs(3));
    assert_eq!(nodes.leaders(), nodes.preferred());
    assert!(nodes.transfers_since(Instant::ZERO).iter().all(|said| said.at >= linked_at + STEADY));
}

#[test]
fn declined_transfer_is_retried_after_stability_period() {
    let mut nodes = elected(2);
    let (shard, leader, to) = shard_with_non_preferred_leader(&nodes);
    // A node that is shutting down declines leadership transfers.
    nodes.input(to, Input::Shutdown);
    nodes.settle();
    nodes.pass(STEADY + Duration::from_secs(25));
    let asked = nodes.transfers_since(Instant::ZERO).into_iter();
    let asked = asked.filter(|said| (said.node, said.shard, said.asks) == (leader, shard, Some(to)));
    let asked: Vec<Instant> = asked.map(|said| said.at).collect();
    assert!(asked.len() >= 2, "it is asked again: {asked:?}");
    assert!(asked.windows(2).all(|pair| pair[0] + STEADY <= pair[1]), "{asked:?}");
    assert_eq!(nodes.leaders()[&shard], leader);
}

#[test]
fn uncommitted_publishes_pause_reading() {
    let mut nodes = elected(3);
    nodes.connect(NodeId(1));
    for _ in 1..4_096 {
        nodes.retain(NodeId(1));
    }
    assert!(!nodes.pauses, "4,095 packets may wait");
    nodes.retain(NodeId(1));
    assert!(nodes.pauses, "not one more");
    nodes.settle();
    assert!(!nodes.pauses, "all are committed");
}

#[test]
fn heartbeats_are_answered_with_the_next_frame_and_keep_their_leaders() {
    let mut nodes = elected(4);
    nodes.pass(STEADY + Duration::from_secs(3));
    let (before, said) = (nodes.prompt, nodes.said.len());
    nodes.pass(Duration::from_secs(30));
    assert_eq!((nodes.prompt, nodes.said.len()), (before, said));
    nodes.connect(NodeId(1));
    nodes.retain(NodeId(1));
    nodes.settle();
    assert!(nodes.prompt > before, "entries are answered at once");
}

/// Finds a shard that is not led by its preferred leader. Returns the shard, its leader and its
/// preferred leader.
fn shard_with_non_preferred_leader(nodes: &Nodes) -> (ShardId, NodeId, NodeId) {
    let (leaders, preferred) = (nodes.leaders(), nodes.preferred());
    let shards = (0..SHARDS).map(ShardId).map(|shard| (shard, leaders[&shard], preferred[&shard]));
    shards.into_iter().find(|(_, leader, to)| leader != to).expect("one is led by another")
}

#[test]
fn request_during_failed_transfer_completes_afterwards() {
    let connected = || {
        let mut nodes = elected(5);
        let (shard, leader, to) = shard_with_non_preferred_leader(&nodes);
        let gateway = NodeId(6 - leader.0 - to.0);
        nodes.connect(gateway);
        (nodes, shard, leader, to, gateway)
    };
    let (mut nodes, shard, ..) = connected();
    nodes.pass(STEADY + Duration::from_secs(3));
    let asked = nodes.transfers_since(Instant::ZERO);
    let asked = asked.iter().find(|said| said.shard == shard).expect("it is handed over");
    // Repeat the run, but drop the leader's frames to the transfer target.
    let (mut nodes, shard, leader, to, gateway) = connected();
    let before = asked.at.saturating_since(nodes.now).saturating_sub(TICK);
    nodes.pass(before);
    nodes.deaf.insert((leader, to));
    nodes.pass(TICK);
    // Another node may hand over another shard at the same time.
    assert!(nodes.transfers_since(asked.at).contains(asked));
    nodes.publish(gateway, shard);
    nodes.settle();
    nodes.pass(Duration::from_millis(800));
    assert_eq!(nodes.acknowledged, 0);
    nodes.deaf.clear();
    nodes.pass(Duration::from_millis(300));
    assert_eq!((nodes.leaders()[&shard], nodes.acknowledged), (leader, 1));
}

#[test]
fn graceful_shutdown_causes_no_election() {
    for seed in 0..SEEDS {
        let mut nodes = elected(seed);
        let stops = nodes.leaders().into_values().next().expect("somebody leads");
        let (led, now) = (nodes.leaders(), nodes.now);
        nodes.input(stops, Input::Shutdown);
        assert!(!nodes.may_stop(stops.0), "others have to be asked first");
        nodes.settle();
        assert_eq!(nodes.now, now, "no time was needed");
        if !nodes.may_stop(stops.0) {
            // A follower that has not responded in the current second counts as lagging until it
            // responds.
            nodes.pass(Duration::from_millis(300));
        }
        assert!(nodes.may_stop(stops.0), "seed {seed}: {:?}", nodes.transfers_since(now));
        let after = nodes.leaders();
        assert!(after.values().all(|leader| *leader != stops), "seed {seed}");
        assert!(led.iter().all(|(shard, leader)| *leader == stops || after[shard] == *leader));
        nodes.end(stops);
        let before = nodes.said.len();
        nodes.pass(Duration::from_secs(5));
        assert_eq!(nodes.said.len(), before, "seed {seed}: nobody was elected");
    }
}

#[test]
fn shutdown_does_not_wait_without_transfer_target() {
    let mut nodes = elected(3);
    for node in [1, 2, 3].map(NodeId) {
        nodes.input(node, Input::Shutdown);
    }
    nodes.settle();
    nodes.pass(Duration::from_millis(300));
    assert!([1, 2, 3].iter().all(|node| nodes.may_stop(*node)), "all have declined");

    let mut alone = Nodes::new(1, 1);
    alone.pass(Duration::from_secs(3));
    assert_eq!(alone.leaders().len(), usize::from(SHARDS) + 1);
    alone.input(NodeId(1), Input::Shutdown);
    assert!(alone.may_stop(1));
}

#[test]
fn transfer_at_shutdown_times_out() {
    let mut nodes = elected(4);
    let stops = nodes.leaders().into_values().next().expect("somebody leads");
    for other in [1, 2, 3].map(NodeId).into_iter().filter(|other| *other != stops) {
        nodes.deaf.insert((stops, other));
    }
    nodes.input(stops, Input::Shutdown);
    nodes.settle();
    nodes.pass(Duration::from_millis(900));
    assert!(!nodes.may_stop(stops.0), "they may answer yet");
    nodes.pass(Duration::from_millis(1_200));
    assert!(nodes.may_stop(stops.0));
}
