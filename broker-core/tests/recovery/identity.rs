//! Members with empty disks must not found a second cluster unnoticed.

use super::{ELECTIONS, ONE, SEEDS, THREE, TWO, cluster, commits_everywhere, reporters};
use crate::nodes::Nodes;
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::time::Duration;
use std::collections::BTreeSet;

/// The CONNACK return code "server unavailable" of MQTT 3.1.1.
const UNAVAILABLE: u8 = 3;

fn wipe(nodes: &mut Nodes, wiped: &[NodeId]) {
    for node in wiped {
        nodes.kill(*node);
        nodes.disks.remove(node);
    }
    nodes.leadership_events.clear();
}

fn fenced(nodes: &Nodes) -> BTreeSet<NodeId> {
    reporters(nodes, |event| matches!(event, Event::EmptyMemberFenced { by: ONE }))
}

fn alerted(nodes: &Nodes) -> BTreeSet<NodeId> {
    reporters(nodes, |event| matches!(event, Event::ForeignCluster { own, theirs, .. } if own != theirs))
}

#[test]
fn empty_members_beside_a_survivor_neither_vote_nor_serve() {
    for (seed, survivor) in
        (0..SEEDS).zip([FeatureLevel::NEWEST, FeatureLevel::OWNED_SESSIONS, FeatureLevel::FIRST].repeat(3))
    {
        let mut nodes = Nodes::stopped(3, 100 * seed);
        nodes.start_as(survivor, ONE).unwrap();
        [TWO, THREE].into_iter().for_each(|node| nodes.start(node));
        nodes.advance(ELECTIONS);
        wipe(&mut nodes, &[TWO, THREE]);
        [TWO, THREE].into_iter().for_each(|node| nodes.start(node));
        nodes.advance(ELECTIONS);
        assert_eq!(nodes.leadership_events, [], "seed {seed}");
        assert_eq!(fenced(&nodes), [TWO, THREE].into());
        nodes.connect(TWO);
        assert_eq!(nodes.connacks, [UNAVAILABLE]);
    }
}

#[test]
fn a_fenced_member_stays_fenced_when_it_restarts_without_the_survivor() {
    let mut nodes = cluster(1);
    wipe(&mut nodes, &[TWO, THREE]);
    [TWO, THREE].into_iter().for_each(|node| nodes.start(node));
    nodes.settle();
    [ONE, TWO, THREE].into_iter().for_each(|node| nodes.kill(node));
    nodes.events.clear();
    [TWO, THREE].into_iter().for_each(|node| nodes.start(node));
    nodes.advance(ELECTIONS);
    assert_eq!(nodes.leadership_events, []);
    assert_eq!(fenced(&nodes), [TWO, THREE].into());
}

#[test]
fn empty_members_wait_for_a_survivor_whose_links_are_slow() {
    for seed in 0..SEEDS {
        let mut nodes = cluster(seed);
        wipe(&mut nodes, &[TWO, THREE]);
        for node in [TWO, THREE] {
            nodes.start(node);
            nodes.unlink(ONE, node);
        }
        nodes.advance(Duration::from_millis(2_800));
        [TWO, THREE].into_iter().for_each(|node| nodes.link(ONE, node));
        nodes.advance(ELECTIONS);
        assert_eq!(nodes.leadership_events, [], "seed {seed}");
    }
}

/// Stops node 1, lets nodes 2 and 3 found a new cluster, and starts node 1 again. Both clusters
/// must report the other one, the new one must keep serving, and node 1 must keep its data.
fn survivor_returns_late(mut nodes: Nodes) {
    nodes.kill(ONE);
    wipe(&mut nodes, &[TWO, THREE]);
    [TWO, THREE].into_iter().for_each(|node| nodes.start(node));
    nodes.advance(ELECTIONS);
    nodes.connect(TWO);
    assert!(commits_everywhere(&mut nodes, TWO, 5));

    let before = nodes.disks[&ONE].records.len();
    nodes.start(ONE);
    nodes.advance(ELECTIONS);
    assert!(commits_everywhere(&mut nodes, TWO, 1));
    assert_eq!(alerted(&nodes), [ONE, TWO, THREE].into());
    // The second byte of a record is its type. Types 1 to 4 modify a replica.
    let written = &nodes.disks[&ONE].records[before..];
    assert!(written.iter().all(|record| !(1..=4).contains(&record.body[1])), "{written:?}");
}

#[test]
fn a_survivor_that_returns_late_is_reported_and_left_untouched() {
    (0..SEEDS).for_each(|seed| survivor_returns_late(cluster(seed)));
}

#[test]
fn a_survivor_refuses_a_member_of_the_new_cluster_that_it_has_never_met() {
    for seed in 0..SEEDS {
        let mut nodes = Nodes::stopped(3, 100 * seed);
        [ONE, TWO].into_iter().for_each(|node| nodes.start(node));
        nodes.advance(ELECTIONS);
        survivor_returns_late(nodes);
    }
}

#[test]
fn a_founder_that_starts_late_joins_the_cluster() {
    let mut nodes = Nodes::stopped(3, 1);
    [ONE, TWO].into_iter().for_each(|node| nodes.start(node));
    nodes.advance(ELECTIONS);
    nodes.start(THREE);
    nodes.advance(ELECTIONS);
    nodes.kill(ONE);
    nodes.advance(ELECTIONS);
    nodes.connect(THREE);
    assert!(commits_everywhere(&mut nodes, THREE, 1));
    assert_eq!((alerted(&nodes), fenced(&nodes)), (BTreeSet::new(), BTreeSet::new()));
}

#[test]
fn upgraded_cluster_gets_an_identity() {
    let upgraded = |seed| {
        let mut nodes = Nodes::stopped(3, seed);
        [ONE, TWO, THREE]
            .into_iter()
            .for_each(|node| nodes.start_as(FeatureLevel::OWNED_SESSIONS, node).unwrap());
        for node in [ONE, TWO, THREE] {
            nodes.advance(ELECTIONS);
            nodes.kill(node);
            nodes.start(node);
        }
        nodes.advance(ELECTIONS);
        assert_eq!(alerted(&nodes), BTreeSet::new());
        nodes
    };
    let (mut nodes, other) = (upgraded(100), upgraded(200));
    nodes.kill(THREE);
    nodes.disks.insert(THREE, other.disks[&THREE].clone());
    nodes.start(THREE);
    nodes.settle();
    assert_eq!(alerted(&nodes), [ONE, TWO, THREE].into());
}
