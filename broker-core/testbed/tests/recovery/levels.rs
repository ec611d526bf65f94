//! No client is served below the oldest served feature level, and no older member is linked.

use super::{ELECTIONS, SEEDS, reporters};
use crate::support::{connacks, connect, is_leadership_change, stopped};
use broker_core::FeatureLevel;
use quorate_testbed::prelude::*;

fn shard_levels(bed: &Testbed) -> Vec<FeatureLevel> {
    let states = bed.nodes().flat_map(|(_, node)| node.shard_states());
    let mut levels: Vec<_> = states.map(|state| state.level()).collect();
    levels.dedup();
    levels
}

/// Starts nodes 1 and 2 of three founders, and checks that they serve. Node 1 supports the levels up to `level`.
fn found_without_node_3(seed: u64, level: FeatureLevel) -> Testbed {
    let mut bed = stopped(3, 100 * seed);
    bed.config.max_level = level;
    bed.start(1);
    bed.config.max_level = FeatureLevel::NEWEST;
    bed.start(2);
    bed.advance(ELECTIONS);
    let client = connect(&mut bed, 1);
    assert_eq!(connacks(&bed, client), [ReasonCode::Success]);
    bed
}

#[test]
fn two_of_three_founders_serve_at_the_highest_level_that_both_support() {
    for seed in 0..SEEDS {
        for level in [FeatureLevel::OLDEST_SERVED, FeatureLevel::NEWEST] {
            assert_eq!(shard_levels(&found_without_node_3(seed, level)), [level]);
        }
    }
}

#[test]
fn a_late_founder_of_an_older_version_is_refused_until_it_is_upgraded() {
    let mut bed = found_without_node_3(0, FeatureLevel::NEWEST);
    bed.config.max_level = FeatureLevel::OLDEST_SERVED;
    bed.start(3);
    bed.advance(ELECTIONS);
    assert_eq!(reporters(&bed, |event| matches!(event, Event::ProgramTooOld { .. })), [3].into());
    bed.kill(3);
    bed.config.max_level = FeatureLevel::NEWEST;
    bed.start(3);
    bed.advance(ELECTIONS);
    let client = connect(&mut bed, 3);
    assert_eq!(connacks(&bed, client), [ReasonCode::Success]);
}

#[test]
fn a_client_waits_for_the_meta_group_even_if_its_shard_has_a_leader() {
    let mut outcomes = Vec::new();
    for absent in 1..=2 {
        let mut bed = stopped(2, 0);
        bed.config.shape = ClusterSize::cluster(2, 1, 1);
        let present = 3 - absent;
        bed.start(present);
        bed.advance(ELECTIONS);
        let client = bed.send_connect(present, clean("sensor"));
        bed.advance(Duration::from_secs(1));
        assert_eq!(connacks(&bed, client), []);
        assert_eq!(bed.health(present).groups[0].leader, None);
        outcomes.push(shard_levels(&bed));
        bed.start(absent);
        bed.advance(Duration::from_secs(3));
        assert_eq!(connacks(&bed, client), [ReasonCode::Success]);
    }
    outcomes.sort();
    assert_eq!(outcomes, [vec![], vec![FeatureLevel::OLDEST_SERVED]], "one node leads the shard");
}

#[test]
fn empty_members_refuse_an_older_one_and_found_no_cluster_beside_it() {
    let mut bed = stopped(3, 0);
    bed.config.max_level = FeatureLevel::new(5);
    bed.start(1);
    bed.config.max_level = FeatureLevel::NEWEST;
    (2..=3).for_each(|node| bed.start(node));
    bed.advance(ELECTIONS);
    assert_eq!(bed.count_events(is_leadership_change), 0);
    let refusers = reporters(&bed, |event| matches!(event, Event::PeerProgramTooOld { peer: NodeId(1), .. }));
    assert_eq!(refusers, [2, 3].into());
    let is_told = |event: &Event| matches!(event, Event::ProgramTooOld { .. });
    assert_eq!(bed.count_events(is_told), 0, "the cluster has committed no level that node 1 lacks");
}

#[test]
fn the_refusal_of_an_older_release_offers_both_ways_to_upgrade() {
    let text = FeatureLevel::new(5).describe_refusal(FeatureLevel::OLDEST_SERVED);
    assert!(text.contains("stop all members") && text.contains("one by one to release c8cb122c"), "{text}");
    let text = FeatureLevel::OLDEST_SERVED.describe_refusal(FeatureLevel::NEWEST);
    assert!(text.ends_with("the version that the other members run"), "{text}");
}
