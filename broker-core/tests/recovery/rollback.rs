//! Tests of data directories that were copied from a running cluster and restored later.

use super::{ELECTIONS, ONE, SEEDS, THREE, TWO, cluster, commits_everywhere, reporters};
use crate::nodes::{Nodes, SHARDS};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use std::collections::BTreeSet;

fn is_divergence(event: &Event) -> bool {
    matches!(event, Event::ReplicaDiverged { .. })
}

fn is_complaint(event: &Event) -> bool {
    is_divergence(event) || matches!(event, Event::PeerFrameRefused { .. })
}

#[test]
fn a_rolled_back_follower_is_repaired_by_its_leaders() {
    for seed in 0..SEEDS {
        let mut nodes = cluster(seed);
        nodes.connect(ONE);
        let copy = nodes.disks[&THREE].clone();
        assert!(commits_everywhere(&mut nodes, ONE, 20));
        nodes.kill(THREE);
        nodes.disks.insert(THREE, copy);
        nodes.start(THREE);
        nodes.advance(ELECTIONS);
        assert_eq!(reporters(&nodes, is_complaint), BTreeSet::new(), "seed {seed}");

        nodes.kill(TWO);
        nodes.advance(ELECTIONS);
        assert!(commits_everywhere(&mut nodes, ONE, 1), "seed {seed}: node 3 must be part of every quorum");
    }
}

/// A stopped cluster whose data directories were copied one after the other, node 3 last.
fn skewed_copies(seed: u64) -> Nodes {
    let mut nodes = cluster(seed);
    nodes.connect(ONE);
    let copies = [ONE, TWO, THREE].map(|node| {
        assert!(commits_everywhere(&mut nodes, ONE, 20));
        (node, nodes.disks[&node].clone())
    });
    [ONE, TWO, THREE].into_iter().for_each(|node| nodes.kill(node));
    nodes.disks = copies.into();
    nodes.leadership_events.clear();
    nodes
}

#[test]
fn skewed_copies_that_start_together_continue_with_the_newest_one() {
    for seed in 0..SEEDS {
        let mut nodes = skewed_copies(seed);
        [ONE, TWO, THREE].into_iter().for_each(|node| nodes.start(node));
        nodes.advance(ELECTIONS);
        assert_eq!(reporters(&nodes, is_complaint), BTreeSet::new(), "seed {seed}");

        nodes.kill(THREE);
        nodes.advance(ELECTIONS);
        nodes.connect(ONE);
        assert!(commits_everywhere(&mut nodes, ONE, 1), "seed {seed}");
    }
}

#[test]
fn a_replica_that_is_ahead_of_a_rolled_back_majority_is_quarantined() {
    for (seed, rounds) in (0..SEEDS).zip([1, 60].into_iter().cycle()) {
        let mut nodes = skewed_copies(seed);
        [ONE, TWO].into_iter().for_each(|node| nodes.start(node));
        nodes.advance(ELECTIONS);
        nodes.connect(ONE);
        // With 1 round, the leaders' logs are shorter than the committed log of node 3; with 60,
        // longer.
        assert!(commits_everywhere(&mut nodes, ONE, rounds));
        nodes.start(THREE);
        nodes.advance(ELECTIONS);

        let diverged = nodes.events.iter().filter_map(|(node, event)| match event {
            Event::ReplicaDiverged { shard, .. } => Some((*node, *shard)),
            _ => None,
        });
        let mut diverged: Vec<(NodeId, ShardId)> = diverged.collect();
        diverged.sort_unstable();
        let expected: Vec<_> = (0..SHARDS).map(|shard| (THREE, ShardId(shard))).collect();
        assert_eq!(diverged, expected, "seed {seed}: each replica is reported once");
        assert!(commits_everywhere(&mut nodes, ONE, 1), "seed {seed}: the majority keeps serving");
    }
}
