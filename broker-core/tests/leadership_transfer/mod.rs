//! Tests of leadership transfer: to each group's preferred leader, and away from a node that shuts
//! down.

mod fencing;
mod qos0_order;
mod session_queries;
mod vouching;

use crate::nodes::{Nodes, SHARDS};
use broker_core::Input;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use std::collections::BTreeMap;

const TICK: Duration = Duration::from_millis(100);
const STABLE_PERIOD: Duration = Duration::from_secs(10);
const SEEDS: u64 = 8;

/// A three-node cluster just after its first elections, before any transfer to a preferred leader.
fn elected(seed: u64) -> Nodes {
    let mut nodes = Nodes::new(3, 100 * seed);
    nodes.advance(Duration::from_secs(3));
    assert_eq!(nodes.leaders().len(), usize::from(SHARDS) + 1, "every group has a leader");
    assert!(nodes.transfers_since(Instant::ZERO).is_empty(), "no leadership has been stable for long enough");
    nodes
}

#[test]
fn leadership_converges_on_preferred_leaders() {
    let mut moved = 0;
    for seed in 0..SEEDS {
        let mut nodes = elected(seed);
        let elected_at: BTreeMap<_, _> =
            nodes.leadership_events.iter().map(|event| (event.shard, event.at)).collect();
        nodes.advance(STABLE_PERIOD + Duration::from_secs(3));
        assert_eq!(nodes.leaders(), nodes.preferred(), "seed {seed}");
        let requested = nodes.transfers_since(Instant::ZERO);
        for event in &requested {
            assert!(event.at >= elected_at[&event.shard] + STABLE_PERIOD, "{event:?} is too early");
            let others = requested.iter().filter(|other| other.node == event.node && other.at == event.at);
            assert_eq!(others.count(), 1, "one at a time");
        }
        moved += requested.len();
        let (now, before) = (nodes.now, nodes.leadership_events.len());
        nodes.advance(Duration::from_secs(60));
        assert_eq!(nodes.leadership_events.len(), before, "no leadership moves after {now:?}");
    }
    assert!(moved >= 20, "{moved} groups moved");
}

#[test]
fn reconnect_restarts_stability_period() {
    let mut nodes = elected(1);
    nodes.advance(Duration::from_secs(8));
    let all = [1, 2, 3].map(NodeId);
    for (one, other) in [(0, 1), (0, 2), (1, 2)].map(|(one, other)| (all[one], all[other])) {
        nodes.unlink(one, other);
        nodes.link(one, other);
    }
    let linked_at = nodes.now;
    nodes.advance(STABLE_PERIOD + Duration::from_secs(3));
    assert_eq!(nodes.leaders(), nodes.preferred());
    assert!(nodes.transfers_since(Instant::ZERO).iter().all(|event| event.at >= linked_at + STABLE_PERIOD));
}

#[test]
fn declined_transfer_is_retried_after_stability_period() {
    let mut nodes = elected(2);
    let (shard, leader, to) = shard_with_non_preferred_leader(&nodes);
    // A node that is shutting down declines leadership transfers.
    nodes.input(to, Input::Shutdown);
    nodes.settle();
    nodes.advance(STABLE_PERIOD + Duration::from_secs(25));
    let requested = nodes.transfers_since(Instant::ZERO).into_iter();
    let requested =
        requested.filter(|event| (event.node, event.shard, event.transfer_to) == (leader, shard, Some(to)));
    let requested: Vec<Instant> = requested.map(|event| event.at).collect();
    assert!(requested.len() >= 2, "the transfer is retried: {requested:?}");
    assert!(requested.windows(2).all(|pair| pair[0] + STABLE_PERIOD <= pair[1]), "{requested:?}");
    assert_eq!(nodes.leaders()[&shard], leader);
}

#[test]
fn uncommitted_publishes_pause_reading() {
    let mut nodes = elected(3);
    nodes.connect(NodeId(1));
    for _ in 1..4_096 {
        nodes.retain(NodeId(1));
    }
    assert!(!nodes.is_read_paused, "4,095 packets may wait");
    nodes.retain(NodeId(1));
    assert!(nodes.is_read_paused, "reading pauses at 4,096 packets");
    nodes.settle();
    assert!(!nodes.is_read_paused, "all are committed");
}

#[test]
fn heartbeats_are_answered_with_the_next_frame_and_keep_their_leaders() {
    let mut nodes = elected(4);
    nodes.advance(STABLE_PERIOD + Duration::from_secs(3));
    let (before, event) = (nodes.immediate_raft_messages, nodes.leadership_events.len());
    nodes.advance(Duration::from_secs(30));
    assert_eq!((nodes.immediate_raft_messages, nodes.leadership_events.len()), (before, event));
    nodes.connect(NodeId(1));
    nodes.retain(NodeId(1));
    nodes.settle();
    assert!(nodes.immediate_raft_messages > before, "entries are answered at once");
}

/// Finds a shard that is not led by its preferred leader. Returns the shard, its leader and its
/// preferred leader.
fn shard_with_non_preferred_leader(nodes: &Nodes) -> (ShardId, NodeId, NodeId) {
    let (leaders, preferred) = (nodes.leaders(), nodes.preferred());
    let shards = (0..SHARDS).map(ShardId).map(|shard| (shard, leaders[&shard], preferred[&shard]));
    shards.into_iter().find(|(_, leader, to)| leader != to).expect("some shard has a non-preferred leader")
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
    nodes.advance(STABLE_PERIOD + Duration::from_secs(3));
    let requested = nodes.transfers_since(Instant::ZERO);
    let requested =
        requested.iter().find(|event| event.shard == shard).expect("the shard's leadership is transferred");
    // Repeat the run, but drop the leader's frames to the transfer target.
    let (mut nodes, shard, leader, to, gateway) = connected();
    let before = requested.at.saturating_since(nodes.now).saturating_sub(TICK);
    nodes.advance(before);
    nodes.blocked.insert((leader, to));
    nodes.advance(TICK);
    // Another node may hand over another shard at the same time.
    assert!(nodes.transfers_since(requested.at).contains(requested));
    nodes.publish(gateway, shard);
    nodes.settle();
    nodes.advance(Duration::from_millis(800));
    assert_eq!(nodes.acknowledged, 0);
    nodes.blocked.clear();
    nodes.advance(Duration::from_millis(300));
    assert_eq!((nodes.leaders()[&shard], nodes.acknowledged), (leader, 1));
}

#[test]
fn graceful_shutdown_causes_no_election() {
    for seed in 0..SEEDS {
        let mut nodes = elected(seed);
        let stopping = nodes.leaders().into_values().next().expect("the group has a leader");
        let (led, now) = (nodes.leaders(), nodes.now);
        nodes.input(stopping, Input::Shutdown);
        assert!(!nodes.may_stop(stopping.0), "leadership must be transferred first");
        nodes.settle();
        assert_eq!(nodes.now, now, "no time was needed");
        if !nodes.may_stop(stopping.0) {
            // A follower that has not responded in the current second counts as lagging until it
            // responds.
            nodes.advance(Duration::from_millis(300));
        }
        assert!(nodes.may_stop(stopping.0), "seed {seed}: {:?}", nodes.transfers_since(now));
        let after = nodes.leaders();
        assert!(after.values().all(|leader| *leader != stopping), "seed {seed}");
        assert!(led.iter().all(|(shard, leader)| *leader == stopping || after[shard] == *leader));
        nodes.kill(stopping);
        let before = nodes.leadership_events.len();
        nodes.advance(Duration::from_secs(5));
        assert_eq!(nodes.leadership_events.len(), before, "seed {seed}: no election follows");
    }
}

#[test]
fn shutdown_does_not_wait_without_transfer_target() {
    let mut nodes = elected(3);
    for node in [1, 2, 3].map(NodeId) {
        nodes.input(node, Input::Shutdown);
    }
    nodes.settle();
    nodes.advance(Duration::from_millis(300));
    assert!([1, 2, 3].iter().all(|node| nodes.may_stop(*node)), "all have declined");

    let mut alone = Nodes::new(1, 1);
    alone.advance(Duration::from_secs(3));
    assert_eq!(alone.leaders().len(), usize::from(SHARDS) + 1);
    alone.input(NodeId(1), Input::Shutdown);
    assert!(alone.may_stop(1));
}

#[test]
fn transfer_at_shutdown_times_out() {
    let mut nodes = elected(4);
    let stopping = nodes.leaders().into_values().next().expect("the group has a leader");
    for other in [1, 2, 3].map(NodeId).into_iter().filter(|other| *other != stopping) {
        nodes.blocked.insert((stopping, other));
    }
    nodes.input(stopping, Input::Shutdown);
    nodes.settle();
    nodes.advance(Duration::from_millis(900));
    assert!(!nodes.may_stop(stopping.0), "the transfer has not timed out yet");
    nodes.advance(Duration::from_millis(1_200));
    assert!(nodes.may_stop(stopping.0));
}
