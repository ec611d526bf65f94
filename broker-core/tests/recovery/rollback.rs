//! Tests of data directories that were copied from a running cluster and restored later.

use super::{ELECTIONS, SEEDS, cluster, commits_everywhere, reporters};
use crate::support::{SHARDS, connect, is_leadership_change};
use crate::testbed::prelude::*;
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
