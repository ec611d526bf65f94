//! Tests of leadership transfer: to each group's preferred leader, and away from a node that shuts
//! down.

mod delegated_ack;
mod fencing;
mod qos0_loss;
mod qos0_order;
mod session_queries;

use crate::support::{
    RAFT, SHARDS, connect, elections, is_leadership_change, leaders, pubacks, publish_to, started,
};
use broker_core::{Broker as _, Input};
use quorate_testbed::NodeEvent;
use quorate_testbed::network::InFlightFrame;
use quorate_testbed::prelude::*;
use std::collections::BTreeMap;

const STABLE_PERIOD: Duration = Duration::from_secs(10);
const ELECTION: Duration = Duration::from_secs(4);
const SEEDS: u64 = 8;

/// The start of a leadership transfer.
#[derive(Debug, PartialEq)]
struct TransferStart {
    at: Instant,
    shard: ShardId,
    from: u32,
    to: u32,
}

fn transfers_since(bed: &Testbed, since: Instant) -> Vec<TransferStart> {
    let transfers = bed.events.iter().filter_map(|&NodeEvent { at, node, ref event }| match *event {
        Event::HandingOver { shard, to } if at >= since => {
            Some(TransferStart { at, shard, from: node, to: to.0 })
        }
        _ => None,
    });
    transfers.collect()
}

/// The preferred leader of each group.
fn preferred(bed: &Testbed) -> BTreeMap<ShardId, u32> {
    bed.metadata(1).leaders().into_iter().map(|(shard, leader)| (shard, leader.0)).collect()
}

/// The other two nodes of a three-node cluster.
fn others(node: u32) -> [u32; 2] {
    [node % 3 + 1, (node + 1) % 3 + 1]
}

/// A three-node cluster just after its first elections, before any transfer to a preferred leader.
fn elected(seed: u64) -> Testbed {
    let mut bed = started(3, 100 * seed);
    bed.advance(Duration::from_secs(3));
    assert_eq!(leaders(&bed).len(), usize::from(SHARDS) + 1, "every group has a leader");
    assert!(transfers_since(&bed, Instant::ZERO).is_empty(), "no leadership has been stable for long enough");
    bed
}

/// A three-node cluster with its preferred leaders.
fn balanced(seed: u64) -> Testbed {
    let mut bed = elected(seed);
    bed.advance(STABLE_PERIOD + Duration::from_secs(3));
    bed
}

#[test]
fn leadership_converges_on_preferred_leaders() {
    let mut moved = 0;
    for seed in 0..SEEDS {
        let mut bed = elected(seed);
        let elected_at: BTreeMap<_, _> =
            elections(&bed).into_iter().map(|(shard, election)| (shard, election.at)).collect();
        bed.advance(STABLE_PERIOD + Duration::from_secs(3));
        assert_eq!(leaders(&bed), preferred(&bed), "seed {seed}");
        let requested = transfers_since(&bed, Instant::ZERO);
        for event in &requested {
            assert!(event.at >= elected_at[&event.shard] + STABLE_PERIOD, "{event:?} is too early");
            let others = requested.iter().filter(|other| other.from == event.from && other.at == event.at);
            assert_eq!(others.count(), 1, "one at a time");
        }
        moved += requested.len();
        let (now, before) = (bed.now, bed.count_events(is_leadership_change));
        bed.advance(Duration::from_secs(60));
        assert_eq!(bed.count_events(is_leadership_change), before, "no leadership moves after {now:?}");
    }
    assert!(moved >= 20, "{moved} groups moved");
}

#[test]
fn reconnect_restarts_stability_period() {
    let mut bed = elected(1);
    bed.advance(Duration::from_secs(8));
    for (one, other) in [(1, 2), (1, 3), (2, 3)] {
        bed.unlink(one, other);
        bed.link(one, other);
    }
    let linked_at = bed.now;
    bed.advance(STABLE_PERIOD + Duration::from_secs(3));
    assert_eq!(leaders(&bed), preferred(&bed));
    assert!(transfers_since(&bed, Instant::ZERO).iter().all(|event| event.at >= linked_at + STABLE_PERIOD));
}

#[test]
fn declined_transfer_is_retried_after_stability_period() {
    let mut bed = elected(2);
    let (shard, leader, to) = shard_with_non_preferred_leader(&bed);
    // A node that is shutting down declines leadership transfers.
    bed.input(to, Input::Shutdown);
    bed.settle();
    bed.advance(STABLE_PERIOD + Duration::from_secs(25));
    let requested = transfers_since(&bed, Instant::ZERO).into_iter();
    let requested = requested.filter(|event| (event.from, event.shard, event.to) == (leader, shard, to));
    let requested: Vec<Instant> = requested.map(|event| event.at).collect();
    assert!(requested.len() >= 2, "the transfer is retried: {requested:?}");
    assert!(requested.windows(2).all(|pair| pair[0] + STABLE_PERIOD <= pair[1]), "{requested:?}");
    assert_eq!(leaders(&bed)[&shard], leader);
}

#[test]
fn uncommitted_publishes_pause_reading() {
    let mut bed = elected(3);
    let client = connect(&mut bed, 1);
    (1..4_096).for_each(|_| bed.write(client, &[retain("a", "X", QOS0, 0)]));
    assert!(!bed.is_read_paused(client), "4,095 packets may wait");
    bed.write(client, &[retain("a", "X", QOS0, 0)]);
    assert!(bed.is_read_paused(client), "reading pauses at 4,096 packets");
    bed.settle();
    assert!(!bed.is_read_paused(client), "all are committed");
}

#[test]
fn heartbeats_are_answered_with_the_next_frame_and_keep_their_leaders() {
    let mut bed = balanced(4);
    let is_raft_reply = |frame: &InFlightFrame| frame.is_reply && frame.kind() == RAFT;
    let changes = bed.count_events(is_leadership_change);
    assert!(!bed.capture(|bed| bed.advance(Duration::from_secs(30))).iter().any(is_raft_reply));
    assert_eq!(bed.count_events(is_leadership_change), changes);
    let client = connect(&mut bed, 1);
    let frames = bed.capture(|bed| bed.send(client, retain("a", "X", QOS0, 0)));
    assert!(frames.iter().any(is_raft_reply), "followers acknowledge log entries at once");
}

/// Finds a shard that is not led by its preferred leader. Returns the shard, its leader and its
/// preferred leader.
fn shard_with_non_preferred_leader(bed: &Testbed) -> (ShardId, u32, u32) {
    let (leaders, preferred) = (leaders(bed), preferred(bed));
    let shards = (0..SHARDS).map(ShardId).map(|shard| (shard, leaders[&shard], preferred[&shard]));
    shards.into_iter().find(|(_, leader, to)| leader != to).expect("some shard has a non-preferred leader")
}

#[test]
fn request_during_failed_transfer_completes_afterwards() {
    let connected = || {
        let mut bed = elected(5);
        let (shard, leader, to) = shard_with_non_preferred_leader(&bed);
        let client = connect(&mut bed, 6 - leader - to);
        (bed, shard, leader, to, client)
    };
    let (mut bed, shard, ..) = connected();
    bed.advance(STABLE_PERIOD + Duration::from_secs(3));
    let requested = transfers_since(&bed, Instant::ZERO);
    let requested =
        requested.iter().find(|event| event.shard == shard).expect("the shard's leadership is transferred");
    // Repeat the run, but drop the leader's frames to the transfer target.
    let (mut bed, shard, leader, to, client) = connected();
    let before = requested.at.saturating_since(bed.now).saturating_sub(TICK);
    bed.advance(before);
    bed.network.blocked.insert((leader, to));
    bed.advance(TICK);
    // Another node may hand over another shard at the same time.
    assert!(transfers_since(&bed, requested.at).contains(requested));
    bed.send(client, publish_to(shard, false));
    bed.advance(Duration::from_millis(800));
    assert_eq!(pubacks(&bed, client), 0);
    bed.network.blocked.clear();
    bed.advance(Duration::from_millis(300));
    assert_eq!((leaders(&bed)[&shard], pubacks(&bed, client)), (leader, 1));
}

#[test]
fn graceful_shutdown_causes_no_election() {
    for seed in 0..SEEDS {
        let mut bed = elected(seed);
        let stopping = leaders(&bed).into_values().next().expect("the group has a leader");
        let (led, now) = (leaders(&bed), bed.now);
        bed.input(stopping, Input::Shutdown);
        assert!(!bed.node(stopping).may_stop(), "leadership must be transferred first");
        bed.settle();
        assert_eq!(bed.now, now, "the transfer must not wait for a timer");
        if !bed.node(stopping).may_stop() {
            // A follower that has not responded in the current second counts as lagging until it
            // responds.
            bed.advance(Duration::from_millis(300));
        }
        assert!(bed.node(stopping).may_stop(), "seed {seed}: {:?}", transfers_since(&bed, now));
        let after = leaders(&bed);
        assert!(after.values().all(|leader| *leader != stopping), "seed {seed}");
        assert!(led.iter().all(|(shard, leader)| *leader == stopping || after[shard] == *leader));
        bed.kill(stopping);
        let before = bed.count_events(is_leadership_change);
        bed.advance(Duration::from_secs(5));
        assert_eq!(bed.count_events(is_leadership_change), before, "seed {seed}: no election follows");
    }
}

#[test]
fn shutdown_does_not_wait_without_transfer_target() {
    let mut bed = elected(3);
    for node in [1, 2, 3] {
        bed.input(node, Input::Shutdown);
    }
    bed.settle();
    bed.advance(Duration::from_millis(300));
    assert!([1, 2, 3].iter().all(|node| bed.node(*node).may_stop()), "all have declined");

    let mut alone = started(1, 1);
    alone.advance(Duration::from_secs(3));
    assert_eq!(leaders(&alone).len(), usize::from(SHARDS) + 1);
    alone.input(1, Input::Shutdown);
    assert!(alone.node(1).may_stop());
}

#[test]
fn transfer_at_shutdown_times_out() {
    let mut bed = elected(4);
    let stopping = leaders(&bed).into_values().next().expect("the group has a leader");
    bed.network.blocked.extend(others(stopping).map(|other| (stopping, other)));
    bed.input(stopping, Input::Shutdown);
    bed.settle();
    bed.advance(Duration::from_millis(900));
    assert!(!bed.node(stopping).may_stop(), "the transfer has not timed out yet");
    bed.advance(Duration::from_millis(1_200));
    assert!(bed.node(stopping).may_stop());
}
