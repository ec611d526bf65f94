use super::{
    ClusterMetadata, META, Member, MemberChange, MemberChangeError, MemberState, MetaOp, NodeId, ShardId,
};
use crate::base::feature_level::FeatureLevel;
use crate::base::format::tests::{check_golden_bytes, check_golden_nested};
use crate::membership::{IdentityMismatch, NodeWeight, PeerHello};
use std::collections::{BTreeMap, BTreeSet};

fn plain(nodes: impl IntoIterator<Item = u32>) -> BTreeMap<NodeId, Member> {
    nodes.into_iter().map(|node| (NodeId(node), Member::plain(NodeId(node), format!("at-{node}")))).collect()
}

fn founded(shards: u16, count: u32) -> ClusterMetadata {
    ClusterMetadata::bootstrap(shards, 3, plain(1..=count))
}

fn join(node: u32) -> MetaOp {
    let node = NodeId(node);
    MetaOp::Change(MemberChange::Join { node, member: Member::plain(node, format!("at-{node}")) })
}

/// Runs the rebalancing planner to completion, marking each replica move as complete at once.
/// Returns the number of replicas added to nodes.
fn settle(metadata: &mut ClusterMetadata) -> usize {
    let mut moved = 0;
    while let Some(op) = metadata.next_op() {
        metadata.apply(&op).expect("planned operations are never refused");
        if let MetaOp::Move { group, epoch, to, .. } = op {
            moved += usize::from(to.is_some());
            assert_eq!(metadata.next_op(), None, "one replica at a time");
            metadata.apply(&MetaOp::Settled { group, epoch: epoch + 1 }).expect("settling is never refused");
        }
        assert!(moved < 10_000, "the plan does not end");
    }
    moved
}

fn load(metadata: &ClusterMetadata) -> BTreeMap<NodeId, usize> {
    let mut load: BTreeMap<NodeId, usize> = metadata.members().keys().map(|node| (*node, 0)).collect();
    for node in metadata.assignments().values().flat_map(|assignment| &assignment.replicas) {
        *load.entry(*node).or_default() += 1;
    }
    load
}

fn leads(metadata: &ClusterMetadata) -> BTreeMap<NodeId, usize> {
    let mut leads = BTreeMap::new();
    for leader in metadata.leaders().into_values() {
        *leads.entry(leader).or_default() += 1;
    }
    leads
}

fn assert_fully_replicated(metadata: &ClusterMetadata) {
    for (group, assignment) in metadata.assignments() {
        let distinct: BTreeSet<_> = assignment.replicas.iter().collect();
        assert_eq!((distinct.len(), assignment.replicas.len()), (3, 3), "group {group}");
        assert!(assignment.settled, "group {group}");
    }
}

#[test]
fn a_new_cluster_is_spread_evenly() {
    for shards in [16, 64] {
        for count in [3, 5, 7] {
            let mut metadata = founded(shards, count);
            assert_fully_replicated(&metadata);
            let leads = leads(&metadata);
            assert_eq!(leads.len(), count as usize, "every member leads a group: {leads:?}");
            let (least, most) = (leads.values().min(), leads.values().max());
            assert!(most <= least.map(|least| least + 2).as_ref(), "{shards} on {count}: {leads:?}");
            settle(&mut metadata);
            assert_fully_replicated(&metadata);
        }
    }
}

#[test]
fn a_heavier_node_leads_more() {
    let mut members = plain(1..=3);
    members.get_mut(&NodeId(1)).expect("a member").weight = NodeWeight(2);
    let leads = leads(&ClusterMetadata::bootstrap(15, 3, members));
    assert_eq!(leads.into_values().collect::<Vec<_>>(), [8, 4, 4]);
}

#[test]
fn join_moves_replicas_only_to_new_node() {
    for shards in [16, 64] {
        for count in 3..=7 {
            let mut metadata = founded(shards, count);
            let before = metadata.clone();
            metadata.apply(&join(count + 1)).expect("the node ID is unused");
            let moved = settle(&mut metadata);
            assert_fully_replicated(&metadata);
            for (group, assignment) in metadata.assignments() {
                let old = &before.assignments()[group].replicas;
                let added: Vec<_> = assignment.replicas.iter().filter(|node| !old.contains(node)).collect();
                assert!(added.is_empty() || added == [&NodeId(count + 1)], "group {group} gained {added:?}");
            }
            let replicas = (usize::from(shards) + 1) * 3;
            assert_eq!(moved, replicas / (count as usize + 1), "its share of {replicas}");
            assert_eq!(load(&metadata)[&NodeId(count + 1)], moved);
        }
    }
}

#[test]
fn remaining_moves_count_down_to_zero() {
    let mut metadata = founded(16, 3);
    assert_eq!((metadata.to_move(), metadata.is_at_rest(), metadata.replicas()), (0, true, 51));
    let before = metadata.clone();
    metadata.apply(&join(4)).expect("the node ID is unused");
    let (mut left, mut counts) = (metadata.to_move(), Vec::new());
    while let Some(op) = metadata.next_op() {
        metadata.apply(&op).expect("planned operations are never refused");
        let MetaOp::Move { group, epoch, .. } = op else { panic!("{op:?}") };
        // A replica move counts as remaining until `MetaOp::Settled` records its completion.
        assert_eq!((metadata.to_move(), metadata.is_at_rest()), (left, false));
        metadata.apply(&MetaOp::Settled { group, epoch: epoch + 1 }).expect("settling is never refused");
        counts.push(left);
        left = metadata.to_move();
    }
    assert_eq!(counts, (1..=12).rev().collect::<Vec<_>>());
    assert!(metadata.is_at_rest());
    assert_eq!((metadata.moved_since(&before), metadata.replicas_on(NodeId(4))), (12, 12));
}

#[test]
fn rebalancing_is_incomplete_until_leaving_member_is_removed() {
    let mut metadata = founded(16, 4);
    metadata.apply(&MetaOp::Change(MemberChange::Leave(NodeId(2)))).expect("three are left");
    assert!(metadata.to_move() >= metadata.replicas_on(NodeId(2)));
    while let Some(op) = metadata.next_op().filter(|op| !matches!(op, MetaOp::Gone(_))) {
        metadata.apply(&op).expect("planned operations are never refused");
        metadata.settle();
    }
    assert_eq!((metadata.replicas_on(NodeId(2)), metadata.to_move(), metadata.is_at_rest()), (0, 0, false));
    settle(&mut metadata);
    assert!(metadata.is_at_rest());
}

#[test]
fn leaving_node_is_drained_then_removed() {
    let mut metadata = founded(16, 4);
    let hosted = load(&metadata)[&NodeId(2)];
    metadata.apply(&MetaOp::Change(MemberChange::Leave(NodeId(2)))).expect("three are left");
    assert!(settle(&mut metadata) >= hosted);
    assert_fully_replicated(&metadata);
    assert!(!metadata.members().contains_key(&NodeId(2)) && metadata.is_former(NodeId(2)));
    assert_eq!(metadata.apply(&join(2)), Err(MemberChangeError::Former(NodeId(2))));
    assert_eq!(
        metadata.apply(&MetaOp::Change(MemberChange::Leave(NodeId(2)))),
        Ok(()),
        "the change is idempotent"
    );
    let too_few = MemberChangeError::TooFew { left: 2, replicas: 3 };
    assert_eq!(metadata.apply(&MetaOp::Change(MemberChange::Leave(NodeId(1)))), Err(too_few));
}

#[test]
fn drained_node_regains_replicas_when_serving_again() {
    let mut metadata = founded(16, 4);
    metadata.apply(&MetaOp::Change(MemberChange::Drain(NodeId(3)))).expect("three are left");
    settle(&mut metadata);
    assert_eq!(load(&metadata)[&NodeId(3)], 0);
    assert_eq!(metadata.members()[&NodeId(3)].standing, MemberState::Draining);
    assert!(!metadata.leaders().values().any(|leader| *leader == NodeId(3)));
    metadata.apply(&MetaOp::Change(MemberChange::Serve(NodeId(3)))).expect("a member");
    settle(&mut metadata);
    assert!(load(&metadata)[&NodeId(3)] > 8, "{:?}", load(&metadata));
    assert_fully_replicated(&metadata);
}

#[test]
fn replacement_moves_only_replicas_of_old_node() {
    for count in [3, 5] {
        let mut metadata = founded(16, count);
        let before = metadata.clone();
        let hosted = load(&metadata)[&NodeId(1)];
        let replace = MemberChange::Replace { old: NodeId(1), new: NodeId(9), address: "at-9".to_owned() };
        metadata.apply(&MetaOp::Change(replace.clone())).expect("the node ID is unused");
        let version = metadata.version();
        metadata.apply(&MetaOp::Change(replace.clone())).expect("the change is idempotent");
        assert_eq!(metadata.version(), version);
        let moved = settle(&mut metadata);
        assert!(metadata.is_former(NodeId(1)));
        assert_eq!(moved, hosted, "{count} nodes");
        for (group, assignment) in metadata.assignments() {
            let swap = |node: &NodeId| if *node == NodeId(1) { NodeId(9) } else { *node };
            let mut expected: Vec<NodeId> = before.assignments()[group].replicas.iter().map(swap).collect();
            expected.sort_unstable();
            assert_eq!(assignment.replicas, expected, "group {group}");
        }
        metadata.apply(&MetaOp::Change(replace)).expect("a completed change is idempotent");
    }
}

#[test]
fn move_to_leaving_node_is_redirected() {
    let mut metadata = founded(16, 3);
    metadata.apply(&join(4)).expect("the node ID is unused");
    let op = metadata.next_op().expect("a replica moves to the new node");
    metadata.apply(&op).expect("planned operations are never refused");
    metadata.apply(&MetaOp::Change(MemberChange::Leave(NodeId(4)))).expect("three are left");
    let op = metadata.next_op().expect("the move does not wait for a node that may be dead");
    let MetaOp::Move { group, epoch, from, .. } = op else { panic!("{op:?}") };
    assert_eq!(from, Some(NodeId(4)));
    metadata.apply(&op).expect("planned operations are never refused");
    // The second move has superseded the first, so reporting the first as complete has no effect.
    metadata.apply(&MetaOp::Settled { group, epoch }).expect("a stale epoch is ignored");
    assert!(!metadata.assignments()[&group].settled);
    metadata.apply(&MetaOp::Settled { group, epoch: epoch + 1 }).expect("settling is never refused");
    settle(&mut metadata);
    assert_eq!(metadata.assignments(), &{
        let mut same = founded(16, 3).assignments().clone();
        same.get_mut(&group).expect("a group").epoch = epoch + 1;
        same
    });
    assert!(metadata.is_former(NodeId(4)));
}

#[test]
fn under_replicated_groups_are_filled_by_joining_node() {
    let mut metadata = ClusterMetadata::bootstrap(4, 3, plain(1..=2));
    assert!(metadata.assignments().values().all(|assignment| assignment.replicas.len() == 2));
    metadata.apply(&join(3)).expect("the node ID is unused");
    assert_eq!(settle(&mut metadata), 5, "four shards and the meta group");
    assert_fully_replicated(&metadata);
}

#[test]
fn replicas_of_a_group_are_in_different_domains() {
    let mut members = plain(1..=6);
    for (node, member) in &mut members {
        member.domain = ["a", "b", "c"][node.0 as usize % 3].to_owned();
    }
    let mut metadata = ClusterMetadata::bootstrap(16, 3, members);
    let assert_distinct_domains = |metadata: &ClusterMetadata| {
        for (group, assignment) in metadata.assignments() {
            let domains: BTreeSet<&str> =
                assignment.replicas.iter().map(|node| metadata.members()[node].domain.as_str()).collect();
            assert_eq!(domains.len(), 3, "group {group}");
        }
    };
    assert_distinct_domains(&metadata);
    metadata.apply(&MetaOp::Change(MemberChange::Drain(NodeId(5)))).expect("five are left");
    settle(&mut metadata);
    assert_distinct_domains(&metadata);
}

#[test]
fn the_meta_group_is_placed_like_a_shard() {
    let metadata = founded(16, 5);
    assert_eq!(metadata.assignments().len(), 17);
    assert_eq!(metadata.assignments()[&META].replicas.len(), 3);
    assert!(metadata.leaders().contains_key(&META) && META != ShardId(15));
}

/// Pins the initial replica assignment, on which stored data depends.
#[test]
#[rustfmt::skip]
fn the_layout_of_a_new_cluster_never_changes() {
    let metadata = founded(16, 5);
    let replicas: Vec<Vec<u32>> = (0..16)
        .map(|shard| metadata.assignments()[&ShardId(shard)].replicas.iter().map(|node| node.0).collect())
        .collect();
    let expected = [
        [1, 4, 5], [1, 2, 5], [1, 2, 3], [1, 2, 4], [1, 2, 4], [3, 4, 5], [3, 4, 5], [1, 4, 5],
        [2, 3, 5], [2, 3, 4], [2, 3, 4], [1, 3, 5], [1, 4, 5], [1, 3, 5], [1, 2, 3], [2, 3, 4],
    ];
    assert_eq!(replicas, expected);
}

#[test]
fn feature_level_raise_is_ignored_after_membership_change() {
    let mut metadata = founded(4, 3);
    let raise = |metadata: &ClusterMetadata| MetaOp::Raise {
        version: metadata.version(),
        level: FeatureLevel::OWNED_SESSIONS,
    };
    let early = raise(&metadata);
    metadata.apply(&join(4)).expect("the node ID is unused");
    metadata.apply(&early).expect("the operation is valid");
    assert_eq!(metadata.level(), FeatureLevel::FIRST, "node 4 may not support the level");
    let now = raise(&metadata);
    metadata.apply(&now).expect("the operation is valid");
    let version = metadata.version();
    assert_eq!(metadata.level(), FeatureLevel::OWNED_SESSIONS);
    metadata.apply(&MetaOp::Raise { version, level: FeatureLevel::FIRST }).expect("the operation is valid");
    assert_eq!(
        (metadata.level(), metadata.version()),
        (FeatureLevel::OWNED_SESSIONS, version),
        "the feature level never decreases"
    );
}

#[test]
fn directory_encodings_are_stable() {
    let mut raised = founded(2, 3);
    raised
        .apply(&MetaOp::Raise { version: 1, level: FeatureLevel::OWNED_SESSIONS })
        .expect("the operation is valid");
    check_golden_bytes(
        "Directory",
        |bytes| ClusterMetadata::decode(bytes).ok(),
        ClusterMetadata::encode,
        &[("raised", raised)],
    );
    let raise = MetaOp::Raise { version: 300, level: FeatureLevel::OWNED_SESSIONS };
    check_golden_nested("MetaOp", &[("Raise", raise)]);
    check_golden_nested::<MemberChange>("Change", &[]);
    check_golden_nested::<MemberChangeError>("Refusal", &[]);
    check_golden_nested::<MemberState>("Standing", &[]);
    check_golden_nested::<IdentityMismatch>("Stranger", &[]);
    check_golden_nested::<PeerHello>("Introduction", &[]);
}
