//! Members with empty disks must not found a second cluster unnoticed.

use super::{ELECTIONS, SEEDS, cluster, commits_everywhere, reporters};
use crate::support::{connacks, connect, is_leadership_change, stopped};
use quorate_testbed::prelude::*;
use std::collections::BTreeSet;

fn wipe(bed: &mut Testbed, wiped: &[u32]) {
    for node in wiped {
        bed.kill(*node);
        *bed.log(*node) = Default::default();
    }
    bed.events.retain(|reported| !is_leadership_change(&reported.event));
}

fn fenced(bed: &Testbed) -> BTreeSet<u32> {
    reporters(bed, |event| matches!(event, Event::EmptyMemberFenced { by: NodeId(1) }))
}

fn alerted(bed: &Testbed) -> BTreeSet<u32> {
    reporters(bed, |event| matches!(event, Event::ForeignCluster { own, theirs, .. } if own != theirs))
}

#[test]
fn empty_members_beside_a_survivor_neither_vote_nor_serve() {
    for seed in 0..SEEDS {
        let mut bed = stopped(3, 100 * seed);
        (1..=3).for_each(|node| bed.start(node));
        bed.advance(ELECTIONS);
        wipe(&mut bed, &[2, 3]);
        (2..=3).for_each(|node| bed.start(node));
        bed.advance(ELECTIONS);
        assert_eq!(bed.count_events(is_leadership_change), 0, "seed {seed}");
        assert_eq!(fenced(&bed), [2, 3].into());
        let client = connect(&mut bed, 2);
        assert_eq!(connacks(&bed, client), [ReasonCode::ServerUnavailable]);
    }
}

#[test]
fn a_fenced_member_stays_fenced_when_it_restarts_without_the_survivor() {
    let mut bed = cluster(1);
    wipe(&mut bed, &[2, 3]);
    (2..=3).for_each(|node| bed.start(node));
    bed.settle();
    (1..=3).for_each(|node| bed.kill(node));
    bed.events.retain(|reported| is_leadership_change(&reported.event));
    (2..=3).for_each(|node| bed.start(node));
    bed.advance(ELECTIONS);
    assert_eq!(bed.count_events(is_leadership_change), 0);
    assert_eq!(fenced(&bed), [2, 3].into());
}

#[test]
fn empty_members_wait_for_a_survivor_whose_links_are_slow() {
    for seed in 0..SEEDS {
        let mut bed = cluster(seed);
        wipe(&mut bed, &[2, 3]);
        for node in [2, 3] {
            bed.start(node);
            bed.unlink(1, node);
        }
        bed.advance(Duration::from_millis(2_800));
        (2..=3).for_each(|node| bed.link(1, node));
        bed.advance(ELECTIONS);
        assert_eq!(bed.count_events(is_leadership_change), 0, "seed {seed}");
    }
}

/// Stops node 1, lets nodes 2 and 3 found a new cluster, and starts node 1 again. Both clusters
/// must report the other one, the new one must keep serving, and node 1 must keep its data.
fn survivor_returns_late(mut bed: Testbed) {
    bed.kill(1);
    wipe(&mut bed, &[2, 3]);
    (2..=3).for_each(|node| bed.start(node));
    bed.advance(ELECTIONS);
    let client = connect(&mut bed, 2);
    assert!(commits_everywhere(&mut bed, client, 5));

    let before = bed.log(1).records.len();
    bed.start(1);
    bed.advance(ELECTIONS);
    assert!(commits_everywhere(&mut bed, client, 1));
    assert_eq!(alerted(&bed), [1, 2, 3].into());
    // The second byte of a record is its type. Types 1 to 4 modify a replica.
    let written = &bed.log(1).records[before..];
    assert!(written.iter().all(|record| !(1..=4).contains(&record.body[1])), "{written:?}");
}

#[test]
fn a_survivor_that_returns_late_is_reported_and_left_untouched() {
    (0..SEEDS).for_each(|seed| survivor_returns_late(cluster(seed)));
}

#[test]
fn a_survivor_refuses_a_member_of_the_new_cluster_that_it_has_never_met() {
    for seed in 0..SEEDS {
        let mut bed = stopped(3, 100 * seed);
        (1..=2).for_each(|node| bed.start(node));
        bed.advance(ELECTIONS);
        survivor_returns_late(bed);
    }
}

#[test]
fn a_founder_that_starts_late_joins_the_cluster() {
    let mut bed = stopped(3, 1);
    (1..=2).for_each(|node| bed.start(node));
    bed.advance(ELECTIONS);
    bed.start(3);
    bed.advance(ELECTIONS);
    bed.kill(1);
    bed.advance(ELECTIONS);
    let client = connect(&mut bed, 3);
    assert!(commits_everywhere(&mut bed, client, 1));
    assert_eq!((alerted(&bed), fenced(&bed)), (BTreeSet::new(), BTreeSet::new()));
}
