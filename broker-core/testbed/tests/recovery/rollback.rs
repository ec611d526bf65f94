//! Tests of data directories that were copied from a running cluster and restored later.

use super::{ELECTIONS, SEEDS, cluster, commits_everywhere, reporters};
use crate::support::{SHARDS, connect, is_leadership_change};
use broker_core::wal::Recovered;
use quorate_testbed::prelude::*;
use std::collections::BTreeSet;

fn is_divergence(event: &Event) -> bool {
    matches!(event, Event::ReplicaDiverged { .. })
}

fn is_error(event: &Event) -> bool {
    is_divergence(event) || matches!(event, Event::PeerFrameRefused { .. })
}

#[test]
fn a_rolled_back_follower_is_repaired_by_its_leaders() {
    for seed in 0..SEEDS {
        let mut bed = cluster(seed);
        let client = connect(&mut bed, 1);
        let copy = bed.log(3).clone();
        assert!(commits_everywhere(&mut bed, client, 20));
        bed.kill(3);
        *bed.log(3) = copy;
        bed.start(3);
        bed.advance(ELECTIONS);
        assert_eq!(reporters(&bed, is_error), BTreeSet::new(), "seed {seed}");

        bed.kill(2);
        bed.advance(ELECTIONS);
        assert!(commits_everywhere(&mut bed, client, 1), "seed {seed}: node 3 must be part of every quorum");
    }
}

/// A stopped cluster whose data directories were copied one after the other, node 3 last.
fn skewed_copies(seed: u64) -> Testbed {
    let mut bed = cluster(seed);
    let client = connect(&mut bed, 1);
    let copies = [1, 2, 3].map(|node| {
        assert!(commits_everywhere(&mut bed, client, 20));
        (node, bed.log(node).clone())
    });
    (1..=3).for_each(|node| bed.kill(node));
    copies.into_iter().for_each(|(node, copy)| *bed.log(node) = copy);
    bed.events.retain(|reported| !is_leadership_change(&reported.event));
    bed
}

#[test]
fn skewed_copies_that_start_together_continue_with_the_newest_one() {
    for seed in 0..SEEDS {
        let mut bed = skewed_copies(seed);
        (1..=3).for_each(|node| bed.start(node));
        bed.advance(ELECTIONS);
        assert_eq!(reporters(&bed, is_error), BTreeSet::new(), "seed {seed}");

        bed.kill(3);
        bed.advance(ELECTIONS);
        let client = connect(&mut bed, 1);
        assert!(commits_everywhere(&mut bed, client, 1), "seed {seed}");
    }
}

#[test]
fn a_replica_that_is_ahead_of_a_rolled_back_majority_is_quarantined() {
    for (seed, rounds) in (0..SEEDS).zip([1, 60].into_iter().cycle()) {
        let mut bed = skewed_copies(seed);
        (1..=2).for_each(|node| bed.start(node));
        bed.advance(ELECTIONS);
        let client = connect(&mut bed, 1);
        // With 1 round, the leaders' logs are shorter than the committed log of node 3; with 60,
        // longer.
        assert!(commits_everywhere(&mut bed, client, rounds));
        bed.start(3);
        bed.advance(ELECTIONS);

        let diverged = bed.events.iter().filter_map(|reported| match reported.event {
            Event::ReplicaDiverged { shard, .. } => Some((reported.node, shard)),
            _ => None,
        });
        let mut diverged: Vec<(u32, ShardId)> = diverged.collect();
        diverged.sort_unstable();
        let expected: Vec<_> = (0..SHARDS).map(|shard| (3, ShardId(shard))).collect();
        assert_eq!(diverged, expected, "seed {seed}: each replica is reported once");
        assert!(commits_everywhere(&mut bed, client, 1), "seed {seed}: the majority keeps serving");
    }
}

#[test]
fn a_diverged_member_keeps_its_data_across_restarts_and_is_not_to_be_replaced() {
    let mut bed = skewed_copies(0);
    (1..=2).for_each(|node| bed.start(node));
    bed.advance(ELECTIONS);
    let client = connect(&mut bed, 1);
    assert!(commits_everywhere(&mut bed, client, 1));
    bed.start(3);
    for _ in 0..3 {
        bed.advance(ELECTIONS);
        let [problem] = &bed.health(3).problems[..] else { panic!("{:?}", bed.health(3)) };
        assert!(problem.text.contains("only copy") && !problem.text.contains("replace"), "{problem}");
        bed.kill(3);
        assert!(commits_everywhere(&mut bed, client, 60));
        bed.start(3);
    }
    bed.advance(ELECTIONS);
    assert!(!bed.health(1).reachable.contains(&NodeId(3)), "no leader can send a snapshot");
}

/// A stopped cluster in which node 2 is rolled back to before its last start, and node 3 has missed a
/// message for "logger". Node 3 has missed that start too, unless `is_start_known`. Also returns the latest
/// data of node 2.
fn rolled_back_past_a_start(is_start_known: bool) -> (Testbed, Recovered) {
    let mut bed = cluster(0);
    bed.add_absent_subscriber("logger", "lab/#");
    bed.kill(2);
    let copy = bed.log(2).clone();
    if !is_start_known {
        bed.kill(3);
    }
    bed.start(2);
    bed.advance(ELECTIONS);
    bed.kill(3);
    bed.advance(ELECTIONS);
    let sensor = bed.connect_at(1, clean("sensor"));
    bed.publish(sensor, message("lab/heat", "21.5"));
    (1..=2).for_each(|node| bed.kill(node));
    let latest = std::mem::replace(bed.log(2), copy);
    (bed, latest)
}

/// Restarts `nodes`, and checks that no shard gets a leader.
fn assert_no_quorum_after_restart(bed: &mut Testbed, nodes: &[u32]) {
    bed.events.clear();
    nodes.iter().for_each(|node| bed.restart_node(*node));
    bed.advance(ELECTIONS);
    assert_eq!(reporters(bed, |event| matches!(event, Event::Leading { .. })), BTreeSet::new());
}

/// Checks that only node 2 is to be replaced, and that the message arrives.
fn assert_recovers_without_node_2(bed: &mut Testbed) {
    bed.start(1);
    bed.advance(ELECTIONS);
    let problems = (1..=3).flat_map(|node| bed.health(node).problems);
    assert_eq!(problems.map(|problem| problem.node.0).collect::<BTreeSet<_>>(), [2].into());
    assert_eq!(payloads(&bed.resume_at(3, "logger")), ["21.5"]);
}

#[test]
fn restarts_never_admit_a_copy_that_lacks_a_start() {
    for unseen_starts in [0, 1, 5] {
        let (mut bed, _) = rolled_back_past_a_start(true);
        for _ in 0..unseen_starts {
            bed.restart_node(2);
            bed.advance(Duration::from_millis(100));
        }
        for nodes in [&[2, 3][..], &[2], &[3], &[2], &[3, 2]] {
            assert_no_quorum_after_restart(&mut bed, nodes);
        }
        assert_recovers_without_node_2(&mut bed);
    }
}

#[test]
fn a_refused_copy_stays_away_from_a_member_that_has_missed_the_start() {
    let (mut bed, _) = rolled_back_past_a_start(false);
    assert_no_quorum_after_restart(&mut bed, &[1, 2]);
    bed.kill(1);
    for nodes in [&[3][..], &[2], &[2, 3]] {
        assert_no_quorum_after_restart(&mut bed, nodes);
    }
    assert_recovers_without_node_2(&mut bed);
}

#[test]
fn the_latest_data_is_admitted_after_a_copy_was_refused() {
    let (mut bed, latest) = rolled_back_past_a_start(true);
    (0..3).for_each(|_| assert_no_quorum_after_restart(&mut bed, &[2, 3]));
    bed.kill(2);
    *bed.log(2) = latest;
    bed.start(2);
    bed.advance(ELECTIONS);
    assert_eq!(payloads(&bed.resume_at(3, "logger")), ["21.5"]);
}

#[test]
fn a_member_is_admitted_by_a_peer_that_has_missed_many_of_its_starts() {
    let mut bed = cluster(0);
    bed.kill(3);
    for _ in 0..20 {
        bed.restart_node(2);
        bed.advance(Duration::from_millis(100));
    }
    bed.kill(1);
    bed.start(3);
    bed.advance(2 * ELECTIONS);
    let client = connect(&mut bed, 2);
    assert!(commits_everywhere(&mut bed, client, 1));
}
